scenario: grant_of_a_win_unheard
story: >
  node-2 is elected with the vote of witness-1, whose disk is slow and which loses power before it
  records the win. node-2 and node-3 acknowledge writes and then lose power too. The former primary
  returns with both witnesses, a majority that knows only of a claim. It must not resume, because it
  cannot know what was written since.
cluster: |
  cluster_id: shop
  name: Shop
  environment: SIMULATED
  regions: [eu-central-1]
  lease_ms: 6000
  nodes:
    - {node_id: node-1, hostname: h1, role: primary, region: eu-central-1}
    - {node_id: node-2, hostname: h2, role: secondary, region: eu-central-1}
    - {node_id: node-3, hostname: h3, role: secondary, region: eu-central-1}
    - {node_id: witness-1, hostname: h4, role: witness, region: eu-central-1}
    - {node_id: witness-2, hostname: h5, role: witness, region: eu-central-1}
policy: |
  policy_id: shop
  name: Shop
  strategy: automatic
  max_failover_time_s: 60
  reclaim_after_s: 5
run_for: 150s
events:
  - {at: 0s, do: {slow_disk: {node: witness-1, flush: 1200ms}}}
  - {at: 0s, do: {power_off: "node-1, witness-2"}}
  - {at: 6s 800ms, do: {power_off: witness-1}}
  - {at: 10s, do: {power_off: "node-2, node-3"}}
  - {at: 12s, do: {mend_disk: witness-1}}
  - {at: 12s, do: {power_on: "node-1, witness-1, witness-2"}}
  - {at: 90s, do: {power_on: "node-2, node-3"}}
expect: [writable, nothing_lost]
