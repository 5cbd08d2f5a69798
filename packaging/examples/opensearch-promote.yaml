# A runbook. Its command is in commands.yaml.example.
# NOT RUN against the cross-cluster replication plugin; try it on a test index first.
id: opensearch-promote
title: Promote an OpenSearch follower index
description: Stop the replication of an index, which makes its follower writable.
params:
  index: {type: string}
steps:
  - id: fence
    title: Stop the writes to the leader
    task: Make sure that nothing writes to the leader of ${params.index}.
  - id: promote
    title: Promote ${params.index}
    run: {command: opensearch-promote, with: {index: "${params.index}"}}
    help: Replication cannot be resumed. What the follower has not received stays missing.
  - id: clients
    title: Move the applications
    task: Point the applications at the promoted index.
