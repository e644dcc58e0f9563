#!/bin/bash
# Builds the C library, and installs it below a prefix.
#
#   scripts/release/library.sh PREFIX [ROOT]   libcontainerv, containerv.h and containerv.pc in PREFIX, below the directory ROOT if given
set -euo pipefail
umask 022
[ $# -ge 1 ] || { sed -n '2,5s/^# \{0,1\}//p' "$0" >&2; exit 2; }
cd "$(dirname "$0")/../.."
prefix=$1 to=${2:-}$1 target=${CARGO_TARGET_DIR:-target}
# With unwinding, so that the exported functions can catch panics. The linker flag sets the soname.
cargo rustc --locked --package swarm-c --profile c --crate-type cdylib,staticlib -- \
    -C link-arg=-Wl,-soname,libcontainerv.so.0
mkdir -p "$to"/lib/pkgconfig "$to/include"
install --mode=644 "$target/c/libcontainerv.so" "$to/lib/libcontainerv.so.0"
install --mode=644 "$target/c/libcontainerv.a" "$to/lib/libcontainerv.a"
ln --symbolic --force libcontainerv.so.0 "$to/lib/libcontainerv.so"
install --mode=644 src/clients/c/containerv.h "$to/include/containerv.h"
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | sed -n 1p)
sed -e "s#@PREFIX@#$prefix#" -e "s#@VERSION@#$version#" scripts/package/containerv.pc >"$to/lib/pkgconfig/containerv.pc"
