scenario: override_and_its_winner_dies
story: >
  The primary and a majority lose power and are removed by override. Only d has the acknowledged
  commits. It is promoted and fails before e has received any of them. The earlier acceptance of
  data loss does not make e a synchronous standby, so the loss is unknown and there is no automatic
  failover.
run_for: 100s
person_confirms_after: 2s
events:
  - {at: 0s, do: {hang_database: e}}
  - {at: 5s, do: {power_off: "a, w3, w4, w5"}}
  - {at: 20s, do: {override: "a, w3, w4, w5"}}
  - {at: 30s, do: {switchover: {to: d, accept_unknown_loss: true}}}
  - {at: 50s, do: {person: {confirms_after: 1000s}}}
  - {at: 55s, do: {power_off: d}}
  - {at: 56s, do: {resume_database: e}}
expect: [read_only]
cluster: |
  cluster_id: shop
  name: Shop
  regions: [home]
  synchronous_standbys: 1
  lease_ms: 2000
  nodes:
    - {node_id: a, hostname: a, role: primary, region: home}
    - {node_id: d, hostname: b, role: secondary, region: home}
    - {node_id: e, hostname: c, role: secondary, region: home}
    - {node_id: w1, hostname: w1, role: witness, region: home}
    - {node_id: w2, hostname: w2, role: witness, region: home}
    - {node_id: w3, hostname: w3, role: witness, region: home}
    - {node_id: w4, hostname: w4, role: witness, region: home}
    - {node_id: w5, hostname: w5, role: witness, region: home}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  reclaim_after_s: 5
