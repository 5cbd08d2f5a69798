scenario: restarted_before_it_takes_back
story: >
  The new primary's server dies before promotion and its epoch is released without writes. No plane
  is running. The former primary's agent restarts while it is waiting to resume, and must still
  resume afterwards.
run_for: 180s
events:
  - {at: 0s, do: {power_off: n1}}
  - {at: 2s 71ms, do: {kill_database: n2}}
  - {at: 2s 91ms, do: {kill_plane: 1}}
  - {at: 8s, do: {power_on: n1}}
  - {at: 10s 500ms, do: {restart_agent: {node: n1}}}
  - {at: 60s, do: {restart_agent: {node: all}}}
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
    - {node_id: w1, hostname: d, role: witness, region: home}
    - {node_id: w2, hostname: e, role: witness, region: home}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  reclaim_after_s: 5
