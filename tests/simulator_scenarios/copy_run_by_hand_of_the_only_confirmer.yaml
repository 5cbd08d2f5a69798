scenario: copy_run_by_hand_of_the_only_confirmer
story: >
  Only one standby acknowledged the latest commits. When the primary loses power, that standby's
  directory is an older copy that was run manually until it had the most WAL. It has no valid
  position, so the data loss is unknown.
run_for: 60s
events:
  - {at: 0s, do: {cut: {from: primary, to: "node-3, node-4"}}}
  - {at: 5s, do: {replace_data: {node: node-2, with: run_by_hand}}}
  - {at: 5050ms, do: {power_off: primary}}
  - {at: 7s, do: heal}
expect: [read_only, nothing_lost]
