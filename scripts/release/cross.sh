#!/bin/bash
# Checks on Linux that the command line compiles for macOS and Windows. Needs rustup and micromamba.
#
#   scripts/release/cross.sh            all of the following
#   scripts/release/cross.sh TARGET…    aarch64-apple-darwin, x86_64-pc-windows-msvc: links it, without optimisation
#                               x86_64-apple-darwin: type-checks it
set -euo pipefail
cd "$(dirname "$0")/../.."
case ${1:-} in -h | --help | help) sed -n '2,/^set /s/^# \{0,1\}//p' scripts/release/cross.sh; exit ;; esac
[ $# != 0 ] || set -- aarch64-apple-darwin x86_64-pc-windows-msvc x86_64-apple-darwin
for target in "$@"; do
    case $target in
    aarch64-apple-darwin | x86_64-pc-windows-msvc) command=build ;;
    x86_64-apple-darwin) command=check ;;
    *) echo "release/cross.sh: unknown target $target; see scripts/release/cross.sh --help" >&2; exit 2 ;;
    esac
    echo "== $target"
    CARGO_PROFILE_DEV_DEBUG=false ./scripts/release/zig-cargo.sh "$target" "$command" --locked --bins --no-default-features --features cli
done
