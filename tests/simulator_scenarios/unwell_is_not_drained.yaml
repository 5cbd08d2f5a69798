scenario: unwell_is_not_drained
story: >
  A node that lost its share because it was unhealthy does not count as drained by an operator. It
  gets its share back automatically if the policy allows, and is available when the next node fails.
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
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  max_failover_time_s: 30
  constraints: {decision: {graceful_below: 0.85, target_at_least: 0.9}, failback: {automatic: true, healthy_for_s: 5, score_at_least: 0.9}}

run_for: 250s
events:
  - {at: 0s, do: {slow_disk: {node: node-1, flush: 900ms}}}
  - {at: 40s, do: {mend_disk: node-1}}
  - {at: 150s, do: {power_off: node-2}}
expect: [moved, writable, share node-1 67, share node-2 0, rule 316]
