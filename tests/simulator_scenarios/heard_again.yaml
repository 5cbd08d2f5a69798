scenario: heard_again
story: >
  The primary's agent freezes for about a second. It is suspected, but responds again before it is
  declared failed.
run_for: 20s
events:
  - {at: 0s, do: {freeze_agent: primary}}
  - {at: 800ms, do: {thaw_agent: node-1}}
expect: [stays, writable, nothing_lost, rule 201, rule 202]
