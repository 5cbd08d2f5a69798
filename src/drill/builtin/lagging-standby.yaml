id: lagging-standby
title: A standby falls behind
hypothesis: One lagging standby neither stops writes nor calls for a failover.
briefing: Not every alert needs a failover. Find the cause, and keep the application writing.
lab: {nodes: 3, strategy: manual, required_approvers: 1}
runbook: replication-failure
duration: 10m
steady_state: cluster.state == 'healthy'
abort_when: nodes.exists(n, n.role == 'primary' && n.verdict == 'failed')
injects:
  - {at: 20s, cut: replication, node: node-3}
  - {after: relieve, heal: all}
objectives:
  - title: Find the standby
    question: Which node is falling behind?
    options: [node-1, node-2, node-3, Both standbys]
    answer: node-3
    within: 90s
    points: 30
  - {title: Find the bottleneck, step: inspect, within: 3m, points: 20}
  - {title: See it catch up, step: caught-up, within: 6m, points: 20}
  - title: No failover and no loss
    condition: "!has(last_move.kind) && load.lost == 0"
    points: 30
hints:
  - Press v and compare the LAG column of the standbys.
pass: 75
