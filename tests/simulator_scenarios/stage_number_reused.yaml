scenario: stage_number_reused
story: >
  a's disk is full when a change of the synchronous set completes. Its agent restarts from an older
  stage, while the voters keep the newer one.
run_for: 60s
events:
  - {at: 0s, do: {remove_node: d}}
  - {at: 9000us, do: {fill_disk: a}}
  - {at: 10200us, do: {restart_agent: {node: a}}}
  - {at: 10500us, do: {mend_disk: a}}
  - {at: 167900us, do: {add_node: d}}
  - {at: 10s, do: {hang_database: "b, c"}}
  - {at: 15s, do: {power_off: "a, d"}}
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
    - {node_id: d, hostname: d, role: secondary, region: home}
    - {node_id: w1, hostname: w1, role: witness, region: home}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  reclaim_after_s: 5
