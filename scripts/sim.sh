#!/bin/bash
# Deterministic simulation: managers, or whole clusters, in one thread on simulated time, network and disks, with faults
# derived from a seed. A failure prints the seed, the faults that are needed for it, and the command that repeats the run.
#
#   scripts/sim.sh                          100 seeds of managers, on all cores
#   scripts/sim.sh --profile cluster        30 seeds of whole clusters: agents, engines, users; also: big, raft
#   scripts/sim.sh --profile stability      200 seeds of generated faults, in pairs and during operations, under five oracles
#   scripts/sim.sh --singles all|'WORD…'    every single generated fault, or those whose names contain these words
#   scripts/sim.sh --case NAME              one generated case, e.g. 1+2,daemon.hung.writer.100@0,update@15 (tests/sim/case.rs)
#   scripts/sim.sh --seeds N [--first S]    N seeds, starting at S (default 1)
#   scripts/sim.sh --seed S [--only 2,5]    one seed; with --only, just these faults of its timeline
#   scripts/sim.sh --bug NAME               with an injected bug (src/base/env/faults.rs)
#   scripts/sim.sh --log FILTER             with the members' logs, e.g. swarm=debug
set -euo pipefail
cd "$(dirname "$0")/.."
usage() { sed -n '2,13s/^# \{0,1\}//p' "$0" >&2; exit 2; }
export SIM_PROFILE=raft
while [ $# -gt 0 ]; do
    [ $# -ge 2 ] || usage
    case $1 in
        --seeds) export SIM_SEEDS=$2 ;;
        --first) export SIM_FIRST=$2 ;;
        --seed) export SIM_SEED=$2 ;;
        --only) export SIM_ONLY=$2 ;;
        --bug | --canary) export SIM_CANARY=$2 ;;
        --log) export SIM_LOG=$2 ;;
        --singles) export SIM_SINGLES=$2 SIM_PROFILE=singles ;;
        --case) export SIM_CASES=$2 SIM_PROFILE=case ;;
        --profile) SIM_PROFILE=$2 ;;
        *) usage ;;
    esac
    shift 2
done
build=()
case $SIM_PROFILE in
    raft) test=raft_invariants_hold_for_any_seed seeds=100 ;;
    cluster) test=cluster_invariants_hold_for_any_seed seeds=30 ;;
    stability) test=stability::the_oracles_hold_for_any_seed seeds=200 ;;
    singles) test=stability::the_oracles_hold_for_every_single_fault seeds=0 ;;
    case) test=stability::the_oracles_hold_in_named_cases seeds=0 ;;
    big)
        # The optimised build takes minutes longer, but each run then takes a quarter of the time.
        test=invariants_hold_in_a_big_cluster seeds=2
        build=(--config profile.dev.package.swarm.opt-level=1 --config profile.dev.package.swarm.debug=false) ;;
    *) echo "unknown profile $SIM_PROFILE: expected raft, cluster, stability or big" >&2; exit 2 ;;
esac
export SIM_SEEDS=${SIM_SEEDS:-$seeds}
exec cargo test --locked --workspace --quiet "${build[@]}" --test sim -- --exact "$test" --nocapture
