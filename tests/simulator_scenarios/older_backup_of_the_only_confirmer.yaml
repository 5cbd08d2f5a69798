scenario: older_backup_of_the_only_confirmer
story: >
  Only one standby acknowledged the latest commits, and its directory is replaced by an older copy
  just as the primary loses power. The copy has no valid position, so the data loss is unknown and
  there is no automatic failover.
run_for: 60s
events:
  - {at: 0s, do: {cut: {from: primary, to: "node-3, node-4"}}}
  - {at: 5s, do: {replace_data: {node: node-2, with: older_backup}}}
  - {at: 5050ms, do: {power_off: primary}}
  - {at: 7s, do: heal}
expect: [read_only, nothing_lost]
