id: no-target-found
title: No failover target
description: The primary has failed, and no standby may be promoted. Find the check that blocks it.
when: "!cluster.writable && !cluster.refuses_writes && quorum.reached && !failover.possible"
contacts: [database on-call, database lead]
escalation: Page the database lead before you relax a constraint or accept data loss.
resolved: {when: cluster.writable, goto: verify}
steps:
  - id: standbys
    title: Check the standbys
    task: |
      Run `quorate why`. It lists every standby with its failing check and what would change it.
      Start stopped standbys' agents, and undrain drained ones. Do not promote one manually.
  - id: priorities
    title: Check priorities and promotion rules
    task: In policy.yaml, look for a promotion rule or residency limit that excludes a healthy standby.
  - id: capacity
    title: Check capacity
    task: Check each standby's free disk space, and its capacity in cluster.yaml.
  - id: decide
    title: Choose how to go on
    ask:
      question: What does `quorate why` show now?
      options:
        - {id: fail-over, label: "A standby is eligible, or only automation is blocked", goto: failover}
        - {id: relax, label: "A constraint of the policy excludes every standby", goto: relax}
        - {id: accept-loss, label: "Data loss is unknown, and waiting costs more", goto: accept-loss}
        - {id: repair, label: "Keep repairing", goto: standbys}
    help: Bringing the old primary back loses nothing. Every other option has a cost.
    remind: 5m
  - id: relax
    title: Relax the constraint
    task: |
      Edit policy.yaml, and apply the change with `quorate config apply`.
      A higher lag or loss limit can lose commits. Less capacity can overload the new primary.
      Do not relax data residency without compliance. Restore the policy afterwards.
  - id: failover
    title: Fail over
    move: {kind: failover}
    next: verify
    on_failure: refused
  - id: accept-loss
    title: Fail over with unknown data loss
    move: {kind: failover, accept_unknown_loss: true}
    help: Keep the old primary's disk. Its diverged WAL is the only copy of the lost commits.
    next: verify
    on_failure: refused
  - id: refused
    title: Read the refusal
    ask:
      question: No failover took place. The failed step above says why.
      options:
        - {id: reconsider, label: Choose again, goto: decide}
  - id: verify
    title: Verify with a test write
    action: {order: verify}
    next: end
    on_failure: unverified
  - id: unverified
    title: Read what failed
    task: Accepted data loss always fails this check. For any other cause, follow verification-failed.
