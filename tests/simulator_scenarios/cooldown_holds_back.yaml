scenario: cooldown_holds_back
story: >
  The new primary fails within the cooldown. The plane blocks the failover and reports why, then
  fails over once an operator acknowledges.
policy: |
  policy_id: cool
  name: Cool
  strategy: automatic
  reclaim_after_s: 60
  constraints: {cooldown_s: 300}
run_for: 40s
events:
  - {at: 0s, do: {kill_database: primary}}
  - {at: 10s, do: {kill_database: primary}}
  - {at: 20s, do: acknowledge}
expect: [writable, nothing_lost, rule 314, rule 504, says cooldown]
