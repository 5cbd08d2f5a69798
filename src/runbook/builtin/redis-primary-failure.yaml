id: redis-primary-failure
title: Redis primary failure
description: The Redis primary has failed. Decide whether to accept the loss of its last writes.
when: >-
  cluster.engine == 'redis' && cluster.supervisor == 'none' && !cluster.writable && quorum.reached
  && !cluster.refuses_writes
engines: [redis]
contacts: [database on-call, application owner]
escalation: Page the application owner after 10 minutes without writes.
resolved: {when: cluster.writable, goto: verify}
steps:
  - id: acknowledge
    title: Read the alert
    task: |
      The cluster reports: ${cluster.why}.
      Do not start Redis or run REPLICAOF manually. An empty primary would wipe its replicas.
    remind: 5m
  - id: quorum
    title: Check the quorum
    check: {that: quorum.reached, timeout: 10s}
    help: A failover needs ${quorum.needed} of the ${quorum.voters} voters.
    on_failure: repair
  - id: failover
    title: Fail over with unknown data loss
    move: {kind: failover, accept_unknown_loss: true}
    help: >-
      Redis acknowledges a write before its replicas have it, so the last writes may be lost. The
      plan says which writes WAIT protects. Waiting rarely helps, because a restarted server has
      only what it last saved. Servers that have restarted from an AOF cannot be ranked: compare
      their data first, and run `quorate failover --accept-unknown-loss --to NODE` instead.
    next: verify
    on_failure: repair
  - id: repair
    title: Bring failed hosts back
    ask:
      question: Start the failed hosts and their agents, and repair the network between them.
      options:
        - {id: reassess, label: Reassess, goto: quorum}
    remind: 5m
  - id: verify
    title: Check that writes are back
    check: {that: cluster.writable, timeout: 1m}
  - id: clients
    title: Check the application
    task: |
      Confirm that the application writes to ${cluster.primary}, and tell its owner that the last
      writes before the failure may be missing. Then start the failed host and its agent.
    expect: cluster.applications == 'yes'
  - id: redundancy
    title: Wait for full redundancy
    check: {that: "cluster.state == 'healthy'", for: 30s, timeout: 30m}
    help: The old primary saves what it has in `diverged/` before it copies the new primary.
