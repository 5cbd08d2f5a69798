scenario: manual_policy_waits
story: >
  The primary fails under a manual policy. The first plan expires unconfirmed, and the next is
  dismissed.
policy: |
  policy_id: manual
  name: Manual
  strategy: manual
  approval_timeout_s: 10
run_for: 40s
events:
  - {at: 0s, do: {kill_database: primary}}
  - {at: 25s, do: dismiss}
expect: [read_only, rule 311, rule 502, rule 503, no rule 310]
