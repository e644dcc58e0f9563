#!/bin/bash
# Soak test: three managers and a worker in the lab deploy, build, run cron jobs, restart tasks, update a standby copy, renew
# certificates and serve requests without pause. The test fails if memory, open files, disk space, firewall rules, the engine's
# objects or the time of a planning pass keep growing.
#
#   scripts/stages/soak.sh [MINUTES]   30 minutes; a run of less than 15 only prints its measurements
#
# A daemon's memory may rise by 4 MiB between the last two thirds of the run. A manager first fills its history of 4,096 events,
# about 5 MiB, and then its memory rises and falls with each snapshot cycle. A worker's grows until its history of usage is full.
# Images are pruned after every tenth build. The state directory is measured without the audit log and the cluster images, which are
# kept for longer than the test runs.
#
# It tests the `dist` build, or the program that SWARM_TEST_PROGRAM names.
#
# After the build, the run is stopped when all its processes together use more than 8 GiB, or 15 minutes after its planned end.
# MAX_GIB and MAX_MINUTES set other limits.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/lib/common.sh
usage() { sed -n '2,/^set /s/^# \{0,1\}//p' scripts/stages/soak.sh; }
case ${1:-} in -h | --help | help) usage; exit ;; esac
export SOAK_MINUTES=${1:-30}
check_count MINUTES "$SOAK_MINUTES"
check_limits
install_tools
if [ -z "${SWARM_TEST_PROGRAM:-}" ]; then
    ./scripts/lib/supervise.py --name soak cargo build --locked --profile dist --quiet
    SWARM_TEST_PROGRAM=$(realpath "${CARGO_TARGET_DIR:-target}")/dist/swarm
    export SWARM_TEST_PROGRAM
fi
test=(cargo test --locked --workspace --quiet --test e2e)
./scripts/lib/supervise.py --name soak "${test[@]}" --no-run
run_limited soak 8 $((SOAK_MINUTES + 15)) "${test[@]}" -- --exact soak::resource_usage_levels_off --nocapture
