scenario: unwell_primary_and_no_better_target
story: >
  The primary is unhealthy and no other node is healthy enough to take over. There is no automatic
  role change, and an operator is asked.
policy: |
  policy_id: p
  name: P
  strategy: automatic
  constraints: {decision: {graceful_below: 0.85, target_at_least: 1.0}, min_disk_free_mb: 900000}
run_for: 40s
events:
  - {at: 0s, do: {slow_disk: {node: primary, flush: 900ms}}}
expect: [stays, writable, rule 315]
