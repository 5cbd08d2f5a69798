scenario: only_the_former_holder_is_back
story: >
  Under a manual policy the whole cluster loses power. The former primary and the witness return,
  with a standby that has another cluster's data. No other node can be promoted, and the former
  primary has every acknowledged commit. An operator confirms the plan to resume it, and commits
  continue when the next standby returns.
policy: |
  policy_id: by-hand
  name: By hand
  strategy: manual
run_for: 90s
events:
  - {at: 0s, do: {power_off: all}}
  - {at: 20s, do: {power_on: "node-1, node-2, witness-1"}}
  - {at: 21s, do: {replace_data: {node: node-2, with: other_cluster}}}
  - {at: 50s, do: way_out}
  - {at: 55s, do: {power_on: "node-3, node-4"}}
expect: [primary node-1, nothing_lost, rule 311, rule 401, rule 408, says node-1 resumes as primary]
