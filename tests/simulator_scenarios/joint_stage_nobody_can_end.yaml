scenario: joint_stage_nobody_can_end
story: >
  Commits wait for two standbys, and both are lost permanently. An operator adds d, then e, and
  lowers the number. Commits must not keep waiting once d and e are streaming.
run_for: 300s
events:
  - {at: 0s, do: {remove_node: d}}
  - {at: 10s, do: {remove_node: e}}
  - {at: 20s, do: {power_off: "b, c"}}
  - {at: 30s, do: {add_node: d}}
  - {at: 60s, do: {add_node: e}}
  - {at: 120s, do: {synchronous_standbys: 1}}
  - {at: 130s, do: {add_node: e}}
  - {at: 150s, do: {remove_node: b}}
  - {at: 160s, do: {remove_node: c}}
  - {at: 170s, do: {synchronous_standbys: 0}}
expect: [writable, nothing_lost]
cluster: |
  cluster_id: shop
  name: Shop
  regions: [home]
  synchronous_standbys: 2
  lease_ms: 2000
  nodes:
    - {node_id: a, hostname: a, role: primary, region: home}
    - {node_id: b, hostname: b, role: secondary, region: home}
    - {node_id: c, hostname: c, role: secondary, region: home}
    - {node_id: d, hostname: d, role: secondary, region: home}
    - {node_id: e, hostname: e, role: secondary, region: home}
    - {node_id: w1, hostname: w1, role: witness, region: home}
    - {node_id: w2, hostname: w2, role: witness, region: home}
    - {node_id: w3, hostname: w3, role: witness, region: home}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  reclaim_after_s: 5
