scenario: same_timeline_twice
story: >
  A candidate wins and fails during promotion. Another wins the next epoch from the same parent
  timeline. Each takes its epoch as the timeline number, so the timelines differ and the first node
  is rewound when it returns.
run_for: 90s
events:
  - {at: 0s, do: {kill_database: primary}}
  - {at: 0s, do: {freeze_agent: node-1}}
  - {at: 2s 960ms, do: {power_off: node-2}}
  - {at: 20s, do: {thaw_agent: node-1}}
  - {at: 30s, do: {power_on: node-2}}
expect: [moved, writable, nothing_lost, rule 408]
