scenario: winner_is_cut_off_after_its_claim
story: >
  The standby has synchronous_commit off. It wins, but none of its renewals arrives, and its host is
  lost after it has acknowledged commits. The claim carried the warning, so no zero loss is claimed.
run_for: 40s
events:
  - {at: 0s, do: {wrong_setting: {node: b, setting: synchronous_commit}}}
  - {at: 4s, do: {degrade: {from: b, to: "a, w", delay: 500ms}}}
  - {at: 6s, do: {kill_database: a}}
  - {at: 6s 400ms, do: {cut: {from: b, to: "a, w, plane 1", one_way: true}}}
  - {at: 9s, do: {power_off: b}}
expect: [read_only, nothing_lost]
cluster: |
  cluster_id: shop
  name: Shop
  regions: [home]
  lease_ms: 4000
  nodes:
    - {node_id: a, hostname: a, role: primary, region: home}
    - {node_id: b, hostname: b, role: secondary, region: home}
    - {node_id: w, hostname: w, role: witness, region: home}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
