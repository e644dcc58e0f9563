#!/usr/bin/env bash
# Compares swarm with Docker Swarm on one machine in the same run, and prints the figures for docs/reference/benchmarks.md. Run as root.
#
#   scripts/bench.sh [RUNS] [FAULTS]     RUNS per figure (default 10), FAULTS leaders killed (default 100, for a 99th percentile)
#   scripts/bench.sh storage|idle|network|stacks|proxy|plan
#                                        only the raft log on the disk, an idle cluster, the network between tasks, redeploying
#                                        a stack, the reverse proxy compared with others, or the planner
#   scripts/bench.sh tunnels             only encryption and network policy, compared with wireguard-go and the previous release
#   scripts/bench.sh ship [RUNS]         only deploying a changed line from a laptop, compared with a registry and Docker Swarm
#   scripts/bench.sh api [MANAGERS…]     only requests to managers, with 1, 3, 5 and 7 of them or as many as given
#   scripts/bench.sh volumes [MIB] [RUNS]
#                                        only moving a volume to another host, compared with rsync (default 10240 and 3); the disk
#                                        needs room for two of them
#   scripts/bench.sh restore [SCALE]     only the restore test of a backup, compared with a restore by hand (default 68, which is 1 GB)
#
# LAB_ENGINE=DIR measures another Docker Engine, such as that of `scripts/tool.sh dockerd`, and SWARM_BIN=FILE a release file.
#
# All figures of a comparison are measured alternately (ours, theirs, ours, …) by the same client, with the same image and one
# Engine for each side. Compare the ratios: the absolute times depend on the machine's load.
#
# After the build, the run is stopped when all its processes together use more than 8 GiB, or after 90 minutes. MAX_GIB and
# MAX_MINUTES set other limits.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/lib/common.sh
[ -z "${LAB_ENGINE:-}" ] || PATH=$LAB_ENGINE:$PATH
runs=${1:-10}
faults=${2:-100}
# Builds what a section runs, so that the compiler's memory and time do not count against the limits.
build() { # section
    local supervised=(./scripts/lib/supervise.py --name bench)
    benches() { "${supervised[@]}" cargo bench --locked --profile dist --quiet --no-run "${@/#/--bench=}"; }
    program() { "${supervised[@]}" cargo build --locked --profile dist --quiet; }
    case $1 in
    storage) benches storage ;;
    proxy) [ -n "${BENCH_PROXY:-}" ] || benches proxy ;;
    plan) [ -n "${BENCH_PLAN:-}" ] || benches plan ;;
    api) [ -n "${BENCH_ENGINE:-}" ] || benches engine; [ -n "${SWARM_BIN:-}" ] || program ;;
    network) benches network; [ -n "${SWARM_BIN:-}" ] || program ;;
    tunnels)
        SWARM_PREVIOUS=${SWARM_PREVIOUS:-$("${supervised[@]}" ./scripts/release/previous.sh)}
        export SWARM_PREVIOUS
        [ -n "${SWARM_BIN:-}" ] || program ;;
    idle | volumes | restore | ship | stacks) [ -n "${SWARM_BIN:-}" ] || program ;;
    *) check_count "RUNS, or a section" "$1"; check_count FAULTS "$faults"; benches engine plan storage; [ -n "${SWARM_BIN:-}" ] || program ;;
    esac
}
if [ -z "${BENCH_IS_LIMITED:-}" ]; then
    case $runs in -h | --help | help) sed -n '2,/^set /s/^# \{0,1\}//p' scripts/bench.sh; exit ;; esac
    check_limits
    [ "$EUID" != 0 ] || install_tools
    build "$runs"
    BENCH_IS_LIMITED=1 run_limited bench 8 90 ./scripts/bench.sh "$@"
    exit
fi
# Measures each kind of raft log and plain files alternately, on the file system of the state directories.
storage() {
    local scratch=/var/tmp/swarm-bench-storage table
    mkdir -p "$scratch"
    register_cleanup "$scratch" rm -rf "$scratch"
    table=$(cargo bench --locked --profile dist --quiet --bench storage -- "$scratch" 2>/dev/null)
    rm -rf "$scratch"
    echo "## Raft log"; echo
    echo "\`scripts/bench.sh storage\`; $(machine), $(stat -f -c %T /var/tmp). A commit is append, barrier and floor; \`write + fdatasync\` is the same on plain files."
    echo; echo "$table"
}
# Compares the reverse proxy with HAProxy, nginx and Traefik, where they are available.
proxy() {
    local table missing=() package
    for package in haproxy nginx-light:nginx nghttp2-client:h2load wrk; do
        command -v "${package#*:}" >/dev/null || missing+=("${package%:*}")
    done
    if [ ${#missing[@]} != 0 ]; then
        # The packages' services must not start.
        DEBIAN_FRONTEND=noninteractive RUNLEVEL=1 apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
    fi
    PATH=$PATH:$(dirname "$(./scripts/tool.sh traefik)")
    # BENCH_PROXY and SWARM_BIN name programs that are built already.
    table=$(${BENCH_PROXY:-cargo bench --locked --profile dist --quiet --bench proxy} 2>/dev/null)
    echo "## Reverse proxy"; echo
    echo "\`scripts/bench.sh proxy\`; $(machine). 1 KiB responses, 32 concurrent requests, 1,000 routes; medians of 15 runs of one second, with the median ratio to HAProxy in brackets. The fixed request rate is half of HAProxy's maximum."
    echo; echo "$table"
}
# Measures the planner in process. The benchmark itself covers more cluster sizes.
plan() {
    local table
    table=$(${BENCH_PLAN:-cargo bench --locked --profile dist --quiet --bench plan --} '500 nodes' '5000 nodes' rates change evictions 2>/dev/null)
    echo "## Scheduler"; echo
    echo "\`cargo bench --profile dist --bench plan\`; $(machine). In process, in CPU time. The goals are 2,000,000 placements a second of one service, 300,000 with different constraints for each service, and a change that costs the same with any number of services."
    echo; echo '```'; echo "$table" | sed 1d; echo '```'
}
# Prints a section. Its figures are then copied into the tables of docs/reference/benchmarks.md.
print_section() { echo "$1"; echo; }
machine() { echo "$(nproc) cores, $(awk -F: '/model name/ {print $2; exit}' /proc/cpuinfo | xargs), Linux $(uname -r | cut -d- -f1)"; }
export LAB_NAME=swb LAB_STATE=/var/tmp/swarm-bench
# Measures the CPU time of three idle managers, which includes the time for the lab's simulated network switch.
idle() {
    local windows=3 window=40 hz k used=() times
    hz=$(getconf CLK_TCK)
    # shellcheck disable=SC2016 # The shell in the host expands the command.
    spent() { ./scripts/lab.sh exec "$1" sh -c 'cat /proc/$(cat /run/lab-swarm.pid)/stat' | awk '{print $14 + $15}'; }
    watch() { # HOST…
        times=()
        sleep 30   # lets the background work of the previous step finish
        for _ in $(seq $windows); do
            for k in "$@"; do used[k]=$(spent "$k"); done
            sleep $window
            for k in "$@"; do times[k]+="$(awk -v a="${used[k]}" -v b="$(spent "$k")" -v s=$((window * hz)) 'BEGIN {printf "%.2f", (b-a)/s*100}') "; done
        done
    }
    # shellcheck disable=SC2016 # The shell in the host expands the command.
    row() { # WHAT HOST
        echo "| $1 | $(xargs -n1 <<<"${times[$2]}" | median) % | $(./scripts/lab.sh exec "$2" sh -c 'cat /proc/$(cat /run/lab-swarm.pid)/status' | awk '/VmRSS/ {printf "%.1f MiB", $2/1024}') |"
    }
    watch 1 2 3
    echo "## An idle cluster of three managers"; echo
    echo "\`scripts/bench.sh idle\`; $(machine). CPU time: median of $windows windows of $window s."
    echo; echo "| manager | one core | resident memory |"; echo "|---|---|---|"
    row leader 1; row follower 2; row follower 3
    ./scripts/lab/make-image.sh | ./scripts/lab.sh load 3 /dev/stdin swarm/bench >/dev/null
    swarm 1 service create --quiet --no-resolve-image --name many --replicas 100 --stop-grace-period 0s \
        --constraint node.hostname==host-3 swarm/bench sleep 1000000 >/dev/null
    watch 3
    row "follower with 100 tasks, including usage sampling" 3
    swarm 1 service rm many >/dev/null
    # The containers' shutdown must not affect the next measurement.
    while [ -n "$(docker -H "unix://$(sock 3 docker)" ps --quiet)" ]; do sleep 0.5; done
}
sock() { echo "$LAB_STATE/$LAB_NAME-h$1/sock/$2.sock"; }
swarm() { local k=$1; shift; ./scripts/lab.sh exec "$k" "$SWARM_BIN" "$@"; }
median() { sort -n | awk '{v[NR]=$1} END {print (NR%2) ? v[(NR+1)/2] : (v[NR/2]+v[NR/2+1])/2}'; }
# Chooses the `dist` build, unless SWARM_BIN names a program.
use_dist() {
    install_tools
    export SWARM_BIN=${SWARM_BIN:-${CARGO_TARGET_DIR:-$PWD/target}/dist/swarm}
}
down() { ./scripts/lab.sh down; LAB_NAME=${LAB_NAME}p LAB_STATE=$LAB_STATE-previous ./scripts/lab.sh down; }
tap=
trap '[ -z "$tap" ] || kill "$tap" 2>/dev/null || true; [ "$EUID" != 0 ] || down' EXIT
case "$runs" in
storage) section=$(storage); print_section "$section"; exit ;;
proxy) section=$(proxy); print_section "$section"; exit ;;
plan) section=$(plan); print_section "$section"; exit ;;
api)
    shift
    # BENCH_ENGINE and SWARM_BIN name programs that are built already.
    if [ -z "${BENCH_ENGINE:-}" ]; then
        BENCH_ENGINE=$(cargo bench --locked --profile dist --bench engine --no-run 2>&1 | sed -n 's/.*Executable.*engine.rs (\(.*\))/\1/p')
        [ "${BENCH_ENGINE#/}" != "$BENCH_ENGINE" ] || BENCH_ENGINE=$PWD/$BENCH_ENGINE
        [ -n "${SWARM_BIN:-}" ] || cargo build --locked --profile dist --quiet
    fi
    use_dist
    . scripts/bench/api.sh
    [ $# -gt 0 ] || set -- 1 3 5 7
    section=$(api "$BENCH_ENGINE" "$@"); print_section "$section"; exit ;;
idle)
    use_dist
    ./scripts/lab.sh up 3 --managers 3 >/dev/null
    section=$(idle); print_section "$section"; exit ;;
network)
    use_dist
    . scripts/bench/network.sh
    section=$(network "${2:-100}"); print_section "$section"; exit ;;
tunnels)
    use_dist
    . scripts/bench/network.sh
    . scripts/bench/tunnels.sh
    section=$(tunnels); print_section "$section"; exit ;;
volumes)
    use_dist
    now() { date +%s%N; }
    . scripts/bench/volumes.sh
    section=$(volumes "${2:-10240}" "${3:-3}"); print_section "$section"; exit ;;
restore)
    use_dist
    . scripts/bench/restore.sh
    section=$(restore "${2:-68}"); print_section "$section"; exit ;;
ship)
    use_dist
    now() { date +%s%N; }
    . scripts/bench/ship.sh
    section=$(set -e; ship "${2:-7}"); print_section "$section"; exit ;;
stacks)
    use_dist
    now() { date +%s%N; }
    . scripts/bench/stacks.sh
    # Docker Swarm refuses engines with --live-restore.
    LAB_DOCKERD='' ./scripts/lab.sh hosts 2
    for k in 1 2; do ./scripts/lab/make-image.sh | ./scripts/lab.sh load $k /dev/stdin swarm/bench >/dev/null; done
    swarm 1 init --advertise-addr 10.99.0.1 >/dev/null
    docker -H "unix://$(sock 2 docker)" swarm init --advertise-addr 10.99.0.2 >/dev/null
    section=$(stacks); print_section "$section"; exit ;;
esac
# The benches are built first, because their build leaves an unstripped binary behind.
program=$(cargo bench --locked --profile dist --bench engine --bench plan --no-run 2>&1 | sed -n 's/.*Executable.*engine.rs (\(.*\))/\1/p')
[ -n "${SWARM_BIN:-}" ] || cargo build --locked --profile dist --quiet
use_dist
now() { date +%s%N; }
p99() { sort -n | awk '{v[NR]=$1} END {i=int(NR*0.99+0.999999); print v[i]}'; }
worst() { sort -n | tail --lines=1; }
echo "hosts: 1-3 run swarm, 4 runs Docker Swarm" >&2
./scripts/lab.sh down
# Docker Swarm must not query an unreachable registry for every task, and refuses engines with --live-restore.
LAB_DOCKERD='' DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1 ./scripts/lab.sh hosts 4
./scripts/lab/make-image.sh >"$LAB_STATE/image.tar"
for k in 1 2 3 4; do ./scripts/lab.sh load $k "$LAB_STATE/image.tar" swarm/bench >/dev/null; done
# The hosts have another current directory, so that the path must be absolute.
[ "${program#/}" != "$program" ] || program=$PWD/$program
# The benchmark runs as a proxy between our daemon and its engine, and records each request for a container.
./scripts/lab.sh exec 1 mv /run/docker.sock /run/engine.sock
./scripts/lab.sh exec 1 "$program" tap /run/docker.sock /run/engine.sock "$LAB_STATE/tap.log" >/dev/null 2>&1 &
tap=$!
until ./scripts/lab.sh exec 1 test -S /run/docker.sock; do
    kill -0 "$tap" 2>/dev/null || { echo "the proxy in front of the engine has exited: $program" >&2; exit 1; }
    sleep 0.05
done
swarm 1 init --advertise-addr 10.99.0.1 >/dev/null
docker -H "unix://$(sock 4 docker)" swarm init --advertise-addr 10.99.0.4 >/dev/null
docker -H "unix://$(sock 4 docker)" network create --driver overlay bench >/dev/null
beside=$("$program" compare --ours "$(sock 1 swarm)" "$(sock 1 docker)" --theirs "$(sock 4 docker)" "$(sock 4 docker)" \
    --log "$LAB_STATE/tap.log" --image swarm/bench --network bench --runs "$runs")
print_section "## Starting containers

\`scripts/bench.sh $runs\`; $(machine), Docker Engine $(docker -H "unix://$(sock 1 docker)" version --format '{{.Server.Version}}'). Medians of $runs runs.

$beside"

echo "idle and failover with three managers" >&2
# Docker Swarm stops here, because its CPU time would count as ours.
./scripts/lab.sh stop 4
for k in 2 3; do
    swarm $k join --token "$(swarm 1 join-token --quiet manager)" 10.99.0.1:2377 >/dev/null
done
managing() { swarm "$1" node ls --format '{{.ManagerStatus}}' 2>/dev/null | grep -cE 'Leader|Reachable' || true; }
# A restarted daemon is no manager at first: wait until every manager sees all three.
settle() {
    for k in 1 2 3; do
        until [ "$(managing $k)" = 3 ] && [ "$(swarm $k node ls --format '{{.Status}}' 2>/dev/null | grep -c Ready)" = 3 ]; do sleep 0.2; done
    done
}
leading() { swarm 1 node ls --format '{{.Hostname}} {{.ManagerStatus}}' | awk '$2 == "Leader" {print $1}'; }
settle
section=$(idle); print_section "$section"
failover=()
for run in $(seq "$faults"); do
    leader=$(leading); leader=${leader##*[!0-9]}
    other=$(( leader % 3 + 1 ))
    # The client repeats its write until the first success; the time from the kill to that success is the result.
    ./scripts/lab.sh kill "$leader" daemon --no-wait
    began=$(now)
    until echo x | docker -H "unix://$(sock $other swarm)" config create "f$run-$RANDOM" - >/dev/null 2>&1; do :; done
    failover+=($(( ($(now) - began) / 1000000 )))
    ./scripts/lab.sh start "$leader" daemon
    settle
done

echo "an unreachable host: $runs times" >&2
# Cuts the link of a host that runs a task but does not lead, and measures the time until the replacement runs.
replaced=()
running() { docker -H "unix://$1" service ps probe --filter desired-state=running --format '{{.Node}} {{.CurrentState}}' 2>/dev/null | awk '$2 == "Running" {print $1}'; }
for run in $(seq "$runs"); do
    swarm 1 service create --quiet --no-resolve-image --name probe --network host --constraint "node.hostname!=$(leading)" \
        swarm/bench sleep 1000000 >/dev/null
    from=$(running "$(sock 1 swarm)"); host=${from##*[!0-9]}; other=$(( host % 3 + 1 ))
    ./scripts/lab.sh cut "$host"
    began=$(now)
    until to=$(running "$(sock $other swarm)"); [ -n "$to" ] && [ "$to" != "$from" ]; do :; done
    replaced+=($(( ($(now) - began) / 1000000 )))
    ./scripts/lab.sh mend "$host"
    settle
    swarm $other service rm probe >/dev/null
done

print_section "## Failover and size

\`scripts/bench.sh $runs $faults\`; $(machine).

| what | figure |
|---|---|
| leader killed (\`kill -9\`) to next write acknowledged, client start included: median, 99th percentile, worst of $faults | $(printf '%s\n' "${failover[@]}" | median) ms, $(printf '%s\n' "${failover[@]}" | p99) ms, $(printf '%s\n' "${failover[@]}" | worst) ms |
| host disconnected to replacement task running (host network), as a client sees it: median, worst of $runs | $(printf '%s\n' "${replaced[@]}" | median) ms, $(printf '%s\n' "${replaced[@]}" | worst) ms |
| release binary | $(awk -v b="$(stat -c %s "$SWARM_BIN")" 'BEGIN {printf "%.1f MB", b/1e6}') |"
section=$(plan); print_section "$section"
section=$(storage); print_section "$section"
