#!/bin/bash
# From a bare Debian machine with cargo to a running cluster of one node, with a service that containers find by name.
#
#   scripts/quickstart.sh          installs and starts a Docker Engine if none runs, builds swarm, and leaves the cluster running
#   scripts/quickstart.sh --down   removes everything that the first command created
#
# The script builds the development profile, which takes half of the time; README.md describes the real installation.
# SWARM_BIN=PATH uses an existing binary instead.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/lib/common.sh
[ "$(id -u)" = 0 ] || { echo "quickstart: run as root: it starts a Docker Engine and creates network interfaces" >&2; exit 1; }
ENGINE=/var/run/docker.sock
SCRATCH=/var/tmp/swarm-quickstart
NODE_FILE=/var/lib/swarm/node.json
ENGINE_TAG=$SCRATCH/engine DAEMON_TAG=$SCRATCH/daemon
TARGET=$(realpath -m "${CARGO_TARGET_DIR:-target}")
SWARM=${SWARM_BIN:-$TARGET/debug/swarm}
step=0
say() { step=$((step + 1)); printf '\n\033[1m%s/6  %s\033[0m\n' $step "$*"; }
# shellcheck disable=SC2001 # sed replaces the binary's path in the whole command line, which ${*//…} does word by word.
run() { printf '\033[2m$ %s\033[0m\n' "$(sed "s#$SWARM#swarm#g" <<<"$*")"; "$@"; }

down() {
    local pid
    # Containers exist only if the engine has worked before.
    [ ! -f "$SCRATCH/dockerd.pid" ] || [ ! -f "$SCRATCH/image-is-ours" ] || engine || restart_engine
    # A swarm that existed before must not be removed.
    if [ -f "$SCRATCH/swarm-is-ours" ]; then
        [ ! -e "$NODE_FILE" ] || daemon || restart_daemon
        timeout 60 "$SWARM" service rm web >/dev/null 2>&1 || true
        timeout 60 "$SWARM" leave --force || true
        # The background supervisor passes the signal on, and ends with the daemon. It locks its PID file while it runs.
        pid=
        [ ! -s /run/swarm/daemon.pid ] || flock --nonblock /run/swarm/daemon.pid true || pid=$(cat /run/swarm/daemon.pid)
        # `init` starts the systemd unit where one is installed.
        [ -n "$pid" ] || [ ! -d /run/systemd/system ] || systemctl stop swarm.service 2>/dev/null || true
        stop_processes quickstart "$DAEMON_TAG" "$pid"
        # A killed daemon leaves its socket behind.
        daemon || rm -f /run/swarm/swarm.sock
    fi
    if [ -f "$SCRATCH/image-is-ours" ] && engine; then
        remove_containers
        docker -H "unix://$ENGINE" image rm --force quickstart/web >/dev/null 2>&1 || true
    fi
    if [ -f "$SCRATCH/dockerd.pid" ]; then
        pid=$(grep -xFf "$SCRATCH/dockerd.pid" <<<"$(tagged_processes "$ENGINE_TAG")") || true
        stop_processes quickstart "$ENGINE_TAG" "$pid"
    fi
    if [ -f "$SCRATCH/state-is-ours" ] && [ ! -S /run/swarm/swarm.sock ]; then rm -rf /var/lib/swarm; fi
    rm -rf "$SCRATCH"
    unregister_cleanup "$SCRATCH"
    echo "quickstart: removed everything that it created"
}

# Replaces an engine that has crashed or hangs: only an engine can remove the mounts and interfaces of its containers.
restart_engine() {
    kill_processes quickstart tagged_processes "$ENGINE_TAG"
    # The engine takes a killed process for a running one until that is reaped.
    [ "$(cat /run/docker.pid 2>/dev/null)" != "$(cat "$SCRATCH/dockerd.pid")" ] || rm -f /run/docker.pid /run/docker/containerd/containerd.pid
    (start_engine) >/dev/null || { echo "quickstart: the engine's containers may remain: repeat --down when it can start" >&2; exit 1; }
}

# Replaces a daemon that has crashed or hangs: only a daemon can leave the swarm, which removes its networks and nftables rules.
restart_daemon() {
    kill_processes quickstart tagged_processes "$DAEMON_TAG"
    PROCESS_TAG=$DAEMON_TAG "$SWARM" daemon --background || return 0
    for _ in $(seq 100); do ! daemon || break; sleep 0.1; done
}

# Removes the containers of the image that the daemon has not removed. The engine thaws a paused container when it kills it.
remove_containers() {
    local deadline=$((SECONDS + KILL_TIMEOUT_SECONDS)) names
    while names=$(timeout 10 docker -H "unix://$ENGINE" ps --all --filter ancestor=quickstart/web --format '{{.Names}}'); [ -n "$names" ]; do
        [ $SECONDS -le $deadline ] || { echo "quickstart: cannot remove these containers; try 'docker rm --force': $names" >&2; exit 1; }
        timeout 20 xargs docker -H "unix://$ENGINE" rm --force <<<"$names" >/dev/null 2>&1 || sleep 0.2
    done
}

engine() { timeout 10 docker -H "unix://$ENGINE" version >/dev/null 2>&1; }
daemon() { timeout 10 "$SWARM" info >/dev/null 2>&1; }

start_engine() {
    engine && { echo "using the running engine"; return; }
    echo "no engine responds at $ENGINE: starting one"
    PROCESS_TAG=$ENGINE_TAG setsid dockerd -H "unix://$ENGINE" >"$SCRATCH/dockerd.log" 2>&1 </dev/null &
    local pid=$! deadline=$((SECONDS + 120))
    echo "$pid" >"$SCRATCH/dockerd.pid"
    while [ $SECONDS -lt $deadline ] && kill -0 "$pid" 2>/dev/null; do engine && return; sleep 0.1; done
    tail -5 "$SCRATCH/dockerd.log" >&2
    echo "quickstart: the Docker Engine exited or did not respond within 120 s" >&2
    exit 1
}

# Prints how long a first build takes, from a fast processor to a slow one (docs/reference/benchmarks.md#builds).
# The largest crates depend on each other, so further cores gain little.
build_minutes() { case $(nproc) in 1) echo "7 to 15" ;; 2) echo "4 to 8" ;; *) echo "3 to 6" ;; esac; }

# Reads cargo's JSON messages, and prints a line at most every ten seconds. swarm's own crates are three fifths of the work.
show_progress() { # all crates, as `cargo tree` lists them
    local message own others built_own=0 built_others=0 began=$SECONDS shown=$SECONDS
    local -A built=()
    own=$(grep -cF ' (/' <<<"$1") others=$(grep -cvF ' (/' <<<"$1")
    while read -r message; do
        [[ $message != *'"custom-build"'* && $message =~ \"compiler-artifact\",\"package_id\":\"([^\"]*) ]] || continue
        [ -z "${built[${BASH_REMATCH[1]}]:-}" ] || continue
        built[${BASH_REMATCH[1]}]=1
        case ${BASH_REMATCH[1]} in path+*) built_own=$((built_own + 1)) ;; *) built_others=$((built_others + 1)) ;; esac
        ((SECONDS - shown >= 10 || ${#built[@]} == own + others)) || continue
        shown=$SECONDS
        printf '%3d %% after %d:%02d: %d of %d dependencies, %d of %d crates of swarm\n' $((40 * built_others / others + 60 * built_own / own)) \
            $(((shown - began) / 60)) $(((shown - began) % 60)) $built_others "$others" $built_own "$own"
    done
}

build() {
    local crates
    speed_up_first_build
    echo "downloading the sources of missing dependencies"
    crates=$(cargo tree --locked --quiet --color never --edges normal,build --prefix none | sed 's/ (\*)$//' | sort -u)
    cargo build --locked --quiet --message-format json-render-diagnostics | show_progress "$crates"
}

case $* in
'') ;;
--down) down; exit 0 ;;
*) echo "quickstart: unexpected '$*': run it without arguments, or with --down" >&2; exit 2 ;;
esac
if [ -e "$NODE_FILE" ]; then
    echo "quickstart: this machine is already in a swarm: run 'scripts/quickstart.sh --down' if this script created it, or 'swarm leave'" >&2
    exit 1
fi
if [ -z "${SWARM_BIN:-}" ]; then
    command -v cargo >/dev/null || { echo "quickstart: cargo is not in root's PATH: install Rust, or set SWARM_BIN" >&2; exit 1; }
    [ -x "$SWARM" ] || echo "Step 3 builds swarm, which takes $(build_minutes) minutes on this machine. The other steps take about a minute."
fi
mkdir -p "$SCRATCH"
register_cleanup "$SCRATCH" env SWARM_BIN="$SWARM" ./scripts/quickstart.sh --down
[ -e /var/lib/swarm ] || : >"$SCRATCH/state-is-ours"
say "Installing what is missing of Docker, nftables, iptables, iproute2, a C compiler and BusyBox"
install_node_tools
say "Starting a Docker Engine"
start_engine
if [ -n "${SWARM_BIN:-}" ]; then
    say "swarm: $SWARM_BIN"
else
    say "Building swarm"
    build
fi
say "Creating a cluster, and a small image that needs no registry"
: >"$SCRATCH/image-is-ours"
./scripts/lab/make-image.sh | docker -H "unix://$ENGINE" import - quickstart/web
address=$(ip -4 -o route get 192.0.2.1 2>/dev/null | sed -n 's/.* src \([0-9.]*\).*/\1/p')
# `init` starts the daemon even if the command then fails, so the marker file is written first.
[ -S /run/swarm/swarm.sock ] || : >"$SCRATCH/swarm-is-ours"
PROCESS_TAG=$DAEMON_TAG run "$SWARM" init --advertise-addr "${address:-127.0.0.1}"
say "Creating a service"
run "$SWARM" service create --name web --replicas 3 --no-resolve-image quickstart/web \
    sh -c 'hostname > /www/index.html; exec httpd -f -p 80 -h /www'
run "$SWARM" service ls
run "$SWARM" service ps web
say "Resolving the service's name from a container"
one=$(docker -H "unix://$ENGINE" ps --quiet --filter label=com.docker.swarm.service.name=web | sed -n 1p)
run docker -H "unix://$ENGINE" exec "$one" nslookup tasks.web
run docker -H "unix://$ENGINE" exec "$one" wget -q -O - http://web/
printf '\n\033[1mWhat to try next\033[0m\n'
cat <<NEXT
  $SWARM service scale web=5             scale the service
  $SWARM service logs web                show its logs
  $SWARM join-token worker               print the command that joins another host
  docker -H unix:///run/swarm/swarm.sock service ls     the stock client, unchanged
  scripts/quickstart.sh --down           remove everything
NEXT
echo "quickstart: ok"
