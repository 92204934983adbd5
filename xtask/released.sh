#!/usr/bin/env bash
# Works with the last release, taken from the git history.
#
#   released.sh protos   checks the .proto files: their style, and that they break no client of the release
#   released.sh binary   builds the release's binary unless it is cached, and prints its path
set -euo pipefail

readonly RELEASE=d5f08dd
readonly BUF=@bufbuild/buf@1.76.0

cd "$(dirname "${BASH_SOURCE[0]}")/.."
scratch=$(mktemp --directory --tmpdir=/var/tmp)
trap 'rm -rf "$scratch"' EXIT

# Unpacks these paths of the release, or all of it, into the scratch directory.
unpack() {
    if ! git -c safe.directory='*' cat-file -e "$RELEASE^{commit}" 2>/dev/null; then
        echo "commit $RELEASE is not in this clone: fetch the history with \`git fetch --unshallow\`" >&2
        exit 1
    fi
    git -c safe.directory='*' archive "$RELEASE" "$@" | tar --extract --directory "$scratch"
}

protos() {
    unpack proto
    npx --yes "$BUF" lint proto
    npx --yes "$BUF" breaking proto --against "$scratch/proto"
    echo "the .proto files break no client of $RELEASE"
}

binary() {
    local cache="${XDG_CACHE_HOME:-$HOME/.cache}/meridian/released-$RELEASE${ROCKSDB_LIB_DIR:+-shared}"
    if [ ! -x "$cache/meridian" ]; then
        unpack
        # With an example among the targets, dependencies get the features that they have in this workspace's
        # tests, so the compiler cache already holds them.
        (cd "$scratch" && cargo build --locked --target-dir target --workspace --bin meridian --example write_golden) >&2
        mkdir -p "$cache"
        mv "$scratch/target/debug/meridian" "$cache/meridian.new"
        mv "$cache/meridian.new" "$cache/meridian"
    fi
    if [ -z "${ROCKSDB_LIB_DIR:-}" ]; then
        echo "$cache/meridian"
        return
    fi
    # The release does not record where an installed RocksDB lies.
    printf '#!/usr/bin/env bash\nLD_LIBRARY_PATH=%q exec %q "$@"\n' "$ROCKSDB_LIB_DIR" "$cache/meridian" >"$cache/run"
    chmod +x "$cache/run"
    echo "$cache/run"
}

case "${1:-}" in
    protos) protos ;;
    binary) binary ;;
    *) echo "usage: released.sh protos|binary" >&2; exit 2 ;;
esac
