id: lost-quorum
title: The quorum is lost
hypothesis: Without a majority the primary stops, and writes return without loss once the voters do.
briefing: >-
  Some outages cannot be fixed by a failover. When the runbook has you restart hosts, mark the step
  done and the drill restarts them for you.
lab: {nodes: 3, strategy: automatic}
runbook: quorum-not-achieved
duration: 10m
steady_state: cluster.state == 'healthy'
injects:
  - {at: 20s, kill: host, node: node-2}
  - {at: 20s, kill: host, node: node-3}
  - {after: restart, heal: all}
objectives:
  - title: Diagnose
    question: Why does node-1 accept no writes?
    options: [Its disk is full, It cannot renew its lease without a majority, It has crashed]
    answer: It cannot renew its lease without a majority
    within: 90s
    points: 25
  - {title: Bring the voters back, step: restart, within: 3m, points: 20}
  - {title: Restore writes, measure: outage, within: 4m, points: 25}
  - {title: Lose nothing, condition: load.lost == 0, points: 30}
hints:
  - Press 2 and count the voters that are reachable.
pass: 70
