#!/bin/bash
# Builds the previous release, from the commit that tests/mixed/previous names, and prints the path of its binary. The target
# directory caches the binary by commit.
set -euo pipefail
cd "$(dirname "$0")/../.."
commit=$(cat tests/mixed/previous)
kept=$(realpath -m "${CARGO_TARGET_DIR:-target}")/previous/$commit
if [ ! -x "$kept/swarm" ]; then
    git cat-file -e "$commit^{commit}" 2>/dev/null || {
        echo "the previous release, commit $commit (tests/mixed/previous), is not in this clone: fetch the whole history" \
            "(git fetch --unshallow)" >&2
        exit 1
    }
    # Outside this workspace, to which cargo would otherwise add the package.
    tree=$(mktemp -d)
    trap 'rm -rf "$tree"' EXIT
    git archive "$commit" | tar -x -C "$tree"
    (
        cd "$tree"
        unset RUSTC_WORKSPACE_WRAPPER
        CARGO_TARGET_DIR=target CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=0 cargo build --locked --quiet --bin swarm
    ) >&2
    mkdir -p "$kept"
    cp "$tree/target/debug/swarm" "$kept/swarm.new"
    mv "$kept/swarm.new" "$kept/swarm"
fi
echo "$kept/swarm"
