scenario: commits_that_do_not_wait
story: >
  synchronous_commit is turned off on the primary, so commits are acknowledged before any standby
  has them. The agent raises a durability warning and the voters persist it. When the host loses
  power, zero data loss is not claimed and an operator must decide.
run_for: 40s
events:
  - {at: 0s, do: {wrong_setting: {node: primary, setting: synchronous_commit}}}
  - {at: 6s, do: {degrade: {from: primary, to: others, delay: 300ms}}}
  - {at: 10s, do: {power_off: primary}}
expect: [read_only, nothing_lost, no rule 408]
