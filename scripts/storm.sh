#!/bin/bash
# Load test: 1,000 simulated nodes repeatedly report the states of 10,000 tasks to three real managers in the lab. The nodes use
# the agents' protocol but have no engine. The test fails if an election occurs, or if a manager needs more than 1 GiB.
#
#   scripts/storm.sh [NODES] [SECONDS] [TASKS]   1000 nodes; each task is reported every SECONDS (default 1); 10 tasks a node
#
# Then it prints how long the dashboard takes to render all tasks, and its CPU cost on a manager: scripts/storm.sh 50 1 100
#
# Memory grows with nodes times tasks. After the build, the run is stopped when all its processes together use more than 8 GiB,
# or after 15 minutes. MAX_GIB and MAX_MINUTES set other limits.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/lib.sh
usage() { sed -n '2,/^set /s/^# \{0,1\}//p' scripts/storm.sh; }
case ${1:-} in -h | --help | help) usage; exit ;; esac
export CROWD=${1:-1000} CROWD_SECONDS=${2:-1} CROWD_TASKS=${3:-10}
check_count NODES "$CROWD"; check_count SECONDS "$CROWD_SECONDS"; check_count TASKS "$CROWD_TASKS"
check_limits
# Real nodes have their own processors. The simulated ones share them with the managers, and must still send heartbeats in time.
export LAB_LOW_PRIORITY=1
install_tools
install_browser
test=(cargo test --locked --release --quiet --test e2e)
./scripts/supervise.py --name storm "${test[@]}" --no-run
run_limited storm 8 15 "${test[@]}" -- --exact storm::a_storm_of_reports_moves_no_leader --nocapture
