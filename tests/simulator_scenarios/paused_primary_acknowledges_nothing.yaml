scenario: paused_primary_acknowledges_nothing
story: >
  An asynchronous primary is cut off from its voters, but not from its clients. Only the pause keeps it
  from acknowledging writes. The guard dies meanwhile, and the next one lets the server continue.
run_for: 60s
events:
  - {at: 0s, do: {cut: {from: a, to: "b, c, plane"}}}
  - {at: 7s, do: {guard_dies: {node: a}}}
  - {at: 11s, do: heal}
expect: [stays, writable, nothing_lost]
cluster: |
  cluster_id: shop
  name: Shop
  regions: [home]
  synchronous_standbys: 0
  lease_ms: 5000
  nodes:
    - {node_id: a, hostname: a, role: primary, region: home}
    - {node_id: b, hostname: b, role: secondary, region: home}
    - {node_id: c, hostname: c, role: secondary, region: home}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
