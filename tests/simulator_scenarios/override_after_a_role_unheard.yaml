scenario: override_after_a_role_unheard
story: >
  Two nodes are partitioned while the other three elect a, which acknowledges writes. Then those
  three are destroyed and two operators remove them by override. The remaining nodes do not know of
  a's epoch. Because the loss was accepted, the former primary resumes in an unused epoch and
  reports unknown data loss.
run_for: 90s
person_confirms_after: 2s
cluster: |
  cluster_id: shop
  name: Shop
  environment: SIMULATED
  regions: [ra, rb]
  nodes:
    - {node_id: d, hostname: h4, role: primary, region: rb}
    - {node_id: e, hostname: h5, role: secondary, region: rb}
    - {node_id: a, hostname: h1, role: secondary, region: ra}
    - {node_id: b, hostname: h2, role: secondary, region: ra}
    - {node_id: c, hostname: h3, role: secondary, region: ra}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  max_failover_time_s: 30
events:
  - {at: 0s, do: {cut: {from: "d, e", to: "a, b, c, plane, clients"}}}
  - {at: 6s, do: {switchover: {to: a, accept_unknown_loss: true}}}
  - {at: 25s, do: {power_off: "a, b, c"}}
  - {at: 30s, do: heal}
  - {at: 36s, do: {override: "a, b, c"}}
expect: [writable, rule 421, says unknown data loss accepted]
