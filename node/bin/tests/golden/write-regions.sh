#!/usr/bin/env bash
# Writes the golden data directories of two linked regions, with the binary that introduced their format:
#
#   write-regions.sh BINARY node/bin/tests/golden/regions-format-N
#
# tests/binary/golden.rs says what they must hold. A fixture is written once and never again.
set -euo pipefail

readonly BINARY=$1 DATA=$2 PORT=9400
[ ! -e "$DATA" ] || { echo "$DATA exists" >&2; exit 1; }

eu() { "$BINARY" --server "127.0.0.1:$PORT" "$@"; }
us() { "$BINARY" --server "127.0.0.1:$((PORT + 100))" "$@"; }

await() {
    for _ in $(seq 300); do
        if "$@" >/dev/null 2>&1; then return; fi
        sleep 0.2
    done
    echo "never happened: $*" >&2
    exit 1
}

start() {
    "$BINARY" dev --regions 2 --port "$PORT" --data "$DATA" >/dev/null &
    server=$!
    await eu namespace regions default
    await us topic list
}

# has REGION TOPIC COUNT
has() { [ "$("$1" read "$2" | wc -l)" -eq "$3" ]; }

# pull SUBSCRIPTION: all eight messages of `jobs`, as lines of id and body.
pull() {
    local pulled=
    for _ in $(seq 30); do
        pulled+=$(eu pull jobs --subscription "$1" --messages-max 8)$'\n'
        if [ "$(grep -c . <<<"$pulled")" -eq 8 ]; then echo "$pulled"; return; fi
    done
    return 1
}

# settle ack|nack SUBSCRIPTION PULLED PATTERN
settle() { awk -v body="^($4)\$" '$2 ~ body { print $1 }' <<<"$3" | xargs "$BINARY" --server "127.0.0.1:$PORT" "$1" jobs --subscription "$2"; }

shared_acks_arrived() { us --output json subscription describe jobs shared | jq -e '.partitions[0].backlog_messages == 5'; }

trap 'kill -KILL "$server" 2>/dev/null || true' EXIT
start
await eu topic create jobs
eu topic create dead
eu topic create later --delay-max 366d
eu subscription create jobs work --from earliest
eu subscription create jobs fragile --from earliest --attempts 1 --dead-letter dead
eu subscription create jobs shared --from earliest --replicated
eu subscription create later timer --from earliest
printf 'eu-%s\n' 0 1 2 3 4 5 | eu publish jobs
await has us jobs 6
printf 'us-%s\n' 0 1 | us publish jobs
await has eu jobs 8

settle ack work "$(pull work)" 'eu-[013]|us-1'
settle ack shared "$(pull shared)" 'eu-[024]'
pulled=$(pull fragile)
settle ack fragile "$pulled" 'eu-[0134]|us-.'
settle nack fragile "$pulled" 'eu-[25]'
await has us dead 2
await shared_acks_arrived

# The links lead nowhere from here on: what follows is unshipped, and a test reaches no region but its own.
eu geo link update us --endpoint 127.0.0.1:1
us geo link update eu --endpoint 127.0.0.1:1
kill -TERM "$server"
wait "$server"
start
eu publish jobs --message eu-unshipped
us publish jobs --message us-unshipped
eu publish later --message soon --deliver-after 1m
due=$((($(date +%s) + 365 * 86400) * 1000))
eu publish later --message next-year --deliver-at "${due}ms"
echo "$due" >"$DATA/next-year-due-ms"
# Killed, so that the last messages are in the journal alone.
kill -KILL "$server"
wait "$server" || true

# What names this machine and is not needed to open the data.
find "$DATA" \( -name 'LOG*' -o -name 'OPTIONS*' -o -iname lock \) -delete
