scenario: refused_and_rolled_back
story: >
  During a switchover, the former primary stops while the candidate can reach the plane but no other
  voter. No node wins. After the timeout the former primary resumes automatically and the plan is
  rolled back.
person_confirms_after: 1s
run_for: 60s
policy: |
  policy_id: p
  name: P
  strategy: manual
  reclaim_after_s: 8
events:
  - {at: 0s, do: {switchover: {to: node-3}}}
  - {at: 1012ms, do: {cut: {from: node-3, to: "node-1, node-2, node-4, witness-1"}}}
expect: [primary node-1, writable, nothing_lost, rule 412]
