id: replication-failure
title: Replication lag
description: A standby is more than 1 s behind, so commits may slow down and failover may be blocked.
when: >-
  cluster.writable && nodes.exists(n, has(n.lag_ms) && n.lag_ms > 1000
  || has(n.lag_bytes) && n.lag_bytes > cluster.max_lag_bytes)
engines: [postgres, postgres+redis]
contacts: [database on-call, storage on-call]
escalation: Page the database lead if lag grows for 30 minutes or pg_wal is filling the disk.
steps:
  - id: identify
    title: Find the lagging standby
    task: |
      Lag: ${nodes.filter(n, has(n.lag_bytes)).map(n, n.id + ' ' + string(n.lag_bytes) + ' B')}.
      One lagging standby points to its host or link. All of them point to the primary's write load.
      Do not switch over to a lagging standby, and do not drop its replication slot.
  - id: inspect
    title: Look for the bottleneck
    task: |
      On the standby, check CPU, memory and disk latency (top, iostat -x 1), then its server log.
      In pg_stat_replication, a late sent_lsn means the network, flush_lsn the standby's disk,
      and replay_lsn a long query or paused replay.
  - id: relieve
    title: Reduce the load, or add capacity
    task: |
      Throttle bulk writes, move read queries to another replica, or scale the standby's host.
      Do not turn synchronous_commit off: that trades lag for data loss.
  - id: caught-up
    title: Wait for lag below 100 ms
    check:
      that: >-
        nodes.all(n, n.role != 'secondary' || has(n.lag_bytes) && n.lag_bytes < 1048576
        && (n.lag_bytes == 0 || !has(n.lag_ms) || n.lag_ms < 100))
      for: 30s
      timeout: 15m
    help: PostgreSQL does not always report the lag as a time. Less than 1 MiB then counts.
    next: prevent
    on_failure: still-behind
  - id: still-behind
    title: Decide how to go on
    ask:
      question: A standby is still behind, or its lag is unknown.
      options:
        - {id: wait, label: "It is catching up: keep waiting", goto: caught-up}
        - {id: inspect, label: "Look again for the cause", goto: inspect}
  - id: prevent
    title: Prevent a repeat
    task: End the throttling. Record the cause, and adjust capacity, batch sizes or alert thresholds.
