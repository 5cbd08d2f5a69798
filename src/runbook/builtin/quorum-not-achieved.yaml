id: quorum-not-achieved
title: No quorum
description: Too few voters are reachable, so no node may be primary until more come back.
when: "has(cluster.writable) && !quorum.reached"
contacts: [database on-call, network on-call]
escalation: Page the database lead after 10 minutes, and before any override.
resolved: {when: quorum.reached, goto: writable}
steps:
  - id: nodes
    title: Check the nodes
    task: |
      ${quorum.needed} of ${quorum.voters} voters are needed. Not healthy:
      ${nodes.filter(n, n.verdict != 'healthy').map(n, n.id + ' (' + n.verdict + ')')}.
      Log in to each, and run `systemctl status quorate-agent`. Do not start PostgreSQL manually.
  - id: network
    title: Check the network
    task: |
      From a healthy node, connect to the other agents' ports. Check firewalls, DNS and certificates.
      If only the control plane is partitioned, the primary may still be accepting writes.
  - id: quorum-size
    title: Check quorum_size
    task: |
      Compare quorum_size in cluster.yaml on every host. It cannot be less than a majority.
      Do not edit the node list to make a quorum: the voters keep their own record of it.
  - id: restart
    title: Restart the failed nodes
    task: Start the failed hosts and their agents. A restarted agent votes again after one lease.
  - id: quorum
    title: Wait for the quorum
    check: {that: quorum.reached, timeout: 5m}
    next: writable
    on_failure: decide
  - id: decide
    title: Wait, or remove the lost voters
    ask:
      question: There is still no quorum. Can the missing voters come back?
      options:
        - {id: repair, label: "Yes, or unsure: keep repairing", goto: nodes}
        - {id: override, label: "No, and they are certainly powered off", goto: override}
    remind: 5m
  - id: override
    title: Remove the lost voters
    task: |
      Two operators sign `quorate node override` (see its --help). Data may be lost.
      If a removed host is still running, the cluster can end up with two primaries.
  - id: writable
    title: Wait for writes
    check: {that: cluster.writable, timeout: 1m}
    next: verify
    on_failure: failover
  - id: failover
    title: Restore a primary
    move: {kind: failover}
    help: If this is refused, follow the no-target-found runbook.
  - id: verify
    title: Verify with a test write
    action: {order: verify}
