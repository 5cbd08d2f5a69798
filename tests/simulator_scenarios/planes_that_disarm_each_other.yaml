scenario: planes_that_disarm_each_other
story: >
  Two planes, each partitioned from a different node, arm different candidates. A plane must disarm
  only its own candidates, or the two would cancel each other's plans indefinitely and leave the
  cluster without a primary.
run_for: 60s
events:
  - {at: 0s, do: {start_plane: 2}}
  - {at: 5s, do: {cut: {from: plane, to: node-2}}}
  - {at: 5s, do: {cut: {from: plane 2, to: node-3}}}
  - {at: 8s, do: {power_off: node-1}}
  - {at: 30s, do: heal}
expect: [moved, writable, nothing_lost]
