scenario: late_grant_of_an_earlier_claim
story: >
  Two planes arm two candidates over slow links. A late grant for an abandoned claim reports an
  older state of its voter's store. That voter must not be mistaken for one restored from a copy,
  because the primary needs its vote when a host is lost later.
person_confirms_after: 1s
run_for: 160s
events:
  - {at: 0s, do: {start_plane: 2}}
  - {at: 0s, do: {degrade: {from: all, to: all, delay: 60ms}}}
  - {at: 5s, do: {switchover: {to: node-3}}}
  - {at: 40s, do: {kill_plane: 2}}
  - {at: 40s, do: {degrade: {from: all, to: all, delay: 1ms}}}
  - {at: 100s, do: {switchover: {to: node-3}}}
  - {at: 120s, do: {power_off: node-2}}
expect: [writable, nothing_lost, epochs 8]
