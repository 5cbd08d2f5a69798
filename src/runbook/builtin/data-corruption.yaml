id: data-corruption
title: Data corruption
description: An integrity check failed. Stop writes, then promote a clean standby or restore a backup.
engines: [postgres, postgres+redis]
contacts: [database lead, application owner, compliance]
escalation: Page the database lead at once. Tell compliance if customer data is affected.
steps:
  - id: hold
    title: Pause automatic failover
    action: {order: hold, for: 8h}
    help: An automatic failover could promote a node that is damaged too.
  - id: stop-writes
    title: Stop writes and keep the evidence
    task: |
      Route the application away from the cluster. Snapshot the primary's volume and the WAL archive.
      Do not run pg_resetwal, VACUUM FULL or zero_damaged_pages: they destroy what you may need.
  - id: locate
    title: Find out which nodes are damaged
    ask:
      question: Repeat the failed check (pg_amcheck, or the query) on every standby. What do you find?
      options:
        - {id: promote, label: "Only the primary is damaged: promote a clean standby", goto: exclude}
        - {id: repair, label: "Every node has the bad data: repair it from a copy", goto: repair}
        - {id: rebuild, label: "Only a standby is damaged: rebuild it", goto: rebuild}
        - {id: restore, label: "Every node has the bad data: restore the cluster, and discard later commits", goto: restore}
    help: Storage faults usually affect one node. A wrong UPDATE or DELETE replicates to all of them.
  - id: exclude
    title: Rule out doubtful standbys
    task: Run `quorate node drain NODE` for each standby that you have not found clean.
  - id: promote
    title: Switch over to a clean standby
    move: {kind: switchover}
    help: Check the plan's target. If the primary is down, use the primary-failure runbook instead.
  - id: rebuild
    title: Rebuild the damaged node
    task: |
      Stop the damaged node's agent and PostgreSQL, move its data directory aside and start the agent.
      It clones the primary. Keep the old directory. Undrain the nodes that you drained.
    next: compare
  - id: restore
    title: Restore to just before the damage
    move: {kind: restore}
    help: |
      Run `quorate restore --to-time TIME`, or begin your request with the time, as 2026-10-01T08:00:00Z.
      Every later commit is discarded. It needs the backup section in cluster.yaml.
    next: compare
    on_failure: repair
  - id: repair
    title: Repair the data from a backup
    task: |
      Run `quorate restore --to-copy --to-time TIME`, with a time just before the damage.
      Copy the data back with pg_dump, then run `quorate restore --remove-copy`.
      To restore the whole cluster instead, abort this run and start another.
  - id: compare
    title: Compare the nodes and test the application
    task: Repeat the integrity check in every region, and have the application owner check the data.
  - id: healthy
    title: Wait for a healthy cluster
    check: {that: "cluster.state == 'healthy'", for: 30s, timeout: 8h}
  - id: resume
    title: Resume automatic failover
    action: {order: end_hold}
    help: If the pause has already expired, this step fails and the run goes on.
    on_failure: verify
  - id: verify
    title: Verify with a test write
    action: {order: verify}
  - id: prevent
    title: Reopen, and prevent a repeat
    task: Route the application back. Enable data checksums, and schedule pg_amcheck and restore tests.
