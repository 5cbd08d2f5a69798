id: verification-failed
title: Verification failed
description: The primary changed, but the checks after the change did not all pass.
when: "last_move.outcome == 'unproved' && last_move.age_ms < 3600000"
contacts: [database on-call]
escalation: Page the database lead if the test write keeps failing or reads back a wrong value.
steps:
  - id: errors
    title: Read the failed checks
    task: |
      The ${last_move.kind} to ${last_move.to} was not verified. Open its run (key 4) for the reasons.
      A failed write means missing synchronous standbys or bad storage. Unknown data loss always fails.
      Do not fail over again yet: the new primary may already have accepted commits.
  - id: state
    title: Check the cluster's state
    check: {that: cluster.writable, timeout: 2m}
    help: "The cluster reports: ${cluster.why}."
    on_failure: decide
  - id: policy
    title: Check the policy
    task: |
      Compare the run's time with max_failover_time_s, and its data loss with max_loss_bytes.
      If the cooldown is the only failing constraint, `quorate reset-limits` resets it.
  - id: stabilise
    title: Let the cluster stabilise
    check: {that: cluster.writable && quorum.reached, for: 30s, timeout: 10m}
    on_failure: decide
  - id: verify
    title: Verify again
    action: {order: verify}
    next: end
    on_failure: decide
  - id: decide
    title: Choose how to go on
    ask:
      question: The cluster is still not verified. The failed step above says why.
      options:
        - {id: check, label: "I fixed the cause: check again", goto: state}
        - {id: switch-over, label: "The new primary is at fault: switch over", goto: switchover}
        - {id: accept, label: "The cause is known and accepted", goto: end}
  - id: switchover
    title: Switch over to another standby
    move: {kind: switchover}
