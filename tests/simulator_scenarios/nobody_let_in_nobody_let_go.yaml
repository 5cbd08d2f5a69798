scenario: nobody_let_in_nobody_let_go
story: >
  Commits wait for one standby, b, which is lost permanently. An operator adds d, which is also lost
  before it has the data. The unfinished addition of d must not block adding the healthy node e.
run_for: 300s
events:
  - {at: 0s, do: {remove_node: d}}
  - {at: 5s, do: {remove_node: e}}
  - {at: 10s, do: {power_off: b}}
  - {at: 20s, do: {reinstall: d}}
  - {at: 30s, do: {add_node: d}}
  - {at: 30s 200ms, do: {power_off: d}}
  - {at: 60s, do: {add_node: e}}
  - {at: 100s, do: {remove_node: d}}
  - {at: 120s, do: {remove_node: b}}
  - {at: 160s, do: {add_node: e}}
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
    - {node_id: e, hostname: e, role: secondary, region: home}
    - {node_id: w1, hostname: w1, role: witness, region: home}
    - {node_id: w2, hostname: w2, role: witness, region: home}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  reclaim_after_s: 5
