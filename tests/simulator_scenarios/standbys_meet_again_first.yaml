scenario: standbys_meet_again_first
story: >
  No host reaches another for 3 s, and the primary for one more. The standbys were cut off themselves,
  so they do not take its host for lost.
run_for: 40s
events:
  - {at: 8s, do: {cut: {from: a, to: "b, c"}}}
  - {at: 8s, do: {cut: {from: b, to: c}}}
  - {at: 11s, do: heal}
  - {at: 11s, do: {cut: {from: a, to: "b, c"}}}
  - {at: 12s, do: heal}
expect: [stays, writable, nothing_lost, converged]
cluster: |
  cluster_id: shop
  name: Shop
  regions: [home]
  nodes:
    - {node_id: a, hostname: a, role: primary, region: home}
    - {node_id: b, hostname: b, role: secondary, region: home}
    - {node_id: c, hostname: c, role: secondary, region: home}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
