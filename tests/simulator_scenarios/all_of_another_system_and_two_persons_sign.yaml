scenario: all_of_another_system_and_two_persons_sign
story: >
  Every data directory has a new system identifier (pg_upgrade, or a cluster restored elsewhere), so
  no node has a valid WAL position and none becomes primary. Two operators approve node-1's data as
  authoritative. It resumes as primary with unknown data loss.
run_for: 120s
person_confirms_after: 2s
cluster: |
  cluster_id: upgraded
  name: Upgraded
  regions: [r]
  synchronous_standbys: 1
  nodes:
    - {node_id: node-1, hostname: a, role: primary, region: r}
    - {node_id: node-2, hostname: b, role: secondary, region: r}
    - {node_id: node-3, hostname: c, role: secondary, region: r}
policy: |
  policy_id: upgraded
  name: Upgraded
  strategy: automatic
  reclaim_after_s: 5
events:
  - {at: 0s, do: {power_off: all}}
  - {at: 1s, do: {replace_data: {node: all, with: other_cluster}}}
  - {at: 2s, do: {power_on: all}}
  - {at: 30s, do: {history: node-1}}
expect: [writable, primary node-1, rule 422]
