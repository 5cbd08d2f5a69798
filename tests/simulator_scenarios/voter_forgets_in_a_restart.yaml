scenario: voter_forgets_in_a_restart
story: >
  The primary is partitioned just as the other nodes' agents are killed and restarted. A voter that
  forgot its lease grant would elect a new primary while the first still holds its lease.
run_for: 30s
events:
  - {at: 0s, do: {kill_agent: others}}
  - {at: 2050ms, do: {cut: {from: primary, to: "others, plane"}}}
expect: [writable, nothing_lost]
