scenario: active_active_deaf_node
story: >
  node-2 can send but no longer receive. Then node-1 fails and the shares change, which node-2
  learns from neither the plane nor a peer. After five seconds it counts as failed and its share
  goes to nodes with spare capacity. When the link is restored it adopts the majority's shares, and
  gets a share again because load is being refused.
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
    - {node_id: witness-2, hostname: h5, role: witness, region: eu-central-1}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  max_failover_time_s: 30

run_for: 90s
events:
  - {at: 0s, do: {cut: {from: "all, plane, clients", to: node-2, one_way: true}}}
  - {at: 1s, do: {power_off: node-1}}
  - {at: 60s, do: heal}
expect: [moved, writable, converged, share node-2 50, share node-3 50, rule 411, rule 318, rule 408, says commands are not getting through]
