scenario: override_after_a_lost_site
story: >
  Three of five voters are destroyed with their site, so the rest cannot win an epoch. Two operators
  attest that the three are powered off and remove them. The remaining voters elect a primary, with
  an unknown data loss that an operator accepts.
run_for: 90s
person_confirms_after: 2s
events:
  - {at: 0s, do: {power_off: "primary, secondary, witnesses"}}
  - {at: 20s, do: {override: "node-1, node-2, witness-1"}}
  - {at: 30s, do: {switchover: {accept_unknown_loss: true}}}
expect: [moved, writable, rule 421]
