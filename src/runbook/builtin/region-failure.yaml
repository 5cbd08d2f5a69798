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
        - {label: Wait for the region, goto: wait}
        - {label: Fail over and accept data loss, goto: accept-loss}
    help: Accept data loss only if the outage costs more than the last commits.
    remind: 5m
  - id: accept-loss
    title: Fail over with unknown data loss
    move: {kind: failover, accept_unknown_loss: true}
    next: routing
    on_failure: wait
  - id: wait
    title: Bring voters back
    ask:
      question: Restore hosts or network links. Without a quorum, follow quorum-not-achieved.
      options:
        - {label: Reassess, goto: quorum}
    remind: 5m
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
        - {label: Check again, goto: others}
        - {label: Continue without them, goto: smoke-test}
    help: The Region screen shows the waves. The plane carries them out, even if you disconnect.
    remind: 5m
  - id: smoke-test
    title: Run smoke tests and integrity checks
    task: Run the application's smoke tests. Compare its latest records with an outside source.
  - id: communicate
    title: Update the status page and stakeholders
    notify: "${cluster.id} accepts writes on ${cluster.primary}. Redundancy may still be reduced."
  - id: watch
    title: Watch for 30 minutes
    check: {that: cluster.writable, for: 30m, timeout: 2h}
  - id: restore
    title: Restore the region
    task: |
      Start the region's hosts and agents, or rebuild them. The nodes resynchronise automatically.
      On a former primary, `quorate fork list` shows the commits that were not replicated.
  - id: resync
    title: Wait for the nodes to resynchronise
    check: {that: "cluster.state == 'healthy'", for: 1m, timeout: 24h}
  - id: review
    title: Review, and schedule the failback
    task: |
      Record the root cause, the compliance impact and the improvements in the incident record.
      Return to the home region later with the failback runbook.
