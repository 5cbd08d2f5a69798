scenario: added_node_has_another_clusters_data
story: >
  Two synchronous standbys are configured and one is available. An added node has another cluster's
  data and cannot replicate. Writes continue.
run_for: 60s
events:
  - {at: 0s, do: {remove_node: c}}
  - {at: 2s, do: {reinstall: c}}
  - {at: 5s, do: {synchronous_standbys: 2}}
  - {at: 15s, do: {add_node: c}}
  - {at: 14s, do: {replace_data: {node: c, with: other_cluster}}}
expect: [writable, nothing_lost]
cluster: |
  cluster_id: shop
  name: Shop
  regions: [home]
  synchronous_standbys: 1
  lease_ms: 2000
  nodes:
    - {node_id: a, hostname: a, role: primary, region: home}
    - {node_id: b, hostname: b, role: secondary, region: home}
    - {node_id: c, hostname: c, role: secondary, region: home}
    - {node_id: w1, hostname: w1, role: witness, region: home}
    - {node_id: w2, hostname: w2, role: witness, region: home}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  reclaim_after_s: 5
