scenario: seen_by_all_but_a_new_plane
story: >
  A newly started plane cannot reach the primary, but every other node can. A majority that sees the
  primary vetoes the failover, even with require_quorum off.
run_for: 40s
cluster: |
  cluster_id: shop
  name: Shop
  environment: SIMULATED
  regions: [ra]
  nodes:
    - {node_id: a, hostname: h1, role: primary, region: ra}
    - {node_id: b, hostname: h2, role: secondary, region: ra}
    - {node_id: c, hostname: h3, role: secondary, region: ra}
    - {node_id: w1, hostname: h4, role: witness, region: ra}
    - {node_id: w2, hostname: h5, role: witness, region: ra}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  require_quorum: false
  max_failover_time_s: 30
events:
  - {at: 0s, do: {kill_plane: 1}}
  - {at: 1s, do: {cut: {from: a, to: "plane, plane 2"}}}
  - {at: 2s, do: {start_plane: 1}}
expect: [stays, writable, nothing_lost, no rule 310]
