scenario: plan_meets_a_moved_world
story: >
  An operator requests a switchover. Before it is confirmed, the primary fails and the cluster fails
  over automatically, which invalidates the plan.
person_confirms_after: 20s
run_for: 60s
events:
  - {at: 0s, do: {switchover: {to: node-3}}}
  - {at: 2s, do: {kill_database: primary}}
expect: [moved, writable, nothing_lost, rule 320]
