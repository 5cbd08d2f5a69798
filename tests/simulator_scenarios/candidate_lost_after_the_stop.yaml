scenario: candidate_lost_after_the_stop
story: >
  During a switchover, the candidate's host loses power after the former primary has stopped. The
  run ends as soon as that is known and the next plan is offered, without waiting for the step to
  time out.
person_confirms_after: 1s
run_for: 60s
policy: |
  policy_id: p
  name: P
  strategy: manual
  reclaim_after_s: 30
events:
  - {at: 0s, do: {switchover: {to: node-3}}}
  - {at: 1012ms, do: {power_off: node-3}}
expect: [primary node-2, writable, nothing_lost, rule 410, rule 408]
