scenario: plane_dead_between_release_and_claim
story: >
  During a switchover, the former primary stops and the plane dies before the candidate has claimed.
  The candidate is already armed, so it sees the release, claims and promotes. The second plane
  finds the switchover complete.
run_for: 60s
person_confirms_after: 1s
events:
  - {at: 0s, do: {switchover: {to: node-2}}}
  - {at: 1s 20ms, do: {kill_plane: 1}}
  - {at: 20s, do: {start_plane: 2}}
expect: [moved, primary node-2, writable, nothing_lost]
