id: sentinel-takeover
title: Take over from Sentinel
description: Stop the Sentinels, and adopt their servers. Each server saves its data and restarts once.
engines: [redis]
when: nodes.exists(n, has(n.obstacle) && n.obstacle.startsWith('Sentinel'))
contacts: [database on-call, change owner]
escalation: Nothing fails over between the Sentinels' stop and the adoption. If a step takes long, undo the takeover.
steps:
  - id: impact
    title: Read what will break
    task: >-
      Sentinel's scripts no longer run, and Sentinels on hosts without an agent are not replaced. Run
      `quorate adopt` on every host. Fix all that it lists as missing, except that
      Sentinel monitors the servers.
  - id: agents
    title: Check that every agent has found its server
    check:
      that: >-
        nodes.exists_one(n, n.unmanaged == 'primary')
        && nodes.all(n, n.unmanaged in ['primary', 'standby'] || n.role == 'witness')
        && nodes.all(n, !n.obstacle.startsWith('its role'))
      timeout: 10m
    help: The primary must be the one in cluster.yaml. `quorate adopt` names what is missing.
  - id: stop
    title: Stop and disable every Sentinel
    task: >-
      Run `systemctl disable --now redis-sentinel` on every host. If the Sentinels monitor other masters
      too, run SENTINEL REMOVE on each instead.
    expect: nodes.all(n, n.obstacle == '')
    help: The agents answer Sentinel clients once their port is free. `quorate adopt` names what remains.
    remind: 5m
  - id: decide
    title: Go on, or undo
    ask:
      question: The next step restarts the primary. Adopt the servers now?
      options:
        - {id: adopt, label: "Yes", goto: adopt}
        - {id: undo, label: "No: return to Sentinel", goto: undo}
  - id: undo
    title: Return to Sentinel
    task: Stop and disable the agents. Enable the services of Redis and Sentinel again, and start the Sentinels.
    next: end
  - id: adopt
    title: Adopt the servers
    task: On the primary's host, run `quorate adopt --begin NODE`. If it is interrupted, run it again.
    expect: cluster.writable && nodes.all(n, n.unmanaged == '')
    remind: 5m
  - id: healthy
    title: Wait until the cluster is healthy
    check: {that: "cluster.state == 'healthy'", timeout: 10m}
  - id: verify
    title: Verify with a test write
    action: {order: verify}
