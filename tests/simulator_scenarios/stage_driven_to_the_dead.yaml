scenario: stage_driven_to_the_dead
story: >
  While one of two standbys is being removed, the other fails. Commits must not wait indefinitely
  for the failed standby while the departing one is still streaming.
run_for: 120s
events:
  - {at: 0s, do: {remove_node: c}}
  - {at: 4500us, do: {power_off: b}}
  - {at: 30s, do: {restart_agent: {node: a}}}
expect: [writable, nothing_lost]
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
