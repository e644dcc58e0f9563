#!/bin/bash
# Checks on Linux that the program compiles for the other systems of a release. Needs micromamba. Builds in target/cross.
#
#   scripts/cross.sh            all of the following
#   scripts/cross.sh TARGET…    aarch64-apple-darwin, x86_64-pc-windows-msvc: links the command line, without optimisation
#                               x86_64-apple-darwin: type-checks the command line
#                               x86_64-unknown-linux-musl: type-checks the whole program
set -euo pipefail
cd "$(dirname "$0")/.."
case ${1:-} in -h | --help | help) sed -n '2,7s/^# \{0,1\}//p' scripts/cross.sh; exit ;; esac
cargo=$(./scripts/tool.sh cross-cargo)
toolchain=$(dirname "$(dirname "$cargo")")
CARGO_TARGET_DIR=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}/cross")
export CARGO_TARGET_DIR PATH=$toolchain/bin:$PATH CARGO_PROFILE_DEV_DEBUG=false
export ZIG_GLOBAL_CACHE_DIR=$CARGO_TARGET_DIR/zig ZIG_LOCAL_CACHE_DIR=$CARGO_TARGET_DIR/zig SDKROOT=$toolchain/lib/zig/libc/darwin
# conda-forge lacks the standard library of some targets. This variable lets cargo compile it from its source.
export RUSTC_BOOTSTRAP=1
# test.sh sets these for the lints of another toolchain.
unset RUSTC_WORKSPACE_WRAPPER CLIPPY_ARGS

client=(--no-default-features --features cli)
[ $# != 0 ] || set -- aarch64-apple-darwin x86_64-pc-windows-msvc x86_64-apple-darwin x86_64-unknown-linux-musl
for target in "$@"; do
    archiver="zig ar"
    case $target in
    aarch64-apple-darwin) zig=aarch64-macos command=(build "${client[@]}") ;;
    x86_64-pc-windows-msvc) zig=x86_64-windows-gnu command=(build "${client[@]}") archiver="zig lib" ;;
    x86_64-apple-darwin) zig=x86_64-macos command=(check -Zbuild-std "${client[@]}") ;;
    x86_64-unknown-linux-musl) zig=x86_64-linux-musl command=(check -Zbuild-std) ;;
    *) echo "cross.sh: unknown target $target; see scripts/cross.sh --help" >&2; exit 2 ;;
    esac
    echo "== $target"
    env ZIG_TARGET=$zig TARGET_CC="$PWD/scripts/zig-cc.sh" TARGET_AR="$archiver" \
        "$cargo" "${command[@]}" --locked --bins --target "$target" --config "target.$target.linker='$PWD/scripts/zig-cc.sh'"
done
