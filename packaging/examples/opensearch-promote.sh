#!/bin/sh
# Makes a follower index writable: opensearch-promote.sh FOLLOWER_URL INDEX
# NOT RUN against the cross-cluster replication plugin. A login goes into opensearch.netrc, beside this script.
set -eu
reply=$(curl --silent --show-error --netrc-optional --netrc-file "${0%/*}/opensearch.netrc" \
    --header 'Content-Type: application/json' --data '{}' "$1/_plugins/_replication/$2/_stop")
printf '%s\n' "$reply"
printf '%s' "$reply" | grep -q '"acknowledged" *: *true'
