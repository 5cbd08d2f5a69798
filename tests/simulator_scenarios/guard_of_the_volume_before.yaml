scenario: guard_of_the_volume_before
story: >
  A node's data moves to another volume and its agent restarts. The guard still watches the old
  volume, so it is replaced, and the new one finds the server when the agent freezes.
person_confirms_after: 500ms
run_for: 60s
events:
  - {at: 0s, do: {move_volume: {node: node-1}}}
  - {at: 15s, do: {switchover: {to: node-1}}}
  - {at: 25s, do: {freeze_agent: node-1}}
expect: [moved, writable, nothing_lost]
