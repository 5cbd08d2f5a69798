scenario: voters_restart_together
story: >
  The primary is partitioned early in its lease, and the agents of all other voters are killed at
  the same moment. After restarting they do not know their lease grants, so they grant nothing until
  the longest lease they ever granted has passed.
cluster: |
  cluster_id: shop
  name: Shop
  environment: SIMULATED
  regions: [eu-central-1]
  lease_ms: 10000
  nodes:
    - {node_id: node-1, hostname: h1, role: primary, region: eu-central-1}
    - {node_id: node-2, hostname: h2, role: secondary, region: eu-central-1}
    - {node_id: node-3, hostname: h3, role: secondary, region: eu-central-1}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  max_failover_time_s: 60
run_for: 60s
events:
  - {at: 0s, do: {cut: {from: node-1, to: "node-2, node-3, plane"}}}
  - {at: 0s, do: {kill_agent: "node-2, node-3"}}
expect: [moved, writable, nothing_lost, rule 408]
