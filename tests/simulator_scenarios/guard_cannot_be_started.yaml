scenario: guard_cannot_be_started
story: >
  The primary's guard dies and cannot be restarted. Without a guard, a frozen agent would leave its
  server writable indefinitely, so the primary lets its lease expire and the cluster fails over to a
  node that has one.
run_for: 40s
events:
  - {at: 0s, do: {guard_unstartable: {node: primary}}}
expect: [moved, writable, nothing_lost]
