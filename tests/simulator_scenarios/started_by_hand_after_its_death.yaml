scenario: started_by_hand_after_its_death
story: >
  A systemd unit that was left enabled restarts a crashed primary: writable, on its old timeline,
  without a lease. The agent stops it immediately and records that. Its WAL now counts as diverged,
  so it does not resume as primary and an operator must decide.
cluster: |
  cluster_id: lone
  name: Lone
  regions: [r]
  synchronous_standbys: 0
  lease_ms: 2000
  nodes:
    - {node_id: a, hostname: a, role: primary, region: r}
    - {node_id: b, hostname: b, role: secondary, region: r}
    - {node_id: w, hostname: w, role: witness, region: r}
policy: |
  policy_id: lone
  name: Lone
  strategy: automatic
  reclaim_after_s: 5
run_for: 40s
events:
  - {at: 0s, do: {kill_database: primary}}
  - {at: 60ms, do: {start_by_hand: {node: a}}}
expect: [read_only, nothing_lost, rule 105]
