scenario: waiting_plan_gives_way
story: >
  Under a manual policy, a plan awaits confirmation when a node that it depends on fails. The plan
  would be refused, so it is replaced by a new one, which the operator confirms.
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
  strategy: manual
  max_failover_time_s: 30

run_for: 1500s
person_confirms_after: 10s
events:
  - {at: 0s, do: {power_off: node-1}}
  - {at: 5s, do: {power_off: node-2}}
expect: [moved, writable, rule 313, rule 311, rule 401, rule 408]
