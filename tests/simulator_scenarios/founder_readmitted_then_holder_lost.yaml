scenario: founder_readmitted_then_holder_lost
story: >
  The bootstrap node is reinstalled and readmitted while its agent is down. Then the primary fails
  with no plane running. The node's voter set shows that it joined later, so it does not bootstrap
  the cluster again from its empty database.
run_for: 120s
cluster: |
  cluster_id: shop
  name: Shop
  environment: SIMULATED
  regions: [ra]
  nodes:
    - {node_id: a, hostname: h1, role: primary, region: ra}
    - {node_id: b, hostname: h2, role: secondary, region: ra}
    - {node_id: c, hostname: h3, role: secondary, region: ra}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  max_failover_time_s: 30
events:
  - {at: 0s, do: {kill_database: a}}
  - {at: 20s, do: {reinstall: a}}
  - {at: 20s 500ms, do: {readmit_node: a}}
  - {at: 21s 500ms, do: {power_off: b}}
  - {at: 21s 500ms, do: {kill_plane: 1}}
expect: [nothing_lost, primary b]
