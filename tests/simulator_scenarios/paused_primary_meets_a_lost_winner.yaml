scenario: paused_primary_meets_a_lost_winner
story: >
  Another node wins while the primary is paused, takes writes, and loses its power. The remaining voter
  would grant the paused primary a higher epoch, but that server lacks those writes and is killed.
run_for: 60s
events:
  - {at: 0s, do: {cut: {from: a, to: "b, c, plane, clients"}}}
  - {at: 5s, do: {power_off: primary}}
  - {at: 9s, do: heal}
  - {at: 20s, do: {power_on: powerless}}
expect: [moved, writable, nothing_lost]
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
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
