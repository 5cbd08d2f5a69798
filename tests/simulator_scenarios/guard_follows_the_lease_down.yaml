scenario: guard_follows_the_lease_down
story: >
  A voter is removed while two others are briefly unreachable. The lease expires earlier under the
  new set, and the guard must get the earlier deadline before the agent can freeze.
run_for: 40s
events:
  - {at: 0s, do: {cut: {from: "node-4, witness-1", to: "node-1"}}}
  - {at: 900ms, do: {remove_node: node-2}}
  - {at: 1300ms, do: heal}
expect: [writable, nothing_lost]
