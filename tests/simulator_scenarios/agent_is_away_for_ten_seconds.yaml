scenario: agent_is_away_for_ten_seconds
story: >
  The primary's agent does not run for 10 s, and neither does the plane. The guard pauses the server,
  and the next agent regains the lease for it.
run_for: 60s
events:
  - {at: 0s, do: {kill_plane: 1}}
  - {at: 0s, do: {freeze_agent: a}}
  - {at: 8s, do: {kill_agent: a}}
expect: [stays, writable, nothing_lost]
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
