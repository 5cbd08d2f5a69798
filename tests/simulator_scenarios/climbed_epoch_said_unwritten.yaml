scenario: climbed_epoch_said_unwritten
story: >
  After an epoch bump, writes continue on the previous epoch's timeline. With no plane running, the
  primary's agent restarts and its server dies before the first health check. The agent must not
  report the epoch as having no writes, or no node would resume as primary.
person_confirms_after: 1s
run_for: 140s
events:
  - {at: 0s, do: {start_plane: 2}}
  - {at: 5s, do: {switchover: {to: node-3}}}
  - {at: 40s, do: {kill_plane: 1}}
  - {at: 40s, do: {kill_plane: 2}}
  - {at: 41s, do: {restart_agent: {node: node-3}}}
  - {at: 41s 170ms, do: {kill_database: node-3}}
expect: [writable, nothing_lost]
