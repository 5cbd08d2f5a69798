scenario: suspended_with_its_clock
story: >
  The primary's virtual machine is suspended and its clock stops. On resume it considers its lease
  valid, but no standby acknowledges its commits.
run_for: 60s
events:
  - {at: 0s, do: {pause_host: {node: primary, clock: stops}}}
  - {at: 20s, do: {resume_host: node-1}}
expect: [moved, writable, nothing_lost]
