scenario: agent_restarts_under_its_database
story: >
  The primary's agent restarts while the server runs. The guard is alive and the voters honour the
  lease, so the primary is unaffected.
run_for: 20s
events:
  - {at: 0s, do: {restart_agent: {node: primary}}}
expect: [stays, writable, nothing_lost]
