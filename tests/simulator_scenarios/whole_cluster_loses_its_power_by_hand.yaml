scenario: whole_cluster_loses_its_power_by_hand
story: >
  Under a manual policy, every host loses power at once and returns. Nothing happens without an
  operator. The first recovery option on the screen restores service, and no acknowledged commit is
  lost.
policy: |
  policy_id: by-hand
  name: By hand
  strategy: manual
run_for: 90s
events:
  - {at: 0s, do: {power_off: all}}
  - {at: 20s, do: {power_on: all}}
  - {at: 50s, do: way_out}
expect: [writable, nothing_lost, converged, rule 401]
