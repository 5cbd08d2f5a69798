scenario: only_standby_replaced_by_another_node
story: >
  The only standby is lost permanently, and another node is installed and declared. Adding the new
  node and removing the lost one must not block each other.
run_for: 60s
events:
  - {at: 0s, do: {synchronous_standbys: 1}}
  - {at: 5s, do: {remove_node: d}}
  - {at: 20s, do: {power_off: b}}
  - {at: 30s, do: {add_node: d}}
  - {at: 35s, do: {remove_node: b}}
  - {at: 40s, do: {add_node: d}}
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
    - {node_id: d, hostname: d, role: secondary, region: home}
    - {node_id: w1, hostname: w1, role: witness, region: home}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  reclaim_after_s: 5
