scenario: a_sharing_node_cannot_write
story: >
  The disk of one of several writers is full: its server runs but rejects every write. Once its
  agent has reported that for one lease, the node counts as failed and its share goes to the others.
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

run_for: 300s
events:
  - {at: 0s, do: {fill_disk: node-1}}
expect: [moved, writable, share node-1 0, rule 302, rule 408]
