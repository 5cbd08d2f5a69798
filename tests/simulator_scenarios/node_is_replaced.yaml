scenario: node_is_replaced
story: >
  A standby's host is reinstalled. With its new identity it neither votes nor acknowledges commits
  until an operator readmits it and it is cloned. A concurrent membership change is refused. When
  the primary then fails, there is still no data loss.
run_for: 60s
events:
  - {at: 0s, do: {reinstall: node-2}}
  - {at: 8s, do: {readmit_node: node-2}}
  - {at: 8001ms, do: {remove_node: node-4}}
  - {at: 25s, do: {kill_database: primary}}
expect: [moved, writable, nothing_lost, rule 420, rule 414, rule 408]
