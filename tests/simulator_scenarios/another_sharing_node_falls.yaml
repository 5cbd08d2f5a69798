scenario: another_sharing_node_falls
story: >
  A second node fails while the share of the first is being redistributed. The run ends immediately,
  unverified, and a plan for the second node follows.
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
    - {node_id: node-3, hostname: h3, role: primary, region: eu-west-1, share: 20, capacity: 80}
    - {node_id: node-4, hostname: h4, role: primary, region: eu-west-1, share: 20, capacity: 80}
    - {node_id: witness-1, hostname: h5, role: witness, region: eu-west-1}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  max_failover_time_s: 30

run_for: 150s
events:
  - {at: 0s, do: {power_off: node-1}}
  - {at: 2s, do: {power_off: node-2}}
expect: [moved, writable, share node-1 0, share node-2 0, rule 411, rule 408]
