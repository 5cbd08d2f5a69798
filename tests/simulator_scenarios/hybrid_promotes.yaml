scenario: hybrid_promotes
story: >
  Two nodes carry 50 units each and have capacity for 70. On one, the server dies and the agent
  hangs. The other cannot carry the whole load, so the first node of the standby tier is promoted
  for the rest.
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
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  max_failover_time_s: 30

run_for: 50s
events:
  - {at: 0s, do: {kill_database: node-1}}
  - {at: 0s, do: {freeze_agent: node-1}}
expect: [moved, writable, share node-1 0, share node-2 70, share node-3 30, share node-4 0, rule 408]
