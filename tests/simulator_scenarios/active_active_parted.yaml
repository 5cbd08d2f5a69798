scenario: active_active_parted
story: >
  The regions are partitioned and both keep accepting writes. When they reconnect, writes to the
  same key conflict and one of each pair is discarded, as the plan states. No node is declared
  failed, because its observers disagree.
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
  - {at: 0s, do: {cut: {from: region eu-central-1, to: region eu-west-1}}}
  - {at: 20s, do: heal}
expect: [writable, converged, nothing_lost, stays]
