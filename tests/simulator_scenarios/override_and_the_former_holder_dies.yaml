scenario: override_and_the_former_holder_dies
story: >
  The only standby that acknowledged commits and a majority lose power and are removed by override.
  The former primary resumes with its own WAL and fails before e has received any of it. There is no
  automatic failover.
run_for: 100s
person_confirms_after: 2s
events:
  - {at: 0s, do: {hang_database: e}}
  - {at: 5s, do: {power_off: "d, w3, w4, w5"}}
  - {at: 20s, do: {override: "d, w3, w4, w5"}}
  - {at: 50s, do: {person: {confirms_after: 1000s}}}
  - {at: 55s, do: {power_off: a}}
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
