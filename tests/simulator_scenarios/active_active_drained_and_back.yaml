scenario: active_active_drained_and_back
story: >
  A node is drained for maintenance: its share moves away, its sessions end, and the plan completes
  only when the others have all its writes. The policy fails back automatically, but a node drained
  by an operator stays drained until an operator requests the failback.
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
  constraints: {failback: {automatic: true, healthy_for_s: 5, score_at_least: 0.9}}
run_for: 110s
person_confirms_after: 2s
events:
  - {at: 0s, do: {drain: node-1}}
  - {at: 80s, do: failback}
expect: [moved, writable, converged, nothing_lost, share node-1 40, share node-2 40, share node-3 20, rule 320, rule 401, rule 408, no rule 316]
