scenario: restarted_during_a_short_hang
story: >
  The primary's server hangs for 0.6 s, and its agent restarts meanwhile. The new agent must not
  mistake the failed health check for a failed promotion and kill the server.
run_for: 60s
events:
  - {at: 10s, do: {hang_database: a}}
  - {at: 10s 10ms, do: {restart_agent: {node: a}}}
  - {at: 10s 600ms, do: {resume_database: a}}
expect: [stays, writable, nothing_lost]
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
    - {node_id: w1, hostname: w1, role: witness, region: home}
    - {node_id: w2, hostname: w2, role: witness, region: home}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  reclaim_after_s: 5
