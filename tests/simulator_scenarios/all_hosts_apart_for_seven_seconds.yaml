scenario: all_hosts_apart_for_seven_seconds
story: >
  No host reaches another for 7 s, and only the plane reaches them all. The server is paused, and
  continues in the same epoch, although a candidate is waiting when the network heals.
run_for: 60s
events:
  - {at: 0s, do: {cut: {from: a, to: "b, c"}}}
  - {at: 0s, do: {cut: {from: b, to: c}}}
  - {at: 7s, do: heal}
expect: [stays, writable, nothing_lost, converged, says the server is paused]
cluster: |
  cluster_id: shop
  name: Shop
  regions: [home]
  synchronous_standbys: 1
  lease_ms: 5000
  nodes:
    - {node_id: a, hostname: a, role: primary, region: home}
    - {node_id: b, hostname: b, role: secondary, region: home}
    - {node_id: c, hostname: c, role: secondary, region: home}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
