scenario: standby_away_when_the_primary_is_lost
story: >
  A standby's host is down for maintenance, and then the primary's host fails. The offline standby
  cannot have acknowledged any commits meanwhile, so the failover needs no operator.
run_for: 120s
events:
  - {at: 0s, do: {power_off: node-3}}
  - {at: 30s, do: {power_off: primary}}
expect: [moved, writable, nothing_lost]
