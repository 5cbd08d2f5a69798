scenario: given_back_and_forgotten
story: >
  n2 wins epoch 8 and releases it without writes, which every node learns. Later it claims epoch 9
  unsuccessfully while w2 is offline. n2 and n3 are lost permanently. n1, the last node to accept
  writes, returns with n4 and both witnesses.
run_for: 180s
events:
  - {at: 0s, do: {power_off: n1}}
  - {at: 2s 55ms, do: {kill_database: n2}}
  - {at: 2s 75ms, do: {kill_plane: 1}}
  - {at: 12s, do: {start_plane: 1}}
  - {at: 12s 100ms, do: {switchover: {to: n2}}}
  - {at: 12s 110ms, do: {person: {confirms_after: 1s}}}
  - {at: 13s 101ms, do: {power_off: "n3, n4"}}
  - {at: 13s 500ms, do: {person: {confirms_after: 1000s}}}
  - {at: 17s, do: {power_off: n2}}
  - {at: 20s, do: heal}
  - {at: 20s, do: {power_on: "n1, n4"}}
expect: [writable, nothing_lost]
cluster: |
  cluster_id: shop
  name: Shop
  regions: [home]
  synchronous_standbys: 1
  lease_ms: 2000
  nodes:
    - {node_id: n1, hostname: a, role: primary, region: home}
    - {node_id: n2, hostname: b, role: secondary, region: home}
    - {node_id: n3, hostname: c, role: secondary, region: home}
    - {node_id: n4, hostname: f, role: secondary, region: home}
    - {node_id: w1, hostname: d, role: witness, region: home}
    - {node_id: w2, hostname: e, role: witness, region: home}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  reclaim_after_s: 5
  # So the restarted plane waits for n1, and the operator is first.
  detection: {mode: phi, acceptable_pause_ms: 301}
