#!/bin/bash
# The fault campaign: PostgreSQL, an application and their clients on the lab, with generated faults, judged by six oracles.
# `scripts/campaign.sh --help` lists the options. SWARM_BIN names the program; without it, the debug build is made and used.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/lib/common.sh
export PYTHONPATH=$PWD/tests
campaign=(python3 -Bum campaign "$@")
[[ $# != 0 && ! " $* " =~ \ (-h|--help|--list|--judge)\  ]] || exec "${campaign[@]}"
# A mistake in the arguments shows before a long build.
"${campaign[@]}" --list >/dev/null
install_tools
install_campaign_tools
if [ -z "${SWARM_BIN:-}" ]; then
    cargo build --locked --workspace --profile test --bins
    export SWARM_BIN=${CARGO_TARGET_DIR:-target}/debug/swarm
fi
[ -z "${SUPERVISE_CLEANUPS:-}" ] || exec "${campaign[@]}"
exec ./scripts/lib/supervise.py --name campaign "${campaign[@]}"
