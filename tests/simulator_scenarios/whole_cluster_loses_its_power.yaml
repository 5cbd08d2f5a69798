scenario: whole_cluster_loses_its_power
story: >
  Under an automatic policy, every host loses power at once and returns. No operator is needed, and
  no acknowledged commit is lost.
run_for: 120s
events:
  - {at: 0s, do: {power_off: all}}
  - {at: 20s, do: {power_on: all}}
expect: [writable, nothing_lost, converged]
