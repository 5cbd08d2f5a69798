scenario: removed_voters_return_unwiped
story: >
  Two of three voters are removed by override, then powered on without being wiped, while the
  primary's messages are lost. The plane knows of the override, so it ignores a majority of the
  earlier voter set and plans nothing.
cluster: |
  cluster_id: shop
  name: Shop
  environment: SIMULATED
  regions: [ra]
  nodes:
    - {node_id: a, hostname: h1, role: primary, region: ra}
    - {node_id: b, hostname: h2, role: secondary, region: ra}
    - {node_id: c, hostname: h3, role: witness, region: ra}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  max_failover_time_s: 30
run_for: 90s
events:
  - {at: 0s, do: {power_off: "b, c"}}
  - {at: 12s, do: {override: "b, c"}}
  - {at: 30s, do: {cut: {from: a, to: "b, c, plane", one_way: true}}}
  - {at: 31s, do: {power_on: "b, c"}}
expect: [writable, rule 421, no rule 310]
