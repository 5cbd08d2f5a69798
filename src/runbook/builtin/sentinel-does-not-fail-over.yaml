id: sentinel-does-not-fail-over
title: Sentinel does not fail over
description: The Redis master is down, and Sentinel has not noticed it or has promoted no replica.
when: cluster.supervisor == 'sentinel' && !cluster.writable
engines: [redis]
contacts: [database on-call, application owner]
escalation: Page the application owner after 10 minutes without writes.
resolved: {when: cluster.writable, goto: clients}
steps:
  - id: down-after
    title: Wait for down-after-milliseconds
    task: |
      The cluster reports: ${cluster.why}.
      Sentinel waits for down-after-milliseconds before it acts; the Cluster screen shows the value.
      Do not restart the master yet. Without saved data it would wipe its replicas.
  - id: quorum
    title: Check that enough Sentinels are up
    check: {that: quorum.reached, timeout: 10s}
    help: >-
      A failover needs ${quorum.needed} of the ${quorum.voters} Sentinels that were ever known,
      including dead ones.
    next: reach
    on_failure: start-sentinels
  - id: start-sentinels
    title: Start the missing Sentinels
    ask:
      question: Start the Sentinels that are down.
      options:
        - {id: reassess, label: Reassess, goto: quorum}
    help: >-
      Do not run SENTINEL RESET while the master is down. That Sentinel would forget the replicas,
      and could promote none.
  - id: reach
    title: Check what each Sentinel can reach
    task: |
      On each Sentinel, run SENTINEL REPLICAS with the master's name. It promotes no replica that is
      flagged s_down or disconnected, has slave-priority 0, or lost its link long before the failure.
  - id: monitor
    title: Check the monitor configuration
    task: |
      On each Sentinel, run SENTINEL MASTER with the master's name. All must show the same address,
      and a quorum that the running Sentinels can reach. With a Redis password, each needs auth-pass.
  - id: restart
    title: Restart a Sentinel that is stuck
    ask:
      question: Restart one Sentinel that does not answer, or is in TILT mode (INFO sentinel).
      options:
        - {id: reassess, label: Reassess, goto: quorum}
    help: This run continues automatically when there is a master again.
    remind: 5m
  - id: clients
    title: Check the application
    task: |
      Confirm that the application writes to ${cluster.primary}. The last writes before the failure
      may be missing. Then start the old master; Sentinel makes it a replica.
  - id: redundancy
    title: Wait for full redundancy
    check: {that: "cluster.state == 'healthy'", for: 30s, timeout: 30m}
    help: To forget a Sentinel that is gone for good, run SENTINEL RESET on each other one in turn.
