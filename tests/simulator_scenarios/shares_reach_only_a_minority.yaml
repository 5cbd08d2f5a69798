scenario: shares_reach_only_a_minority
story: >
  The plane loses contact with agents while it sets shares, so only half of them store the new ones.
  When the others are reachable again the shares are set again, and the node that was offline adopts
  them.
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

run_for: 150s
events:
  - {at: 0s, do: {power_off: node-1}}
  - {at: 780ms, do: {cut: {from: plane 1, to: witness-1}}}
  - {at: 20s, do: heal}
  - {at: 30s, do: {power_on: node-1}}
expect: [moved, writable, converged, share node-1 0, rule 411, rule 317, rule 408]
