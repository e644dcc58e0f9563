#!/bin/bash
# The steps of a release, which .github/workflows/release.yml runs. docs/getting-started/client.md lists the files and their names.
#
#   scripts/release.sh linux [ARCH…]    on Linux: builds the archives and packages for x86_64 and aarch64, or those given, into
#                                       target/package, with install.sh and SHA256SUMS; needs rustup and micromamba
#   scripts/release.sh build TARGET     on TARGET's own system: builds the command line into target/programs/TARGET
#   scripts/release.sh package TARGET   on Linux: packs that program into target/package
#   scripts/release.sh checksums        checks that target/package has all files of this version, and writes their SHA256SUMS
#   scripts/release.sh publish TAG      uploads these files to a draft release on GitHub; needs gh
#
# Targets: x86_64-apple-darwin, aarch64-apple-darwin, x86_64-pc-windows-msvc.
# SWARM_RELEASE_URL, if set, is the address of the published files, from which install.sh and `swarm init ssh://…` download.
set -euo pipefail
# macOS has Bash 3.2 and BSD's tools: that Bash must parse the whole file, and `build` must run with both.
umask 022
cd "$(dirname "$0")/.."
target_dir=${CARGO_TARGET_DIR:-target}
out=$target_dir/package
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | sed -n 1p)
files=(
    "swarm-$version-"{linux,macos}-{aarch64,x86_64}.tar.gz
    "swarm-$version-windows-x86_64.zip"
    "swarm-node_${version}_"{amd64,arm64}.deb
    install.sh
)

fail() { echo "release: $*" >&2; exit 1; }

select_target() {
    target=$1 architecture=${1%%-*} program=swarm
    case $target in
    x86_64-apple-darwin | aarch64-apple-darwin) system=macos ;;
    x86_64-pc-windows-msvc) system=windows program=swarm.exe ;;
    *) fail "unknown target $target: see scripts/release.sh --help" ;;
    esac
    binary=$target_dir/programs/$target/$program
}

linux() { # architecture…
    local architecture emulator
    [ $# != 0 ] || set -- x86_64 aarch64
    for architecture in "$@"; do
        case $architecture in
        x86_64 | aarch64) ;;
        *) fail "unknown architecture $architecture: expected x86_64 or aarch64" ;;
        esac
    done
    for architecture in "$@"; do
        # The emulator has the oldest supported glibc, so packaging fails for a program that needs a newer one.
        emulator=$(./scripts/tool.sh emulator "$architecture")
        # Without the flags of .cargo/config.toml, which only the simulation needs.
        RUSTFLAGS='' ./scripts/release/zig-cargo.sh "$architecture-unknown-linux-gnu" build --locked --profile dist
        ./scripts/package.sh --binary "$target_dir/cross/$architecture-unknown-linux-gnu/dist/swarm" --emulator "$emulator"
    done
    write_checksums
}

build() {
    # The flags for Windows replace those for the simulation; RUSTFLAGS would replace both.
    [ "$system" = windows ] || export RUSTFLAGS=''
    cargo build --locked --profile dist --target "$target" --no-default-features --features cli
    mkdir -p "$(dirname "$binary")"
    cp "$target_dir/$target/dist/$program" "$binary"
    [ "$("$binary" --version)" = "swarm $version" ] || fail "$binary does not report version $version"
}

package() {
    [ -f "$binary" ] || fail "$binary is missing: run scripts/release.sh build $target"
    local archive date=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
    mkdir -p "$out"
    archive=$(realpath "$out")/swarm-$version-$system-$architecture
    scratch=$(mktemp -d); trap 'rm -rf "$scratch"' EXIT
    if [ "$system" = macos ]; then
        install -D --mode=755 "$binary" "$scratch/bin/swarm"
        install -D --mode=644 LICENSE "$scratch/share/doc/swarm/LICENSE"
        tar --create --gzip --file="$archive.tar.gz" --directory="$scratch" --mtime="@$date" --owner=0 --group=0 --numeric-owner \
            bin/swarm share/doc/swarm/LICENSE
        echo "package: $archive.tar.gz"
    else
        install --mode=644 "$binary" LICENSE "$scratch"
        touch --date="@$date" "$scratch"/*
        TZ=UTC python3 -m zipfile --create "$archive.zip" "$scratch/swarm.exe" "$scratch/LICENSE"
        echo "package: $archive.zip"
    fi
}

# Writes install.sh, and the checksums of the files that exist.
write_checksums() {
    local file present=()
    sed "s|^release=\$|release=${SWARM_RELEASE_URL:-}|" scripts/release/install.sh >"$out/install.sh"
    for file in "${files[@]}"; do [ ! -s "$out/$file" ] || present+=("$file"); done
    (cd "$out" && sha256sum "${present[@]}" | tee SHA256SUMS)
}

checksums() {
    local file missing=()
    for file in "${files[@]}"; do [ -s "$out/$file" ] || missing+=("$file"); done
    [ ${#missing[@]} = 0 ] || fail "$out lacks ${missing[*]}: see scripts/release.sh --help"
    write_checksums
}

publish() { # tag
    [ "$1" = "v$version" ] || fail "the tag $1 does not match version $version in Cargo.toml"
    (cd "$out" && sha256sum --check --quiet SHA256SUMS)
    gh release create "$1" --draft --verify-tag --title "swarm $version" --generate-notes "${files[@]/#/$out/}" "$out/SHA256SUMS"
}

case ${1:-}:$# in
linux:*) linux "${@:2}" ;;
build:2 | package:2) select_target "$2"; "$1" ;;
checksums:1) checksums ;;
publish:2) publish "$2" ;;
*) sed -n '2,/^set /s/^# \{0,1\}//p' scripts/release.sh; [ "${1:-}" = --help ] || exit 2 ;;
esac
