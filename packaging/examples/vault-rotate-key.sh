#!/bin/sh
# A rotate_command for a store key in Vault: vault-rotate-key.sh PATH
# One write replaces the fields `key` and `previous`. Neither key appears on a command line.
set -eu
old=$(vault kv get -field=key "$1")
new=$(openssl rand -hex 32)
printf '{"key": "%s", "previous": "%s"}' "$new" "$old" | vault kv put "$1" -
