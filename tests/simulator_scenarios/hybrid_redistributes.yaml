scenario: hybrid_redistributes
story: >
  Three nodes carry the load with spare capacity. One fails, the other two carry all of it, and no
  node of the standby tier is promoted.
cluster: |
  cluster_id: shop
  name: Shop
  environment: SIMULATED
  pattern: hybrid
  conflicts: last_write_wins
  regions: [eu-central-1, eu-west-1]
  nodes:
    - {node_id: node-1, hostname: h1, role: primary, region: eu-central-1, share: 40, capacity: 90}
    - {node_id: node-2, hostname: h2, role: primary, region: eu-central-1, share: 40, capacity: 90}
    - {node_id: node-3, hostname: h3, role: secondary, region: eu-west-1, capacity: 60, priority: 110}
    - {node_id: node-4, hostname: h4, role: secondary, region: eu-west-1, capacity: 60}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  max_failover_time_s: 30

run_for: 50s
events:
  - {at: 0s, do: {power_off: node-1}}
expect: [moved, writable, share node-1 0, share node-2 80, share node-3 0, share node-4 0, rule 408]
