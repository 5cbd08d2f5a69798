id: patroni-takeover
title: Take over from Patroni
description: Pause and stop Patroni, and adopt its servers. Each server restarts once.
engines: [postgres, postgres+redis]
when: nodes.exists(n, has(n.obstacle) && n.obstacle.startsWith('Patroni'))
contacts: [database on-call, change owner]
escalation: Nothing fails over between the pause and the adoption. If a step takes long, undo the takeover.
steps:
  - id: impact
    title: Read what will break
    task: >-
      patronictl, callbacks and tools that read Patroni's leader key
      (vip-manager, confd) stop working. Run `quorate adopt` on every host,
      and fix all that it lists as missing, except that Patroni is running.
  - id: agents
    title: Check that every agent has found its server
    check:
      that: >-
        nodes.exists_one(n, n.unmanaged == 'primary')
        && nodes.all(n, n.unmanaged in ['primary', 'standby'] || n.role == 'witness')
        && nodes.all(n, !n.obstacle.startsWith('its role'))
      timeout: 10m
    help: The primary must be the one in cluster.yaml. `quorate adopt` names what is missing.
  - id: pause
    title: Pause Patroni
    task: Run `patronictl pause --wait`.
    expect: nodes.all(n, !n.manager_active && !n.obstacle.startsWith('its role'))
    help: A Patroni that is not paused stops its server when it exits. To undo this step, run `patronictl resume`.
  - id: stop
    title: Stop and disable Patroni on every host
    task: >-
      Check that Patroni's unit has KillMode=process, or systemd stops PostgreSQL with it. Then run
      `systemctl disable --now patroni` on every host.
    expect: nodes.all(n, n.obstacle == '' && n.unmanaged != 'stopped')
    help: Each agent then answers load balancers on Patroni's port. `quorate adopt` names the hosts that remain.
    remind: 5m
  - id: decide
    title: Go on, or undo
    ask:
      question: The next step restarts the primary. Adopt the servers now?
      options:
        - {id: adopt, label: "Yes", goto: adopt}
        - {id: undo, label: "No: return to Patroni", goto: undo}
  - id: undo
    title: Return to Patroni
    task: >-
      Stop and disable the agents. Run `systemctl enable --now patroni` on every host, the primary's
      first. When `patronictl list` shows the leader, run `patronictl resume`.
    next: end
  - id: adopt
    title: Adopt the servers
    task: On the primary's host, run `quorate adopt --begin NODE`. If it is interrupted, run it again.
    expect: cluster.writable && nodes.all(n, n.unmanaged == '')
    remind: 5m
  - id: slots
    title: Drop Patroni's slots
    task: On any database host, run `quorate adopt --drop-slots`.
    expect: nodes.all(n, n.role == 'witness' || n.leftover_slots == 0)
    help: Nothing advances these slots any more, so they would fill the disks with WAL.
  - id: healthy
    title: Wait until the cluster is healthy
    check: {that: "cluster.state == 'healthy'", timeout: 10m}
  - id: verify
    title: Verify with a test write
    action: {order: verify}
