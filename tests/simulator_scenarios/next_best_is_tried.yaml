scenario: next_best_is_tried
story: >
  The best candidate can reach the plane but none of its peers. It is armed first and times out. The
  next best is then tried and wins.
cluster: |
  cluster_id: five
  name: Five
  regions: [r]
  synchronous_standbys: 2
  lease_ms: 2000
  nodes:
    - {node_id: n1, hostname: h, role: primary, region: r}
    - {node_id: n2, hostname: h, role: secondary, region: r, priority: 300}
    - {node_id: n3, hostname: h, role: secondary, region: r}
    - {node_id: n4, hostname: h, role: secondary, region: r}
    - {node_id: n5, hostname: h, role: secondary, region: r}
policy: |
  policy_id: p
  name: P
  strategy: automatic
run_for: 60s
events:
  - {at: 0s, do: {cut: {from: n2, to: "n3, n4, n5"}}}
  - {at: 1s, do: {power_off: n1}}
expect: [moved, writable, nothing_lost, rule 411, rule 408]
