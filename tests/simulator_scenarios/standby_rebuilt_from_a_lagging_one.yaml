scenario: standby_rebuilt_from_a_lagging_one
story: >
  A standby that acknowledged writes loses its disks and returns as a non-member, so its earlier
  acknowledgements no longer count. Once readmitted it is cloned over a slow link, and counts only
  for commits after its admission. When the primary fails, the data-loss assessment uses what each
  node really has, and nothing is lost.
run_for: 90s
events:
  - {at: 0s, do: {reinstall: node-2}}
  - {at: 200ms, do: {degrade: {from: node-1, to: node-2, delay: 60ms}}}
  - {at: 4s, do: {readmit_node: node-2}}
  - {at: 40s, do: {power_off: node-1}}
expect: [moved, writable, nothing_lost, rule 420]
