scenario: active_active_node_lost
story: >
  Three nodes accept writes and one host fails. Its share goes to the other two in proportion to
  their declared shares, within their capacity. Its unreplicated writes stay on it. When it returns
  it replicates them, learns the majority's shares from its peers, and serves nothing until it is
  given a share again.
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

run_for: 60s
events:
  - {at: 0s, do: {power_off: node-1}}
  - {at: 30s, do: {power_on: node-1}}
expect: [moved, writable, converged, nothing_lost, share node-1 0, share node-2 67, share node-3 33, rule 302, rule 310, rule 408]
