scenario: power_lost_after_a_climb
story: >
  The primary bumps its epoch above a stranded voter's, so its epoch is newer than its timeline.
  Then its host loses power and returns. It must release the epoch as one that had writes, despite
  the timeline.
run_for: 60s
events:
  - {at: 0s, do: {cut: {from: node-2, to: "primary, secondary 2, secondary 3, witnesses"}}}
  - {at: 4s, do: heal}
  - {at: 8s, do: {power_off: primary}}
  - {at: 9s, do: {power_on: node-1}}
expect: [writable, nothing_lost]
