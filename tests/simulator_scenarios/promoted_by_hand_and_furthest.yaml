scenario: promoted_by_hand_and_furthest
story: >
  A standby that is partitioned from the primary is promoted manually and gets the highest timeline.
  It is stopped immediately, and its timeline is ignored when the primary loses power.
cluster: |
  cluster_id: hands
  name: Hands
  regions: [r]
  synchronous_standbys: 2
  lease_ms: 2000
  nodes:
    - {node_id: node-1, hostname: a, role: primary, region: r}
    - {node_id: node-2, hostname: b, role: secondary, region: r, priority: 200}
    - {node_id: node-3, hostname: c, role: secondary, region: r}
    - {node_id: node-4, hostname: d, role: secondary, region: r}
    - {node_id: witness-1, hostname: e, role: witness, region: r}
policy: |
  policy_id: hands
  name: Hands
  strategy: automatic
run_for: 60s
events:
  - {at: 0s, do: {cut: {from: node-2, to: primary}}}
  - {at: 100ms, do: {promote_by_hand: {node: node-2}}}
  - {at: 3s, do: {power_off: node-1}}
expect: [moved, writable, nothing_lost, rule 105]
