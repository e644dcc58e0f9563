#!/bin/bash
# Runs cargo for another system, with zig as the C compiler and linker. Needs rustup and micromamba. Builds in target/cross.
#
#   scripts/release/zig-cargo.sh TARGET COMMAND [ARGUMENT…]
#
# Releases use glibc (docs/contributing/decisions.md#c-library). These are medians of 3 runs of tests/bench/plan.rs with the
# arguments `evictions change`, built by this script for each target, on two cores of an AMD EPYC:
#
#   C library and allocator     processor time   peak memory
#   glibc                       5.3 s            214 MiB
#   musl                        6.7 s            218 MiB
#   musl with mimalloc 0.1.52   4.6 s            233 MiB
set -euo pipefail
cd "$(dirname "$0")/../.."
target=${1:?missing target} command=${2:?missing command of cargo}; shift 2
archiver="zig ar"
case $target in
# glibc 2.17 is the oldest that Rust supports.
x86_64-unknown-linux-gnu | aarch64-unknown-linux-gnu) zig=${target%%-*}-linux-gnu.2.17 ;;
x86_64-unknown-linux-musl) zig=x86_64-linux-musl ;;
x86_64-apple-darwin | aarch64-apple-darwin) zig=${target%%-*}-macos ;;
x86_64-pc-windows-msvc) zig=x86_64-windows-gnu archiver="zig lib" ;;
*) echo "zig-cargo.sh: unknown target $target" >&2; exit 2 ;;
esac
[ -d "$(rustc --print target-libdir --target "$target")" ] || rustup target add "$target" ||
    { echo "zig-cargo.sh: Rust's standard library for $target is missing: install Rust with rustup" >&2; exit 1; }
toolchain=$(dirname "$(dirname "$(./scripts/tool.sh zig)")")
CARGO_TARGET_DIR=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}/cross")
export CARGO_TARGET_DIR PATH=$toolchain/bin:$PATH
# In a shared directory, a build for one target invalidates the macros of another, and with them everything else.
export CARGO_BUILD_BUILD_DIR=$CARGO_TARGET_DIR/build/$target
export ZIG_GLOBAL_CACHE_DIR=$CARGO_TARGET_DIR/zig ZIG_LOCAL_CACHE_DIR=$CARGO_TARGET_DIR/zig SDKROOT=$toolchain/lib/zig/libc/darwin
export ZIG_TARGET=$zig "CC_${target//-/_}=$PWD/scripts/release/zig-cc.sh" "AR_${target//-/_}=$archiver"
# test.sh sets these for its lints.
unset RUSTC_WORKSPACE_WRAPPER CLIPPY_ARGS
# Macros and build scripts are linked for this machine, even if it is the target.
RUSTC_BOOTSTRAP=1 exec cargo "$command" -Ztarget-applies-to-host --config target-applies-to-host=false \
    --target "$target" --config "target.$target.linker='$PWD/scripts/release/zig-cc.sh'" "$@"
