id: planned-maintenance
title: Maintenance on the primary's host
description: Switch over to a standby, drain the old primary, work on its host and bring it back.
contacts: [database on-call, change owner]
escalation: Call the change owner if the maintenance window closes before the switchover.
params:
  node: {type: node, default: "${cluster.primary}"}
  target: {type: node, default: "${failover.target}"}
  ticket: {type: string, default: the planned maintenance}
steps:
  - id: preflight
    title: Check that ${params.target} can take over
    check:
      that: >-
        cluster.state == 'healthy' && cluster.primary == params.node
        && nodes.exists(n, n.id == params.target && n.eligible)
      timeout: 1m
    help: If this fails, `quorate why` names the failing check. Do not start on a degraded cluster.
  - id: backup
    title: Confirm the backup
    task: Confirm that a recent backup exists and that the disk on ${params.target} has free space.
    expect: "!has(cluster.backup_current) || cluster.backup_current"
  - id: announce
    title: Tell the application teams
    notify: >-
      For ${params.ticket}, the primary of ${cluster.id} changes from ${params.node} to
      ${params.target}. Open connections will be closed once.
  - id: window
    title: Wait for the maintenance window
    check: {that: cluster.window_open, timeout: 24h}
  - id: switchover
    title: Switch over to ${params.target}
    move:
      kind: switchover
      to: "${params.target}"
      simulate: simulation.read_only == 0 && simulation.outage_max_ms < cluster.rto_ms
    help: The simulation is the dry run. Read the data loss in the plan before you execute it.
  - id: way-back
    title: Keep the way back ready
    check:
      that: >-
        nodes.exists(n, n.id == params.node
        && (n.eligible || cluster.supervisor == 'patroni' && n.verdict == 'healthy'))
      timeout: 5m
    help: "${params.node} has to stream from the new primary before you could switch back."
  - id: smoke-test
    title: Test the application
    ask:
      question: Does the application work on ${params.target}?
      options:
        - {id: continue, label: "Yes", goto: drain}
        - {id: roll-back, label: "No: switch back", goto: roll-back}
  - id: roll-back
    title: Switch back to ${params.node}
    move: {kind: switchover, to: "${params.node}"}
    next: verify
  - id: drain
    title: Drain ${params.node}
    action: {order: drain, node: "${params.node}"}
    help: A drained node is not a failover target, so its host can be stopped.
  - id: work
    title: Do the work
    task: Carry out ${params.ticket} on ${params.node}. Then start its agent or Patroni, not the database.
  - id: undrain
    title: Undrain ${params.node}
    action: {order: undrain, node: "${params.node}"}
  - id: verify
    title: Verify with a test write
    action: {order: verify}
  - id: watch
    title: Watch for five minutes
    check: {that: "cluster.state == 'healthy'", for: 5m, timeout: 30m}
