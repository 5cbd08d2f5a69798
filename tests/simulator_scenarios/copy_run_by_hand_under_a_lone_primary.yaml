scenario: copy_run_by_hand_under_a_lone_primary
story: >
  Replication is asynchronous. The primary's directory is replaced by an older copy that was run
  manually on the same timeline until it had more WAL. That data is not what the node acknowledged,
  so it does not resume as primary.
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
  - {at: 0s, do: {cut: {from: a, to: b}}}
  - {at: 3s, do: {replace_data: {node: a, with: run_by_hand}}}
expect: [read_only, nothing_lost]
