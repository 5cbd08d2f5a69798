scenario: split_brain_attempt
story: >
  Several faults combine to invite a split brain. The primary's agent is frozen and cannot stop its
  database, its host is partitioned from the voters but not from its clients, and a second plane
  starts. The guard pauses the database before the lease expires, and only then do the voters elect a
  new primary. The former primary later rejoins as a standby.
needs: [primary, synchronous, majority without primary, data without primary]
run_for: 60s
events:
  - {at: 0s, do: {freeze_agent: primary}}
  - {at: 0s, do: {cut: {from: primary, to: "others, plane"}}}
  - {at: 1s, do: {start_plane: 2}}
  - {at: 20s, do: heal}
  - {at: 20s, do: {thaw_agent: former primary}}
expect: [moved, writable, nothing_lost, rule 408]
