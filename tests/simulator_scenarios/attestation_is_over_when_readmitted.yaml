scenario: attestation_is_over_when_readmitted
story: >
  Three voters are removed by override, return, and are readmitted, the last while c is partitioned.
  a becomes primary again and then its host pauses. c must not treat the old attestation as evidence
  that a is powered off.
run_for: 200s
person_confirms_after: 2s
cluster: |
  cluster_id: shop
  name: Shop
  environment: SIMULATED
  regions: [ra, rb]
  synchronous_standbys: 0
  nodes:
    - {node_id: a, hostname: h1, role: primary, region: ra}
    - {node_id: b, hostname: h2, role: secondary, region: ra}
    - {node_id: c, hostname: h3, role: secondary, region: rb}
    - {node_id: w1, hostname: h4, role: witness, region: rb}
    - {node_id: w2, hostname: h5, role: witness, region: ra}
policy: |
  policy_id: shop
  name: Shop
  strategy: manual
  max_failover_time_s: 30
events:
  - {at: 0s, do: {power_off: "a, w1, w2"}}
  - {at: 12s, do: {override: "a, w1, w2"}}
  - {at: 20s, do: {switchover: {to: b, accept_unknown_loss: true}}}
  - {at: 40s, do: {power_on: "a, w1, w2"}}
  - {at: 50s, do: {readmit_node: w1}}
  - {at: 55s, do: {readmit_node: w2}}
  - {at: 58s, do: {cut: {from: b, to: c}}}
  - {at: 60s, do: {readmit_node: a}}
  - {at: 80s, do: heal}
  - {at: 90s, do: {switchover: {to: a}}}
  - {at: 120s, do: {pause_host: a}}
  - {at: 130s, do: {switchover: {to: c, accept_unknown_loss: true}}}
  - {at: 170s, do: {resume_host: a}}
expect: [writable, rule 421, rule 408]
