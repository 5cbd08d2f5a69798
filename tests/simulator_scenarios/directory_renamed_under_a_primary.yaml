scenario: directory_renamed_under_a_primary
story: >
  The running primary's data directory is renamed, so its processes cannot be found by path. The
  server is not stopped for that, nor reported as stopped. When it dies, its data directory is
  missing and the cluster fails over.
run_for: 40s
events:
  - {at: 0s, do: {move_data: {node: primary}}}
  - {at: 5s, do: {kill_database: node-1}}
expect: [moved, writable, nothing_lost]
