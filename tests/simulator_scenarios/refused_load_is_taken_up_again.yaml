scenario: refused_load_is_taken_up_again
story: >
  Two of three nodes fail. The last carries what it can and the rest of the load is refused. When
  one of the two returns it takes the refused load, although automatic failback is off.
cluster: |
  cluster_id: shop
  name: Shop
  environment: SIMULATED
  pattern: active_active
  conflicts: last_write_wins
  regions: [eu-central-1, eu-west-1]
  nodes:
    - {node_id: node-1, hostname: h1, role: primary, region: eu-central-1, share: 40, capacity: 80}
    - {node_id: node-2, hostname: h2, role: primary, region: eu-central-1, share: 40, capacity: 80}
    - {node_id: node-3, hostname: h3, role: primary, region: eu-west-1, share: 20, capacity: 50}
    - {node_id: witness-1, hostname: h4, role: witness, region: eu-west-1}
    - {node_id: witness-2, hostname: h5, role: witness, region: eu-west-1}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  max_failover_time_s: 30
  min_healthy_nodes: 0
run_for: 60s
events:
  - {at: 0s, do: {power_off: "node-1, node-2"}}
  - {at: 25s, do: {power_on: node-2}}
expect: [moved, writable, share node-1 0, share node-2 50, share node-3 50, rule 409, rule 318, rule 408]
