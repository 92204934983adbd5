#!/usr/bin/env bash
# Prints the path of the last release's binary. Builds it from the git history unless it is cached.
set -euo pipefail

readonly RELEASE=d5f08dd

cd "$(dirname "${BASH_SOURCE[0]}")/../.."
cache="${XDG_CACHE_HOME:-$HOME/.cache}/meridian/released-$RELEASE${ROCKSDB_LIB_DIR:+-shared}"

if [ ! -x "$cache/meridian" ]; then
    if ! git -c safe.directory='*' cat-file -e "$RELEASE^{commit}" 2>/dev/null; then
        echo "commit $RELEASE is not in this clone: fetch the history with \`git fetch --unshallow\`" >&2
        exit 1
    fi
    source=$(mktemp --directory --tmpdir=/var/tmp)
    trap 'rm -rf "$source"' EXIT
    git -c safe.directory='*' archive "$RELEASE" | tar --extract --directory "$source"
    # With an example among the targets, dependencies get the features that they have in this workspace's tests, so
    # the compiler cache already holds them.
    (cd "$source" && cargo build --locked --target-dir target --workspace --bin meridian --example write_golden) >&2
    mkdir -p "$cache"
    mv "$source/target/debug/meridian" "$cache/meridian.new"
    mv "$cache/meridian.new" "$cache/meridian"
fi

if [ -z "${ROCKSDB_LIB_DIR:-}" ]; then
    echo "$cache/meridian"
else
    # The release does not record the path of an installed RocksDB.
    printf '#!/usr/bin/env bash\nLD_LIBRARY_PATH=%q exec %q "$@"\n' "$ROCKSDB_LIB_DIR" "$cache/meridian" >"$cache/run"
    chmod +x "$cache/run"
    echo "$cache/run"
fi
