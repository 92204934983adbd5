#!/usr/bin/env bash
# Packs the release binary as a tarball and a Debian package in target/dist, replacing earlier ones. Compiles nothing.
#
#   CARGO_TARGET_DIR          replaces `target`
#   MERIDIAN_DIST_BINARY      the binary to pack, instead of target/release/meridian
#   MERIDIAN_DIST_MAINTAINER  the package's Maintainer field
set -euo pipefail
umask 022

die() { printf 'dist: %s\n' "$*" >&2; exit 1; }

binary=${MERIDIAN_DIST_BINARY:+$(realpath --canonicalize-missing "$MERIDIAN_DIST_BINARY")}
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")
readonly binary=${binary:-$target/release/meridian} out=$target/dist files=deploy/package
readonly maintainer=${MERIDIAN_DIST_MAINTAINER:-Meridian maintainers <meridian@localhost>}
# The binary must find its libraries as it will on another machine.
unset LD_LIBRARY_PATH LD_PRELOAD

# dpkg records a library under /lib or /usr/lib, whichever its package used.
is_packaged() {
    local path
    path=$(realpath "$1")
    dpkg-query --search "$path" &>/dev/null || dpkg-query --search "${path#/usr}" &>/dev/null
}

require_packaged_libraries() {
    local name arrow path foreign=''
    while read -r name arrow path; do
        [ "$arrow" = '=>' ] || continue
        path=${path% (0x*}
        if [ "$path" = 'not found' ] || ! is_packaged "$path"; then
            foreign+=$'\n'"  $name ($path)"
        fi
    done < <(LC_ALL=C ldd "$binary")
    [ -z "$foreign" ] || die "$binary would not run on another machine. No Debian package provides these libraries:$foreign
Build it with ROCKSDB_LIB_DIR unset, as \`make dist\` does, so that RocksDB is linked statically."
}

# Prints the packages that provide the binary's libraries. dpkg-shlibdeps needs the layout of a source package.
library_depends() {
    printf 'Source: meridian\n\nPackage: meridian\nArchitecture: any\n' >"$stage/debian/control"
    (cd "$stage" && dpkg-shlibdeps -O --warnings=0 debian/meridian/usr/bin/meridian) | sed -n 's/^shlibs:Depends=//p'
}

# Installs what both formats contain under the prefix $1. Zsh searches another directory ($2) under each prefix.
install_shared() {
    install -D -m 755 "$stage/meridian" "$1/bin/meridian"
    install -D -m 644 "$stage/bash" "$1/share/bash-completion/completions/meridian"
    install -D -m 644 "$stage/zsh" "$1/share/zsh/$2/_meridian"
    install -D -m 644 "$stage/fish" "$1/share/fish/vendor_completions.d/meridian.fish"
    install -D -m 644 LICENSE "$1/share/doc/meridian/copyright"
    install -D -m 644 "$files/meridian.service" "$1/lib/systemd/system/meridian.service"
}

# The tarball has the layout of /usr/local.
build_tarball() {
    local name
    name=meridian-$version-$(uname -m)-linux
    install_shared "$stage/$name" site-functions
    sed -i 's|=/usr/bin/meridian|=/usr/local/bin/meridian|' "$stage/$name/lib/systemd/system/meridian.service"
    install -m 644 "$files/meridian.toml" "$stage/$name/share/doc/meridian/meridian.toml"
    tar --create --gzip --sort=name --owner=0 --group=0 --numeric-owner \
        --file "$stage/out/$name.tar.gz" --directory "$stage" "$name"
}

build_package() {
    local root=$stage/debian/meridian architecture depends size_kib control script
    architecture=$(dpkg --print-architecture)
    install_shared "$root/usr" vendor-completions
    install -D -m 644 "$files/meridian.toml" "$root/etc/meridian/meridian.toml"
    size_kib=$(du --summarize --apparent-size --block-size=1K "$root" | cut --fields=1)

    mkdir "$root/DEBIAN"
    depends=$(library_depends)
    [ -n "$depends" ] || die "dpkg-shlibdeps found no dependencies of $binary"
    control=$(<"$files/control")
    # In Debian's ordering a pre-release is 1.0.0~rc.1.
    control=${control/@VERSION@/"${version/-/\~}"}
    control=${control/@ARCHITECTURE@/"$architecture"}
    control=${control/@MAINTAINER@/"$maintainer"}
    control=${control/@SIZE_KIB@/"$size_kib"}
    printf '%s\n' "${control/@DEPENDS@/"$depends"}" >"$root/DEBIAN/control"
    echo /etc/meridian/meridian.toml >"$root/DEBIAN/conffiles"
    (cd "$root" && find usr -type f -print0 | sort --zero-terminated | xargs -0 md5sum) >"$root/DEBIAN/md5sums"
    for script in postinst prerm postrm; do
        install -m 755 "$files/$script.sh" "$root/DEBIAN/$script"
    done
    dpkg-deb --root-owner-group -Zxz --build "$root" "$stage/out" >/dev/null
}

for tool in dpkg-deb dpkg-shlibdeps strip; do
    command -v "$tool" >/dev/null || die "$tool is missing; on Debian, \`make setup\` installs it"
done
[ -x "$binary" ] || die "$binary is not an executable file; \`make dist\` builds it"
require_packaged_libraries

mkdir -p "$target"
stage=$(mktemp --directory "$target/dist.XXXXXX")
trap 'rm -rf "$stage"' EXIT
mkdir "$stage/out"
strip --strip-all -o "$stage/meridian" "$binary"
version=$("$stage/meridian" --version | cut --delimiter=' ' --fields=2)
for shell in bash zsh fish; do
    "$stage/meridian" completions "$shell" >"$stage/$shell"
done
build_tarball
build_package
(cd "$stage/out" && sha256sum -- *.tar.gz *.deb >SHA256SUMS)

rm -rf "$out"
mv "$stage/out" "$out"
du --human-readable "$out"/*.tar.gz "$out"/*.deb
