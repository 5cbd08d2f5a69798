scenario: overridden_voters_return
story: >
  Three of five voters are powered off and removed by override. Later they are powered on. They
  learn of the override before any old lease grant expires and remain non-members, so they cannot
  form a majority of their own.
person_confirms_after: 2s
run_for: 120s
events:
  - {at: 0s, do: {power_off: "primary, secondary, witnesses"}}
  - {at: 20s, do: {override: "node-1, node-2, witness-1"}}
  - {at: 25s, do: {switchover: {accept_unknown_loss: true}}}
  - {at: 50s, do: {power_on: "node-1, node-2, witness-1"}}
expect: [moved, writable, rule 421]
