id: region-failure
title: Regional outage
description: Several nodes of one region have failed. Move writes elsewhere, then restore the region.
when: >-
  nodes.exists(a, a.verdict == 'failed'
  && nodes.filter(b, b.region == a.region && b.verdict == 'failed').size() > 1
  && nodes.exists(b, b.region != a.region))
contacts: [database on-call, network on-call, incident manager, compliance]
escalation: Declare an incident at once. Page the database lead after 5 minutes without writes.
resolved: {when: cluster.writable, goto: routing}
steps:
  - id: scope
    title: Assess the scope
    task: |
      Failed nodes: ${nodes.filter(n, n.verdict == 'failed').map(n, n.id + ' in ' + n.region)}.
      Check the provider's status page. A region you cannot reach may still be running.
      Do not promote a standby manually.
  - id: alert
    title: Alert the incident manager
    notify: "Regional outage affects ${cluster.id}: ${cluster.why}."
  - id: quorum
    title: Check the quorum across regions
    check: {that: quorum.reached, timeout: 30s}
    on_failure: wait
  - id: failover
    title: Fail over to another region
    move: {kind: failover}
    help: Check that data residency allows the target's region.
    next: routing
    on_failure: decide
  - id: decide
    title: Wait, or accept data loss
    ask:
      question: No failover took place. The last commits may exist only in the failed region.
      options:
        - {id: wait, label: Wait for the region, goto: wait}
        - {id: accept-loss, label: Fail over and accept data loss, goto: accept-loss}
    help: Accept data loss only if the outage costs more than the last commits.
    remind: 5m
  - id: accept-loss
    title: Fail over with unknown data loss
    move: {kind: failover, accept_unknown_loss: true}
    next: routing
    on_failure: wait
  - id: wait
    title: Bring voters back, or give the region up
    ask:
      question: Restore hosts or network links if you can. Without a quorum, no node can be promoted.
      options:
        - {id: reassess, label: Reassess, goto: quorum}
        - {id: give-up, label: Give the region up; its last commits may be lost, goto: power-off}
    remind: 5m
  - id: power-off
    title: Make sure that the region is off
    task: |
      Power off or isolate every host there, and its control plane, so that none can restart.
      A host that you merely cannot reach may still accept writes.
      If the plane was there too, keep this replacement: see docs/start/layouts.md.
  - id: override
    title: Remove the region's voters
    task: |
      One operator runs `quorate node override --remove NODES --attest TEXT --sign FILE`, naming
      ${nodes.filter(n, n.voting && (!has(n.heartbeat_age_ms) || n.heartbeat_age_ms > 10000)).map(n, n.id)}.
      A second runs `quorate node override --with FILE`.
    expect: quorum.reached
  - id: promote
    title: Promote a standby, with unknown data loss
    move: {kind: failover, accept_unknown_loss: true}
    help: The removed nodes may have acknowledged commits that no remaining node has.
  - id: routing
    title: Update the routing
    task: |
      Point DNS, load balancers and poolers at ${cluster.primary}.
      Prove that traffic flows: the application's sessions appear in pg_stat_activity there.
  - id: others
    title: Check the region's other clusters
    check: {that: cluster.others_in_failed_region == 0, timeout: 2s}
    next: smoke-test
    on_failure: evacuate
  - id: evacuate
    title: Evacuate the region
    ask:
      question: >-
        Other clusters with their primary in the failed region: ${cluster.others_in_failed_region}.
        Move them with `:evacuate REGION`, or `quorate evacuate --leave REGION`.
      options:
        - {id: check, label: Check again, goto: others}
        - {id: continue, label: Continue without them, goto: smoke-test}
    help: The Region screen shows the waves. The plane carries them out, even if you disconnect.
    remind: 5m
  - id: smoke-test
    title: Run smoke tests and integrity checks
    task: Run the application's smoke tests. Compare its latest records with an outside source.
  - id: communicate
    title: Update the status page and stakeholders
    notify: "${cluster.id} accepts writes on ${cluster.primary}. Redundancy may still be reduced."
  - id: traffic
    title: Watch the routes and probes for 60 s
    check:
      that: >-
        cluster.applications == 'yes' && probes.all(p, p.state != 'failed' || has(p.region)
        && nodes.exists(n, n.region == p.region) && nodes.all(n, n.region != p.region || n.verdict == 'failed'))
      for: 60s
      timeout: 2m
    next: border
    on_failure: page
  - id: page
    title: Page the on-call
    notify: "Routes or probes of ${cluster.id} fail after the failover to ${cluster.primary}."
  - id: way-back
    title: Repair, or go back
    ask:
      question: A route or a probe fails. Going back needs a healthy standby in the former region.
      options:
        - {id: watch, label: Repaired; watch again, goto: traffic}
        - {id: go-back, label: Plan the way back, goto: back}
        - {id: continue, label: Continue, goto: border}
    remind: 5m
  - id: back
    title: Switch back
    move: {kind: switchover, to: "${last_move.from}"}
  - id: border
    title: Check that the data stayed in its country
    check: {that: "!has(last_move.kind) || !last_move.crossed_border", timeout: 1s}
    next: watch
    on_failure: regulator
  - id: regulator
    title: Decide whether to notify the regulator
    ask:
      question: The primary is in another country now, or may be. Does the regulator have to be notified?
      options:
        - {id: no-transfer, label: "No: compliance has confirmed that", goto: watch}
        - {id: transfer, label: "Yes, or not sure", goto: compliance}
    help: "`quorate report` lists the data flows and their legal basis. Deadlines can be as short as hours."
    remind: 15m
  - id: compliance
    title: Hand over to compliance
    notify: "${cluster.id} failed over to ${cluster.primary} across a border. Notify the regulator if required."
  - id: watch
    title: Watch for 30 minutes
    check: {that: cluster.writable, for: 30m, timeout: 2h}
  - id: restore
    title: Restore the region
    task: |
      Start the region's hosts and agents, or rebuild them. The nodes resynchronise automatically.
      After an override, keep the old plane off. On each removed node, move its state_dir aside before
      the agent starts, then run `quorate node readmit NODE`.
      On a former primary, `quorate diverged-wal list` shows the commits that were not replicated.
  - id: resync
    title: Wait for the nodes to resynchronise
    check: {that: "cluster.state == 'healthy'", for: 1m, timeout: 24h}
  - id: review
    title: Review, and schedule the failback
    task: |
      Record the root cause, the compliance impact and the improvements in the incident record.
      Return to the home region later with the failback runbook.
