scenario: doubt_number_reused
story: >
  While the agent's disk is full, an unsafe setting is made and corrected, and the voters learn of
  both. The agent restarts with the older warning number from its disk. When the setting is unsafe
  again, the voters must not discard the new durability warning as outdated.
run_for: 60s
events:
  - {at: 0s, do: {fill_disk: a}}
  - {at: 100ms, do: {wrong_setting: {node: a, setting: synchronous_commit}}}
  - {at: 500ms, do: {mend_setting: {node: a, setting: synchronous_commit}}}
  - {at: 1s 200ms, do: {restart_agent: {node: a}}}
  - {at: 1s 210ms, do: {mend_disk: a}}
  - {at: 10s, do: {wrong_setting: {node: a, setting: synchronous_commit}}}
  - {at: 12s, do: {hang_database: "b, c"}}
  - {at: 15s, do: {power_off: a}}
  - {at: 16s, do: {resume_database: "b, c"}}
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
