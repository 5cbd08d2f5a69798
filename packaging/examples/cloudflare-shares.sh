#!/bin/sh
# Sets the weights in a Cloudflare load balancer pool to a service's shares; see docs/regions/traffic.md.
# Checked against the provider's documentation. It has not been run against the service.
#
#   command: [/usr/local/bin/cloudflare-shares.sh, ACCOUNT_ID, POOL_ID, /etc/quorate/cloudflare.token]
#
# Give the pool random steering and one origin (endpoint) for each node, named after the node.
# Needs jq, curl, and a file with a token that has "Load Balancing: Monitors and Pools Write".
# The epoch replaces the pool's description. Clear that if you create the cluster again.
# Comparing and writing are separate requests, so with two agents an older update can win until the
# next run. Success means that Cloudflare has stored the weights; their propagation is not checked.
set -eu
[ $# -eq 3 ] || { echo "usage: $0 ACCOUNT_ID POOL_ID TOKEN_FILE" >&2; exit 2; }
url=https://api.cloudflare.com/client/v4/accounts/$1/load_balancers/pools/$2
token=$(cat "$3")
: "${QUORATE_EPOCH:?}" "${QUORATE_SHARES:?}"

# Prints the pool. The token goes through standard input, to keep it out of the process list.
request() {
    reply=$(curl --silent --show-error --header @- "$@" "$url" <<EOF
Authorization: Bearer $token
Content-Type: application/json
EOF
    ) || return
    printf '%s' "$reply" | jq -Rsc '(fromjson? // {}) | if .success then .result
        else "Cloudflare: \(.errors[0].message // "unexpected reply")\n" | halt_error(1) end'
}

# Prints the update that the pool in $1 needs, or nothing if it is up to date.
update_for() {
    printf '%s' "$1" | jq -c --argjson epoch "$QUORATE_EPOCH" --argjson shares "$QUORATE_SHARES" '
        def fail: "\(.)\n" | halt_error(1);
        ($shares | map({(.node): (.share / 100)}) | add) as $weights
        | ((.description // "" | capture("^quorate epoch (?<n>[0-9]+)").n | tonumber) // -1) as $stored
        | if $stored > $epoch then "epoch \($epoch) is older than the stored epoch \($stored)" | fail
          elif all($shares[]; .share == 0) then "every share is 0; the weights are unchanged" | fail
          elif (.origins | map(.name) | sort) != ($weights | keys) then
            "the origins of the pool must be exactly \($weights | keys | join(", "))" | fail
          elif .enabled == false or any(.origins[]; .enabled == false and $weights[.name] > 0) then
            "the pool, or an origin with a share, is disabled" | fail
          elif $stored == $epoch and all(.origins[]; .weight == $weights[.name]) then empty
          else {description: "quorate epoch \($epoch)",
                origins: (.origins | map(.weight = $weights[.name] | del(.disabled_at)))}
          end'
}

pool=$(request)
update=$(update_for "$pool")
[ -n "$update" ] || exit 0
pool=$(request --request PATCH --data "$update")
update=$(update_for "$pool")
[ -z "$update" ] || { echo "Cloudflare did not store the weights" >&2; exit 1; }
