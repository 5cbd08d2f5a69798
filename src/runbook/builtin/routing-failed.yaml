id: routing-failed
title: Clients are not routed to the primary
description: The primary accepts writes, but a pooler, proxy, DNS name or virtual IP does not lead to it.
when: "cluster.writable && routes.exists(r, r.state == 'failed')"
contacts: [database on-call]
escalation: Page the network on-call if the route cannot be fixed within ten minutes.
steps:
  - id: primary
    title: Check the primary
    check: {that: cluster.writable, timeout: 2m}
    help: "The cluster reports: ${cluster.why}."
  - id: cause
    title: Fix the route
    task: |
      ${cluster.primary} is the primary. Do not fail over again: that does not repair a route.
      Failed: ${routes.filter(r, r.state == 'failed').map(r, r.name + ' (' + r.why + ')')}.
      Check that the pooler, proxy or name server runs, and the login under `client` in cluster.yaml.
      The agent retries every two seconds. After a change of cluster.yaml, restart the agents.
  - id: routed
    title: Wait for the routes
    check: {that: "routes.all(r, r.state == 'routed')", timeout: 5m}
    next: application
    on_failure: decide
  - id: decide
    title: Choose how to go on
    ask:
      question: A route still does not lead to the primary.
      options:
        - {id: check, label: "I fixed the cause: check again", goto: routed}
        - {id: manual, label: "Clients have been pointed at the primary manually", goto: application}
  - id: application
    title: Check the application
    task: Confirm that the application writes again. Restart clients that cached the old address.
