scenario: plan_is_void
story: >
  A failover awaits confirmation. Meanwhile the link is restored and the primary renews its lease,
  which invalidates the plan.
cluster: |
  cluster_id: alone
  name: Alone
  regions: [r]
  synchronous_standbys: 1
  lease_ms: 5000
  nodes:
    - {node_id: node-1, hostname: a, role: primary, region: r}
    - {node_id: node-2, hostname: b, role: secondary, region: r}
    - {node_id: node-3, hostname: c, role: secondary, region: r}
policy: |
  policy_id: p
  name: P
  strategy: manual
run_for: 60s
events:
  - {at: 0s, do: {cut: {from: primary, to: "others, plane"}}}
  - {at: 3s, do: heal}
expect: [rule 311, rule 313]
