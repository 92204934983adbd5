#!/usr/bin/env bash
# Writes the golden data directories of two linked regions with tokens, grants and quotas:
#
#   write-tenants.sh BINARY node/bin/tests/golden/tenants-format-N
#
# tests/binary/golden_tenants.rs says what they must hold. A fixture is written once and never again.
set -euo pipefail

readonly BINARY=$1 DATA=$2 PORT=9400
[ ! -e "$DATA" ] || { echo "$DATA exists" >&2; exit 1; }

eu() { "$BINARY" --server "127.0.0.1:$PORT" --auth-token-file "$DATA/bootstrap.token" "$@"; }
us() { "$BINARY" --server "127.0.0.1:$((PORT + 100))" --auth-token-file "$DATA/bootstrap.token" "$@"; }

await() {
    for _ in $(seq 300); do
        if "$@" >/dev/null 2>&1; then return; fi
        sleep 0.2
    done
    echo "never happened: $*" >&2
    exit 1
}

# Without demand, each region gets half of the global limit.
has_half() { "$1" --output json quota show acme | jq -e '.quotas[] | select(.scope == "global") | .region_limit == 500'; }

trap 'kill -KILL "$server" 2>/dev/null || true' EXIT
"$BINARY" dev --auth --regions 2 --port "$PORT" --data "$DATA" >/dev/null &
server=$!
await eu namespace regions default
await us topic list

eu quota set --defaults --producers 50
eu tenant create acme
eu namespace create acme/prod
eu namespace regions acme/prod --regions eu,us
eu topic create acme/prod/orders
eu token create root >"$DATA/root.secret"
eu grant root administer --cluster
eu token create acme/gone >"$DATA/gone.secret"
eu token revoke "$(eu --output json token list acme | jq -r '.tokens[0].id')"
eu token create acme/late --expires 1s >"$DATA/late.secret"
eu token create acme/till >"$DATA/till.secret"
eu grant acme/till produce acme/prod/orders
eu grant jwt:analyst consume acme/prod
eu grant cert:billing consume acme/prod/orders/billing
eu quota set acme --topics 1 --weight 3
eu quota set acme/prod/orders --storage 1GB
eu quota set acme --publish-messages 1000 --scope global
await has_half eu
await has_half us

# The links lead nowhere from here on, so a test sees what each region has stored.
eu geo link update us --endpoint 127.0.0.1:1
us geo link update eu --endpoint 127.0.0.1:1
kill -TERM "$server"
wait "$server"

# What names this machine and is not needed to open the data.
find "$DATA" \( -name 'LOG*' -o -name 'OPTIONS*' -o -iname lock -o -name bootstrap.token \) -delete
