#!/bin/sh
# Sets the weights of Amazon Route 53 records to a service's shares; see docs/regions/traffic.md.
# Tested against moto. It has not been run against the service.
#
#   command: [/usr/local/bin/route53-shares.sh, ZONE_ID, shop.example.com]
#   timeout_s: 120
#
# Create one weighted record for each node, with the node's name as its set identifier.
# Needs jq, and the AWS CLI with credentials that allow route53:ListResourceRecordSets,
# route53:ChangeResourceRecordSets and route53:GetChange.
# The epoch is kept in the TXT record _quorate.NAME. Delete it if you create the cluster again.
set -eu
[ $# -eq 2 ] || { echo "usage: $0 ZONE_ID NAME" >&2; exit 2; }
zone=$1 name=${2%.}.
: "${QUORATE_EPOCH:?}" "${QUORATE_SHARES:?}"

# A batch is atomic, and its DELETE must match the stored value. It therefore fails if another agent
# has changed the epoch since the listing, and the next attempt compares the epochs again.
for attempt in 1 2 3; do
    records=$(aws route53 list-resource-record-sets --hosted-zone-id "$zone" --output json)
    batch=$(printf '%s' "$records" | jq -c --arg name "$name" \
        --argjson epoch "$QUORATE_EPOCH" --argjson shares "$QUORATE_SHARES" '
        def fail: "\(.)\n" | halt_error(1);
        ($name | ascii_downcase) as $name
        | ($shares | map({(.node): .share}) | add) as $weights
        | .ResourceRecordSets
        # A listing has the * of a wildcard as an octal escape.
        | map(.Name |= gsub("\\\\052"; "*"))
        | map(select(.Name == "_quorate.\($name)" and .Type == "TXT"))[0] as $marker
        | ($marker.ResourceRecords[0].Value // "0" | fromjson | tonumber) as $stored
        | map(select(.Name == $name and has("Weight")))
        | if $stored > $epoch then "epoch \($epoch) is older than the stored epoch \($stored)" | fail
          elif all($shares[]; .share == 0) then "every share is 0; the weights are unchanged" | fail
          elif (group_by(.Type) | map(map(.SetIdentifier) | sort) | unique) != [$weights | keys] then
            "the set identifiers of \($name) must be exactly \($weights | keys | join(", "))" | fail
          else {Changes: [
            ($marker | values | {Action: "DELETE", ResourceRecordSet: .}),
            {Action: "CREATE", ResourceRecordSet: {
              Name: "_quorate.\($name)", Type: "TXT",
              # The record has to differ from the deleted one. UPSERT would not compare the epoch.
              TTL: (if $stored == $epoch then ($marker.TTL // 0) % 86400 + 1 else 60 end),
              ResourceRecords: [{Value: "\"\($epoch)\""}]}},
            (.[] | .Weight = $weights[.SetIdentifier] | {Action: "UPSERT", ResourceRecordSet: .})]}
          end')
    # Sent even if nothing differs, because a listing includes changes that are still pending.
    change=$(aws route53 change-resource-record-sets --hosted-zone-id "$zone" \
        --change-batch "$batch" --query ChangeInfo.Id --output text) && break
    [ "$attempt" -lt 3 ] || exit 1
    sleep 1
done

# `aws route53 wait` polls only every 30 s. The route's timeout_s limits this loop.
while :; do
    status=$(aws route53 get-change --id "$change" --query ChangeInfo.Status --output text)
    [ "$status" != INSYNC ] || exit 0
    sleep 3
done
