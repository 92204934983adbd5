#!/usr/bin/env bash
# Unpacks the tarball and the Debian package of target/dist outside the checkout. With each binary it publishes and
# reads, on `meridian dev` and on a node with the sample configuration. Installs nothing and needs no root.
set -euo pipefail

readonly READY_SECONDS_MAX=60 STOP_SECONDS_MAX=20

die() { printf 'dist-check: %s\n' "$*" >&2; exit 1; }

cd "$(dirname "${BASH_SOURCE[0]}")/../.."
dist=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}/dist")
[ -e "$dist/SHA256SUMS" ] || die "$dist has no packages; \`make dist\` builds them"
command -v ss >/dev/null || die "ss (package iproute2) is missing; on Debian, \`make setup\` installs it"
(cd "$dist" && sha256sum --check --quiet SHA256SUMS)
unset LD_LIBRARY_PATH "${!MERIDIAN_@}"

server=''
scratch=$(mktemp --directory --tmpdir meridian-dist-check.XXXXXX)
clean_up() {
    if [ -n "$server" ]; then
        kill -KILL "$server" 2>/dev/null || true
        wait "$server" 2>/dev/null || true
    fi
    rm -rf "$scratch"
}
trap clean_up EXIT
cd "$scratch"

# Fails with the end of the server's log.
fail() { die "$*"$'\n'"$(tail --lines=20 server.log)"; }

# Prints the first of 40 unused ports below the ephemeral range. `meridian dev` spreads its listeners over that many.
free_ports() {
    local port
    for _ in {1..100}; do
        port=$((20000 + RANDOM % 12000))
        if [ -z "$(ss --no-header --tcp --all --numeric "sport >= :$port and sport < :$((port + 40))")" ]; then
            echo "$port"
            return
        fi
    done
    die "found no free ports"
}

# Usage: round_trip LABEL PORT BINARY ARGUMENTS... Starts the server, publishes, reads back, and stops it with SIGTERM.
round_trip() {
    local label=$1 port=$2 binary=$3 sent=$'first\nsecond\nthird' received deadline
    "${@:3}" >server.log 2>&1 </dev/null &
    server=$!
    # Checking the socket's owner keeps the client away from a process that took the port first.
    deadline=$((SECONDS + READY_SECONDS_MAX))
    until [[ $(ss --no-header --tcp --listening --numeric --processes "sport = :$port") == *"pid=$server,"* ]]; do
        kill -0 "$server" 2>/dev/null || fail "$label: the server exited during startup"
        [ "$SECONDS" -lt "$deadline" ] || fail "$label: the server did not listen within $READY_SECONDS_MAX s"
        sleep 0.1
    done
    "$binary" --server "127.0.0.1:$port" publish events --create <<<"$sent" >>server.log 2>&1 ||
        fail "$label: publishing failed"
    received=$("$binary" --server "127.0.0.1:$port" --timeout 30s read events) || fail "$label: reading failed"
    [ "$received" = "$sent" ] || fail "$label: published ${sent@Q} but read ${received@Q}"

    kill -TERM "$server"
    deadline=$((SECONDS + STOP_SECONDS_MAX))
    while kill -0 "$server" 2>/dev/null; do
        [ "$SECONDS" -lt "$deadline" ] || fail "$label: the server did not stop within $STOP_SECONDS_MAX s"
        sleep 0.1
    done
    wait "$server" || fail "$label: the server exited with code $? after SIGTERM"
    server=''
    echo "dist-check: $label: published and read 3 messages"
}

# Usage: check FORMAT PREFIX SAMPLE_CONFIGURATION
check() {
    local binary=$scratch/$2/bin/meridian file port
    for file in "$2"/{bin/meridian,lib/systemd/system/meridian.service,share/doc/meridian/copyright} \
        "$2"/share/{bash-completion/completions/meridian,zsh/*/_meridian,fish/vendor_completions.d/meridian.fish} "$3"; do
        [ -s "$file" ] || die "$1: $file is missing or empty"
    done
    port=$(free_ports)
    round_trip "$1, meridian dev" "$port" "$binary" dev --port "$port" --data "$1-dev"

    # Only the ports and the data directory differ from the sample.
    port=$(free_ports)
    sed -e "s|:7171|:$port|; s|:7172|:$((port + 1))|; s|:7173|:$((port + 2))|" \
        -e "s|/var/lib/meridian|$scratch/$1-serve|" "$3" >"$1.toml"
    round_trip "$1, sample configuration" "$port" "$binary" serve --config "$1.toml"
}

mkdir tarball
tar --extract --strip-components=1 --directory tarball --file "$dist"/*.tar.gz
check tarball tarball tarball/share/doc/meridian/meridian.toml

dpkg-deb -x "$dist"/*.deb package
check package package/usr package/etc/meridian/meridian.toml
