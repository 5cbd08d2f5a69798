scenario: waited_and_seen_after_a_restart
story: >
  Both standbys hang and commits are waiting when the primary's server dies. It resumes as primary,
  crash recovery makes those commits visible, and retrying clients see them. When its host loses
  power, grants from the two standbys prove nothing about them, and an operator must decide.
run_for: 45s
events:
  - {at: 1s, do: {hang_database: secondaries}}
  - {at: 3s, do: {kill_database: primary}}
  - {at: 20s, do: {power_off: primary}}
  - {at: 21s, do: {resume_database: all}}
expect: [read_only, nothing_lost, no rule 408]
cluster: |
  cluster_id: waited
  name: Waited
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
  policy_id: waited
  name: Waited
  strategy: automatic
  reclaim_after_s: 5
