#!/usr/bin/env bash
# Checks the style of the .proto files, and that they break no client of the last release.
#
# proto/released.binpb holds the release's definitions. At a release, write it anew:
#   buf build proto --exclude-source-info -o proto/released.binpb
set -euo pipefail

readonly BUF=@bufbuild/buf@1.76.0

cd "$(dirname "${BASH_SOURCE[0]}")/../.."
npx --yes "$BUF" lint proto
npx --yes "$BUF" breaking proto --against proto/released.binpb
echo "the .proto files break no client of the last release"
