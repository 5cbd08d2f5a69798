scenario: successor_gave_back_and_is_gone
story: >
  The primary loses power and node-2 takes over. Then node-3 loses power, and node-2's server is
  killed under write load. node-2 steps down and loses power too. The former primary returns with
  both witnesses. They are a majority, but it lacks acknowledged commits and must wait for one of
  the other nodes.
cluster: |
  cluster_id: shop
  name: Shop
  environment: SIMULATED
  regions: [eu-central-1]
  nodes:
    - {node_id: node-1, hostname: h1, role: primary, region: eu-central-1}
    - {node_id: node-2, hostname: h2, role: secondary, region: eu-central-1}
    - {node_id: node-3, hostname: h3, role: secondary, region: eu-central-1}
    - {node_id: witness-1, hostname: h4, role: witness, region: eu-central-1}
    - {node_id: witness-2, hostname: h5, role: witness, region: eu-central-1}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  max_failover_time_s: 60
  reclaim_after_s: 5
run_for: 150s
events:
  - {at: 0s, do: {power_off: node-1}}
  - {at: 10s, do: {power_off: node-3}}
  - {at: 10s 10ms, do: {kill_database: node-2}}
  - {at: 10s 200ms, do: {power_off: node-2}}
  - {at: 12s, do: {power_on: node-1}}
  - {at: 90s, do: {power_on: "node-2, node-3"}}
expect: [moved, writable, nothing_lost]
