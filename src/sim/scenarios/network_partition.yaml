scenario: network_partition
story: >
  The primary is partitioned from all other nodes. It pauses its database before its lease expires,
  and the others elect a new primary once their lease grants have ended. When the network returns,
  the former primary rejoins as a standby.
needs: [primary, synchronous, majority without primary, data without primary]
run_for: 60s
events:
  - {at: 0s, do: {cut: {from: primary, to: "others, plane, clients"}}}
  - {at: 25s, do: heal}
expect: [moved, writable, nothing_lost, rule 302, rule 408]
