#!/bin/sh
# Makes a replica the master of its Redis Cluster shard: redis-cluster-failover.sh HOST:PORT planned|force
# redis-cli takes a password from REDISCLI_AUTH. Both modes need a majority of the masters.
set -eu
replica=$1
ask() { redis-cli -e -h "${replica%:*}" -p "${replica##*:}" "$@"; }
is_master() { ask role | head -n 1 | grep -qx master; }

if is_master; then
    echo "$replica is already a master"
    exit
fi
case $2 in
force) ask cluster failover force ;;
*) ask cluster failover ;;
esac
# Redis answers OK before it begins, and gives up after 5 s.
for _ in $(seq 50); do
    if is_master; then
        echo "$replica is now the master"
        exit
    fi
    sleep 0.2
done
echo "$replica did not report that it is the master" >&2
exit 1
