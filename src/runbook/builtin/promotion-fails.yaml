id: promotion-fails
title: Promotion fails
description: A standby was chosen but did not become primary. Find out why, then try again.
when: >-
  !cluster.writable && last_move.age_ms < 3600000
  && last_move.outcome in ['aborted', 'unknown'] && has(last_move.failed_step)
contacts: [database on-call, database lead]
escalation: Page the database lead after a second failed attempt.
resolved: {when: cluster.writable, goto: verify}
steps:
  - id: recovery
    title: Is the target still in recovery?
    task: |
      On ${last_move.to}, run SELECT pg_is_in_recovery() and read the server log.
      If it is replaying WAL, wait. Do not run pg_promote(): the agent stops a primary without a lease.
  - id: slots
    title: Check the replication slots
    task: |
      In pg_replication_slots on the target, each other node should have a quorate_ slot.
      A slot with wal_status = 'lost' means that its node has to be cloned again.
  - id: old-primary
    title: Is the old primary reachable?
    task: |
      Check ${cluster.last_primary} and the other standbys from the target's host.
      The target fetches missing WAL from them, and gives up if it could lose commits.
  - id: disk
    title: Check the target's disk
    task: Check free space for the data directory and pg_wal, and dmesg. Never delete files in pg_wal.
  - id: failover
    title: Fail over again
    move: {kind: failover}
    help: The plan prefers a standby that has not failed yet.
    next: verify
    on_failure: decide
  - id: decide
    title: Choose how to go on
    ask:
      question: The failover failed again. The step above says why.
      options:
        - {id: inspect, label: "Look again for the cause", goto: recovery}
        - {id: stop, label: "No standby qualifies: go to no-target-found", goto: end}
    remind: 5m
  - id: verify
    title: Verify with a test write
    action: {order: verify}
