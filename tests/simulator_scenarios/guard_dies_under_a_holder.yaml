scenario: guard_dies_under_a_holder
story: >
  The primary's guard is killed. The agent immediately starts another and sends it the latest
  deadline. When the agent then freezes, the new guard kills the server in time.
run_for: 40s
events:
  - {at: 0s, do: {guard_dies: {node: primary}}}
  - {at: 2s, do: {freeze_agent: primary}}
expect: [moved, writable, nothing_lost]
