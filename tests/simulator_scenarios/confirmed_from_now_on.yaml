scenario: confirmed_from_now_on
story: >
  Replication is asynchronous and both standbys lag when synchronous_standbys is set to 1 and the
  primary resumes in a new epoch. Its earlier commits exist nowhere else. When its host loses power,
  grants from the two standbys prove nothing and an operator must decide.
run_for: 45s
events:
  - {at: 0s, do: {hang_database: secondaries}}
  - {at: 3s, do: {kill_database: primary}}
  - {at: 3s 100ms, do: {synchronous_standbys: 1}}
  - {at: 20s, do: {power_off: primary}}
  - {at: 21s, do: {resume_database: all}}
expect: [read_only, nothing_lost, no rule 408]
cluster: |
  cluster_id: raised
  name: Raised
  regions: [home]
  synchronous_standbys: 0
  lease_ms: 2000
  nodes:
    - {node_id: n1, hostname: a, role: primary, region: home}
    - {node_id: n2, hostname: b, role: secondary, region: home}
    - {node_id: n3, hostname: c, role: secondary, region: home}
    - {node_id: w1, hostname: d, role: witness, region: home}
    - {node_id: w2, hostname: e, role: witness, region: home}
policy: |
  policy_id: raised
  name: Raised
  strategy: automatic
  reclaim_after_s: 5
