# A runbook. Its command is in commands.yaml.example.
id: redis-cluster-failover
title: Fail over a Redis Cluster shard
description: Make a replica the master of its shard.
params:
  replica: {type: string}
  mode: {type: string, default: planned}
steps:
  - id: promote
    title: Promote ${params.replica}
    run:
      command: redis-cluster-failover
      with: {replica: "${params.replica}", mode: "${params.mode}"}
    help: The mode force does not wait for the master, and can lose its last writes.
  - id: clients
    title: Test the applications
    task: Check that the applications can write to the shard.
