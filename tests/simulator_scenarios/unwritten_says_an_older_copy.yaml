scenario: unwritten_says_an_older_copy
story: >
  b wins and is promoted. Only c learns that b accepted writes, and b has not persisted that fact. b
  and c lose power, and b's volume is restored from an older copy. b then reports that its epoch had
  no writes.
run_for: 60s
events:
  - {at: 0s, do: {power_off: a}}
  - {at: 2s 75ms, do: {fill_disk: b}}
  - {at: 2s 75ms, do: {cut: {from: b, to: "w1, w2", one_way: true}}}
  - {at: 2s 95ms, do: {mend_disk: b}}
  - {at: 2s 110ms, do: {power_off: "b, c"}}
  - {at: 4s, do: heal}
  - {at: 5s, do: {replace_data: {node: b, with: older_backup}}}
  - {at: 6s, do: {power_on: "a, b"}}
expect: [nothing_lost]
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
