scenario: unwell_primary_hands_over
story: >
  The primary's disk still works, but flushes take far longer than the limit. After the grace period
  the cluster switches over while it still can, and nothing is lost.
policy: |
  policy_id: p
  name: P
  strategy: automatic
  constraints: {decision: {graceful_below: 0.85, target_at_least: 0.9}}
run_for: 60s
events:
  - {at: 0s, do: {slow_disk: {node: primary, flush: 900ms}}}
expect: [moved, writable, nothing_lost, rule 303]
