scenario: confirmer_came_back_as_another
story: >
  Only one of two standbys acknowledges commits. Its host is restored from an older copy and
  readmitted, and has not caught up when the primary's server dies. The primary resumes in a new
  epoch and fails again. Its standbys lack acknowledged commits.
run_for: 120s
events:
  - {at: 0s, do: {power_off: c}}
  - {at: 10s, do: {replace_data: {node: b, with: older_host}}}
  - {at: 19s, do: {hang_database: b}}
  - {at: 20s, do: {readmit_node: b}}
  - {at: 21s, do: {kill_database: a}}
  - {at: 35s, do: {power_off: a}}
  - {at: 36s, do: {power_on: c}}
  - {at: 37s, do: {resume_database: b}}
expect: [read_only]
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
