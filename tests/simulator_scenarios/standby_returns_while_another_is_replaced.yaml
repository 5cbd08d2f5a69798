scenario: standby_returns_while_another_is_replaced
story: >
  c is down for maintenance. b loses its disks, is readmitted, and fails again while it is being
  cloned. c returns and streams.
run_for: 180s
events:
  - {at: 0s, do: {power_off: c}}
  - {at: 20s, do: {reinstall: b}}
  - {at: 25s, do: {readmit_node: b}}
  - {at: 25s 300ms, do: {power_off: b}}
  - {at: 60s, do: {power_on: c}}
expect: [stays, writable, nothing_lost]
cluster: |
  cluster_id: shop
  name: Shop
  regions: [home]
  synchronous_standbys: 1
  lease_ms: 2000
  nodes:
    - {node_id: a, hostname: a, role: primary, region: home}
    - {node_id: b, hostname: b, role: secondary, region: home}
    - {node_id: c, hostname: c, role: secondary, region: home}
    - {node_id: w1, hostname: w1, role: witness, region: home}
    - {node_id: w2, hostname: w2, role: witness, region: home}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  reclaim_after_s: 5
