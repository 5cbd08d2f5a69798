scenario: another_clusters_data
story: >
  Another cluster's data, with more WAL than any node here, is mounted on a standby. It is neither
  promoted nor modified, and the node votes without a WAL position. Commits that only this standby
  may have acknowledged cannot be verified, so an operator must decide.
run_for: 60s
events:
  - {at: 0s, do: {replace_data: {node: node-2, with: other_cluster}}}
  - {at: 4s, do: {power_off: primary}}
expect: [read_only, nothing_lost, no rule 408]
