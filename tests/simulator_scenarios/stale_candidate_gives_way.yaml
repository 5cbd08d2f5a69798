scenario: stale_candidate_gives_way
story: >
  A plane arms a failover candidate and dies. The network heals and the primary stays. Much later an
  operator requests a switchover to another node. The stale candidate dropped its plan after seeing
  the primary renew for one lease, so the requested node becomes primary.
cluster: |
  cluster_id: ap5
  name: ap5
  environment: SIM
  regions: [a, b]
  nodes:
    - {node_id: node-1, hostname: h1, role: primary, region: a}
    - {node_id: node-2, hostname: h2, role: secondary, region: a}
    - {node_id: node-3, hostname: h3, role: secondary, region: b}
    - {node_id: node-4, hostname: h4, role: secondary, region: b}
    - {node_id: node-5, hostname: h5, role: witness, region: b}
policy: |
  policy_id: p
  name: p
  strategy: automatic
  max_failover_time_s: 60
  region_priority: [a, b]
run_for: 60s
person_confirms_after: 1s
events:
  - {at: 0s, do: {cut: {from: node-1, to: "all, plane 1"}}}
  - {at: 2s, do: {kill_plane: 1}}
  - {at: 2s 100ms, do: heal}
  - {at: 4s, do: {start_plane: 2}}
  - {at: 12s, do: {switchover: {to: node-3}}}
expect: [moved, primary node-3, writable, nothing_lost]
