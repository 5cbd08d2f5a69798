scenario: candidate_gives_up
story: >
  The primary is lost and one synchronous standby is partitioned, so acknowledged commits may exist
  only on those two. The candidate finds that out when it claims and releases its epoch. No node is
  promoted.
run_for: 40s
events:
  - {at: 0s, do: {cut: {from: "secondary 2", to: "secondary, secondary 3, witnesses"}}}
  - {at: 500ms, do: {power_off: primary}}
expect: [read_only, rule 410]
