scenario: agent_of_a_standby_is_silent
story: >
  c's agent freezes while its server keeps streaming. Then b's host is lost.
run_for: 120s
events:
  - {at: 0s, do: {freeze_agent: c}}
  - {at: 30s, do: {power_off: b}}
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
