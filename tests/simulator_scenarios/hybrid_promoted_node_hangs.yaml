scenario: hybrid_promoted_node_hangs
story: >
  The node promoted from the standby tier hangs immediately. The run ends without waiting for its
  timeout, and the next node of the tier is promoted.
cluster: |
  cluster_id: shop
  name: Shop
  environment: SIMULATED
  pattern: hybrid
  conflicts: last_write_wins
  regions: [eu-central-1, eu-west-1]
  nodes:
    - {node_id: node-1, hostname: h1, role: primary, region: eu-central-1, share: 50, capacity: 70}
    - {node_id: node-2, hostname: h2, role: primary, region: eu-central-1, share: 50, capacity: 70}
    - {node_id: node-3, hostname: h3, role: secondary, region: eu-west-1, capacity: 60, priority: 110}
    - {node_id: node-4, hostname: h4, role: secondary, region: eu-west-1, capacity: 60}
    - {node_id: witness-1, hostname: h5, role: witness, region: eu-west-1}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  max_failover_time_s: 30

run_for: 300s
events:
  - {at: 0s, do: {power_off: node-1}}
  - {at: 870ms, do: {hang_database: node-3}}
expect: [moved, writable, share node-3 0, share node-4 30, rule 411, rule 408]
