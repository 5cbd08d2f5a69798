scenario: two_candidates_over_slow_links
story: >
  Two planes arm two candidates, with 60 ms of delay on every link. One wins. The other must not
  mistake the release of its own claim for the primary's and keep claiming new epochs.
person_confirms_after: 1s
run_for: 90s
events:
  - {at: 0s, do: {start_plane: 2}}
  - {at: 0s, do: {degrade: {from: all, to: all, delay: 60ms}}}
  - {at: 5s, do: {switchover: {to: node-3}}}
expect: [writable, nothing_lost, epochs 8]
