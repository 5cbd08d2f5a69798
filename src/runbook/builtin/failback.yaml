id: failback
title: Failback
description: Return the primary to the node that the policy prefers, after a failover.
contacts: [database on-call, change owner]
escalation: Abort if the preferred node degrades. The current primary can stay as long as needed.
steps:
  - id: cause
    title: Confirm that the cause is fixed
    task: |
      Confirm why the preferred node failed, and that this has been fixed.
      On that node, `quorate diverged-wal list` shows commits that were lost in the failover, if any.
  - id: stable
    title: Wait for five healthy minutes
    check: {that: "cluster.state == 'healthy'", for: 5m, timeout: 1h}
  - id: announce
    title: Tell the application teams
    notify: The primary of ${cluster.id} returns to its preferred node. Connections will close once.
  - id: window
    title: Wait for the maintenance window
    check: {that: cluster.window_open, timeout: 24h}
  - id: failback
    title: Fail back
    move:
      kind: failback
      simulate: simulation.read_only == 0 && simulation.outage_max_ms < cluster.rto_ms
    help: The current primary stops cleanly, so no commit is lost.
  - id: routing
    title: Update the routing and test the application
    task: Point manual routes at ${cluster.primary}, and run the application's smoke tests.
  - id: verify
    title: Verify with a test write
    action: {order: verify}
  - id: watch
    title: Watch for five minutes
    check: {that: "cluster.state == 'healthy'", for: 5m, timeout: 30m}
