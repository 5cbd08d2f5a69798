id: link-stopped
title: A link has stopped
description: A subscription applies no changes, so the subscriber falls behind and the publisher retains WAL.
when: "links.exists(l, l.state == 'stopped' || l.state == 'broken')"
engines: [postgres, postgres+redis]
contacts: [database on-call]
escalation: Page the application's owner before you skip a transaction or empty a table.
steps:
  - id: slot
    title: Check that the slot exists
    check: {that: "links.size() > 0 && links.all(l, l.state != 'broken')", timeout: 2s}
    next: cause
    on_failure: remove
  - id: cause
    title: Fix the cause
    task: |
      Not streaming: ${links.filter(l, l.state != 'streaming').map(l, l.name + ' from ' + l.from + ' (' + l.why + ')')}.
      The subscription retries every two seconds. The subscriber's server log has the row.
      - Disabled: run `quorate link create NAME`.
      - Cannot connect: check hosts, user and passfile in cluster.yaml, and the publisher's pg_hba.conf.
      - A missing column: add it on the subscriber.
      - A duplicate key: delete the subscriber's row. In an active-active link, that delete would be replicated; follow docs/regions/active-active.md instead.
  - id: streams
    title: Wait until the link streams
    check: {that: "links.all(l, l.state == 'streaming' || l.needs_verify)", timeout: 2m}
    next: verify
    on_failure: decide
  - id: decide
    title: Choose how to go on
    ask:
      question: A link still does not stream properly.
      options:
        - {id: wait, label: "It is catching up or copying: wait again", goto: streams}
        - {id: inspect, label: Look for another cause, goto: slot}
        - {id: reseed, label: Reseed the subscriber, goto: remove}
  - id: remove
    title: Remove the link
    task: |
      The changes that the subscriber has missed can no longer be sent, so its tables must be copied again.
      Run `quorate link remove NAME --confirm NAME`. The tables keep their rows.
    expect: "links.exists(l, l.state == 'missing') && links.all(l, l.state != 'broken')"
  - id: prepare
    title: Prepare the tables
    task: |
      - With last_write_wins or first_write_wins, do nothing: the copy merges the rows of all clusters.
      - With one direction, TRUNCATE the link's tables on the subscriber.
      - With conflicts: none, stop the writes in one cluster, and move the rows that only it has to the other (`quorate link verify NAME --no-drain` names them). Then TRUNCATE its tables.
  - id: create
    title: Create the link again
    task: Run `quorate link create NAME`, and wait until `quorate link status` shows that the copy has ended.
    expect: "links.all(l, l.state == 'streaming' || l.needs_verify)"
  - id: verify
    title: Compare the tables
    task: Run `quorate link verify NAME`, and repair the rows that it names.
