scenario: change_cut_short
story: >
  The primary loses power during a voter change, when only some voters have the new set. The next
  claim carries the newest set, the lagging voters adopt it, and a primary is elected.
run_for: 60s
events:
  - {at: 0s, do: {reinstall: witness-1}}
  - {at: 5s, do: {cut: {from: primary, to: "node-3, node-4", one_way: true}}}
  - {at: 5s, do: {readmit_node: witness-1}}
  - {at: 5030ms, do: {power_off: primary}}
  - {at: 8s, do: heal}
  - {at: 8s, do: {power_on: node-1}}
expect: [writable, nothing_lost]
