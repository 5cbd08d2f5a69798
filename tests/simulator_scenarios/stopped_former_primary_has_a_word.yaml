scenario: stopped_former_primary_has_a_word
story: >
  The primary is partitioned and stops. A new primary takes over and loses power permanently,
  while the former one is still in its synchronous set.
  The former primary never learned of it, so it starts without an upstream and reports the end of
  its WAL. That proves that no acknowledged commit is missing, and a primary is elected.
cluster: |
  cluster_id: three
  name: Three
  regions: [r]
  lease_ms: 2000
  nodes:
    - {node_id: node-1, hostname: h, role: primary, region: r}
    - {node_id: node-2, hostname: h, role: secondary, region: r, priority: 200}
    - {node_id: node-3, hostname: h, role: secondary, region: r}
policy: |
  policy_id: p
  name: P
  strategy: automatic
  reclaim_after_s: 6
run_for: 60s
events:
  - {at: 0s, do: {cut: {from: node-1, to: "others, plane, clients"}}}
  - {at: 2900ms, do: {power_off: node-2}}
  - {at: 2900ms, do: heal}
expect: [moved, writable, nothing_lost]
