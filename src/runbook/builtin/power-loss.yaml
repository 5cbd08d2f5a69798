id: power-loss
title: Whole-cluster power loss
description: Every host went down at once. Bring the cluster back without losing commits.
when: >-
  !cluster.writable && has(cluster.last_primary)
  && nodes.all(n, n.verdict != 'healthy' && n.verdict != 'degraded')
  && nodes.filter(n, has(n.heartbeat_age_ms) && n.heartbeat_age_ms < 2000).size() in [0, nodes.size()]
engines: [postgres, postgres+redis]
contacts: [database on-call, data centre operations]
escalation: Page the database lead if the last primary's host or disk does not come back.
resolved: {when: cluster.writable, goto: verify}
steps:
  - id: power
    title: Start every host and its agent
    task: |
      Wait until power is stable. Start all hosts; the last primary was ${cluster.last_primary}.
      Do not start PostgreSQL yourself, and do not delete postmaster.pid or an agent's state_dir.
  - id: agents
    title: Wait for every agent
    check: {that: "quorum.reached && nodes.all(n, n.heartbeat_age_ms < 2000)", for: 15s, timeout: 10m}
    help: Each server runs crash recovery first. With all nodes back, no commit can be missed.
    next: primary
    on_failure: missing
  - id: missing
    title: Go on without some nodes?
    ask:
      question: Some agents have not come back.
      options:
        - {id: wait, label: "Keep waiting", goto: agents}
        - {id: continue, label: "Go on; the plan is refused if commits could be lost", goto: primary}
    remind: 5m
  - id: primary
    title: Restore a primary
    move: {kind: failover}
    help: An automatic policy does this without you. The plan may resume the last primary.
    next: verify
    on_failure: refused
  - id: refused
    title: Read the refusal
    ask:
      question: No node became primary. The step above says why; `quorate why` has the details.
      options:
        - {id: retry, label: "Try again", goto: agents}
        - {id: stop, label: "Stop here and follow no-target-found", goto: end}
    remind: 5m
  - id: verify
    title: Verify with a test write
    action: {order: verify}
  - id: redundancy
    title: Wait for full redundancy
    check: {that: "cluster.state == 'healthy'", for: 30s, timeout: 1h}
  - id: integrity
    title: Check integrity and archiving
    task: |
      Run pg_amcheck: storage that ignores fsync can corrupt data in a power loss.
      Check that WAL archiving works again, and take a new backup.
