id: replication-password
title: Rotate the replication password
description: Replace the password in PostgreSQL and in each node's password file. Nothing is restarted.
engines: [postgres, postgres+redis]
contacts: [database on-call, security]
escalation: If a node cannot log in and you cannot fix its file, set the old password again.
steps:
  - id: preflight
    title: Check that every node can log in to the others
    check:
      that: cluster.state == 'healthy' && nodes.all(n, n.role == 'witness' || n.logs_in)
      timeout: 2m
  - id: prepare
    title: Prepare the new files
    task: |
      Run `quorate pki renew --replication-password` in the directory that init wrote.
      For a role of your own, write a .pgpass file instead, and prepare the routes, links and backups that use it.
      Do not type the password here.
    help: An application that uses the same role could not open new connections. Give it its own role first.
  - id: hold
    title: Pause automatic failover
    action: {order: hold, for: 30m}
    help: Until the files are replaced, a standby could not follow a new primary.
  - id: change
    title: Change the password, then the files
    task: |
      Pass the new file to `quorate install --passfile`, first on ${cluster.primary}, and at once on every other data node.
      Open connections continue.
  - id: prove
    title: Wait until every node has logged in again
    check: {that: "nodes.all(n, n.role == 'witness' || n.logs_in)", for: 70s, timeout: 10m}
    help: Each agent tries every minute. `quorate doctor` on a node shows why its login fails.
  - id: resume
    title: Resume automatic failover
    action: {order: end_hold}
    on_failure: verify
  - id: verify
    title: Verify with a test write
    action: {order: verify}
