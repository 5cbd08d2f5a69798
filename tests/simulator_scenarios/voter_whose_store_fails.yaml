scenario: voter_whose_store_fails
story: >
  A voter's disk fails writes during a claim. The voter never replies with state that it could not
  persist, and its process exits. After a restart it still honours its earlier replies.
run_for: 60s
events:
  - {at: 0s, do: {io_error_disk: {node: witness-1}}}
  - {at: 100ms, do: {kill_database: primary}}
  - {at: 8s, do: {kill_agent: witness-1}}
  - {at: 14s, do: {kill_agent: witness-1}}
  - {at: 20s, do: {mend_disk: witness-1}}
expect: [moved, writable, nothing_lost, converged]
