scenario: receiver_that_comes_back_after_the_cut
story: >
  The standbys' servers die and restart during a claim. A node that granted is durably detached from
  its upstream, so it does not resume streaming, and the former primary, partitioned with its
  clients, gets no acknowledgement from it.
run_for: 60s
events:
  - {at: 0s, do: {cut: {from: node-1, to: "node-2, node-3, node-4, witness-1, plane"}}}
  - {at: 2s 300ms, do: {kill_database: "node-2, node-3"}}
  - {at: 2s 600ms, do: {kill_database: "node-2, node-3"}}
  - {at: 3s, do: heal}
expect: [writable, nothing_lost, rule 302]
