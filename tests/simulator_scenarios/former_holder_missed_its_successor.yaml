scenario: former_holder_missed_its_successor
story: >
  The primary is partitioned, and a new primary takes over and accepts writes. Then the partition
  changes, and the former primary reaches only a node that briefly followed the new one. It must not
  resume on grants from voters that cannot prove that nothing was acknowledged since.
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
  - {at: 0s, do: {cut: {from: primary, to: "others, plane, clients"}}}
  - {at: 3500ms, do: {kill_plane: 1}}
  - {at: 3500ms, do: {power_off: node-3}}
  - {at: 3600ms, do: heal}
  - {at: 3600ms, do: {cut: {from: node-2, to: "all, clients"}}}
expect: [nothing_lost]
