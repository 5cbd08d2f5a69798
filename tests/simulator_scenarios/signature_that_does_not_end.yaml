scenario: signature_that_does_not_end
story: >
  Every node is restored, and two operators approve a's data as authoritative. c and w2 receive the
  approval and lose power before the next epoch has any writes. Much later every host loses power,
  and all but w1 return.
run_for: 200s
events:
  - {at: 0s, do: {power_off: all}}
  - {at: 5s, do: {replace_data: {node: "a, b, c", with: older_backup}}}
  - {at: 6s, do: {power_on: all}}
  - {at: 20s, do: {history: a}}
  - {at: 20s 100ms, do: {power_off: "c, w2"}}
  - {at: 21s, do: {person: {confirms_after: 1s}}}
  - {at: 40s, do: resume}
  - {at: 80s, do: {power_off: all}}
  - {at: 81s, do: {person: {confirms_after: 1000s}}}
  - {at: 90s, do: {power_on: "a, b, c, w2"}}
expect: [writable]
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
