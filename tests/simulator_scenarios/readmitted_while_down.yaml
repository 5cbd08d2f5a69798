scenario: readmitted_while_down
story: >
  The bootstrap node returns with empty disks and is readmitted before its agent is up. It learns
  from its peers that it is a voter again.
run_for: 60s
events:
  - {at: 0s, do: {kill_database: node-1}}
  - {at: 20s, do: {reinstall: node-1}}
  - {at: 20s 500ms, do: {readmit_node: node-1}}
expect: [moved, writable, nothing_lost, converged, rule 420]
