scenario: shares_of_one_number_twice
story: >
  Two planes on opposite sides of a partition each set shares with the same version number. When the
  partition heals, the shares stored by a majority apply and the other nodes adopt them.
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
  - {at: 0s, do: {start_plane: 2}}
  - {at: 3s, do: {cut: {from: "plane 1, node-1, node-2, clients", to: "plane 2, node-3, node-4, witness-1"}}}
  - {at: 30s, do: heal}
expect: [moved, writable, converged, share node-1 0, share node-2 0, share node-3 60, share node-4 60]
