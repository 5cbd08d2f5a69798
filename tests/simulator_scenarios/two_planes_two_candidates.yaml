scenario: two_planes_two_candidates
story: >
  Two planes are running. An operator requests a switchover through the first. The second sees only
  that the primary stepped down, and arms another candidate. One wins, which ends the other plane's
  run, and there are never two writable primaries.
person_confirms_after: 1s
run_for: 60s
events:
  - {at: 0s, do: {start_plane: 2}}
  - {at: 5s, do: {switchover: {to: node-3}}}
expect: [moved, writable, nothing_lost, rule 413, epochs 8]
