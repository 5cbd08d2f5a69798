scenario: held_by_a_person
story: >
  An operator pauses automatic role changes for ten minutes of network maintenance. The primary's
  host loses power. Failover is blocked, and the status shows by whom and why. The cluster fails
  over as soon as the hold is released.
needs: [primary, secondary, majority without primary]
run_for: 90s
events:
  - {at: 0s, do: {hold: 10m}}
  - {at: 2s, do: {power_off: primary}}
  - {at: 40s, do: end_hold}
  - {at: 60s, do: {power_on: former primary}}
expect: [moved, writable, nothing_lost, rule 408, rule 508, rule 509, "says : simulated; until"]
