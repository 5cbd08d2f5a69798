scenario: observer_is_suspected
story: >
  Half of the fleet becomes unreachable at once. That points to a problem with the plane rather than
  the nodes, so the plane does not act automatically.
policy: |
  policy_id: p
  name: P
  strategy: automatic
  reclaim_after_s: 60
run_for: 30s
events:
  - {at: 0s, do: {fleet_suspects: 30 of 60 nodes in 12 clusters fell silent at once}}
  - {at: 1s, do: {kill_database: primary}}
  - {at: 15s, do: {fleet_suspects: ""}}
expect: [moved, writable, rule 104, rule 314]
