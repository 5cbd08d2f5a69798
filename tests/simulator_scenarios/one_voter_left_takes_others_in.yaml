scenario: one_voter_left_takes_others_in
story: >
  Two of three nodes are destroyed and removed by override. The former primary continues alone, and
  readmits the others once they are reinstalled.
run_for: 120s
person_confirms_after: 2s
cluster: |
  cluster_id: shop
  name: Shop
  environment: SIMULATED
  regions: [ra]
  nodes:
    - {node_id: a, hostname: h1, role: primary, region: ra}
    - {node_id: b, hostname: h2, role: secondary, region: ra}
    - {node_id: c, hostname: h3, role: secondary, region: ra}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  max_failover_time_s: 30
events:
  - {at: 0s, do: {power_off: "b, c"}}
  - {at: 12s, do: {override: "b, c"}}
  - {at: 40s, do: {reinstall: "b, c"}}
  - {at: 50s, do: {readmit_node: b}}
  - {at: 80s, do: {readmit_node: c}}
  - {at: 100s, do: verify}
expect: [writable, nothing_lost, converged, rule 420, rule 421]
