#!/bin/bash
# Load test: three real managers in the lab carry simulated nodes, which use the agents' protocol but have no engine. Many small
# stacks and three large services are deployed, all tasks are reported, the leader is killed, and a tenth of the nodes fails. The
# test fails if load causes an election or ends a session, a healthy task gets a replacement, or a manager needs more than 1 GiB
# (1.5 above 1,000 nodes).
#
#   scripts/stages/storm.sh [NODES] [SECONDS] [TASKS]   1000 nodes; each task is reported every SECONDS (default 1); 30 tasks a node
#
# Nine tenths of the tasks belong to stacks of four services with a network and a published port, the others to the large services.
# Three nodes are ingress nodes. The leader is killed while the last reports are still being committed.
#
# Up to 5,000 tasks, it also prints how long the dashboard takes to render them, and its CPU cost: scripts/stages/storm.sh 50 1 100
#
# After the build, the run is stopped when all its processes together use more than 8 GiB, or after 30 minutes.
# MAX_GIB and MAX_MINUTES set other limits.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/lib/common.sh
usage() { sed -n '2,/^set /s/^# \{0,1\}//p' scripts/stages/storm.sh; }
case ${1:-} in -h | --help | help) usage; exit ;; esac
export CROWD=${1:-1000} CROWD_SECONDS=${2:-1} CROWD_TASKS=${3:-30}
check_count NODES "$CROWD"; check_count SECONDS "$CROWD_SECONDS"; check_count TASKS "$CROWD_TASKS"
check_limits
# Real nodes have their own processors. The simulated ones share them with the managers, and must still send heartbeats in time.
export LAB_LOW_PRIORITY=1
# A simulated node may have a connection to each manager.
ulimit -n "$(ulimit -Hn)"
install_tools
install_browser
test=(cargo test --locked --profile dist --quiet --test e2e)
./scripts/lib/supervise.py --name storm "${test[@]}" --no-run
run_limited storm 8 30 "${test[@]}" -- --exact storm::a_storm_of_reports_moves_no_leader --nocapture
