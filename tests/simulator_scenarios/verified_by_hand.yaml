scenario: verified_by_hand
story: >
  An operator verifies the cluster with a test write that is read back. Then the plane restarts.
run_for: 20s
events:
  - {at: 0s, do: verify}
  - {at: 5s, do: {kill_plane: 1}}
  - {at: 7s, do: {start_plane: 1}}
expect: [stays, writable, rule 404, rule 901]
