scenario: fails_back_by_itself
story: >
  The primary fails and the cluster fails over. Once the former primary has been healthy for long
  enough, the policy fails back automatically.
policy: |
  policy_id: p
  name: P
  strategy: automatic
  stabilise_s: 5
  constraints: {failback: {automatic: true, healthy_for_s: 20, verified_at_least: 90}}
run_for: 90s
events:
  - {at: 0s, do: {kill_database: primary}}
expect: [primary node-1, writable, nothing_lost, rule 316, rule 501]
