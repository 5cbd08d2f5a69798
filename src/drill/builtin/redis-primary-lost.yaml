id: redis-primary-lost
title: The Redis primary is lost
hypothesis: Writes return within three minutes, and none that WAIT confirmed is lost.
briefing: >-
  This cluster runs Redis, and failover is manual. The client confirms each write with WAIT 1. You
  are on call.
lab: {engine: redis, nodes: 3, strategy: manual}
runbook: redis-primary-failure
ends_after: clients
duration: 10m
steady_state: cluster.state == 'healthy'
abort_when: nodes.filter(n, n.verdict == 'failed').size() > 1
injects:
  - {at: 20s, kill: host, node: "${cluster.primary}"}
  - {after: verify, heal: all}
objectives:
  - {title: Acknowledge, step: acknowledge, within: 45s, points: 20}
  - title: Judge the data loss
    question: Which acknowledged writes may a failover lose?
    options: [None, Those that WAIT did not confirm, All since the last snapshot]
    answer: Those that WAIT did not confirm
    within: 90s
    points: 20
  - {title: Restore writes, measure: outage, within: 3m, points: 30}
  - {title: Lose no confirmed write, condition: load.lost == 0, points: 30}
hints:
  - Press w. The data loss is unknown, and its reason says what WAIT protects.
pass: 70
