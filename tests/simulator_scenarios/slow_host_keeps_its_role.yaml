scenario: slow_host_keeps_its_role
story: >
  The primary's agent gets no CPU for 4 s, which is longer than the short lease. Its kernel still
  answers, so the voters wait, and the paused server continues.
run_for: 40s
events:
  - {at: 8s, do: {freeze_agent: a}}
  - {at: 12s, do: {thaw_agent: a}}
expect: [stays, writable, nothing_lost, converged]
cluster: |
  cluster_id: shop
  name: Shop
  regions: [home]
  nodes:
    - {node_id: a, hostname: a, role: primary, region: home}
    - {node_id: b, hostname: b, role: secondary, region: home}
    - {node_id: c, hostname: c, role: secondary, region: home}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
