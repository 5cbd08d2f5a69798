scenario: synchronous_set_emptied_by_hand
story: >
  Long after promotion, synchronous_standby_names is emptied on the primary and kept empty. The
  agent compares the desired setting with the actual one. When the host loses power, zero data loss
  is not claimed and an operator must decide.
run_for: 40s
events:
  - {at: 0s, do: {wrong_setting: {node: primary, setting: synchronous_standby_names}}}
  - {at: 6s, do: {degrade: {from: primary, to: others, delay: 300ms}}}
  - {at: 10s, do: {power_off: primary}}
expect: [read_only, nothing_lost, no rule 408]
