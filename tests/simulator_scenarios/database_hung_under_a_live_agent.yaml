scenario: database_hung_under_a_live_agent
story: >
  The primary's server hangs while its agent keeps running. The agent renews only while writes reach
  the disk, so the lease expires, the server is killed, and the cluster fails over.
run_for: 40s
events:
  - {at: 0s, do: {hang_database: primary}}
expect: [moved, writable, nothing_lost, rule 408]
