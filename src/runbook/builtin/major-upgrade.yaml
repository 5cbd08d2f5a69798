id: major-upgrade
title: Major upgrade of PostgreSQL
description: Upgrade every node to a later major version, with one pause of the writes.
engines: [postgres]
contacts: [database lead, application owner]
escalation: Page the database lead if the plan ends with an unknown result.
steps:
  - id: install
    title: Install the new version
    task: |
      Read the release notes of every version in between, and test the application on the new one.
      Install its server and your extensions on every database host, beside the old version.
  - id: check
    title: Verify a backup, and check every host
    task: |
      Run `quorate backup verify`, then `quorate upgrade --to VERSION --check`.
      Repeat the check until it lists no obstacle, and announce the downtime that it estimates.
  - id: upgrade
    title: Upgrade
    move: {kind: upgrade}
    help: |
      Run `quorate upgrade --to VERSION`; this step follows its plan.
      Until the voters decide, dismissing the plan returns to the old version with nothing lost.
  - id: healthy
    title: Wait for every clone
    check: {that: "cluster.state == 'healthy'", for: 30s, timeout: 8h}
  - id: finish
    title: Test the application, and remove the old data
    task: |
      Update the extensions with ALTER EXTENSION, and have the application's owner check the result.
      Once you will not go back, remove the old data and packages (docs/operate/major-upgrade.md).
