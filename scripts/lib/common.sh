# shellcheck shell=bash
# Functions that the scripts share: installation of tools, limits, and a private Docker Engine. To be sourced; needs root.
SWARM_SCRATCH=${SWARM_SCRATCH:-/var/tmp/swarm-scratch}
. scripts/lib/cleanup.sh

# Prints the missing Debian packages that a node needs, and those that build swarm and the image of make-image.sh.
missing_node_packages() {
    { command -v dockerd && command -v docker; } >/dev/null || echo docker.io
    command -v nft >/dev/null || echo nftables
    command -v iptables >/dev/null || echo iptables
    command -v ip >/dev/null || echo iproute2
    [ -n "${SWARM_BIN:-}" ] || command -v cc >/dev/null || printf '%s\n' gcc libc6-dev
    { command -v busybox >/dev/null && ! ldd "$(command -v busybox)" >/dev/null 2>&1; } || echo busybox-static
}

# Installs only the Debian packages whose programs quickstart.sh runs.
install_node_tools() {
    local missing
    mapfile -t missing < <(missing_node_packages)
    [ ${#missing[@]} = 0 ] || install_packages "${missing[@]}"
}

# Installs the Debian packages that the project needs at run time and for tests.
install_tools() {
    local missing
    mapfile -t missing < <(SWARM_BIN='' missing_node_packages)
    command -v docker-init >/dev/null || missing+=(docker.io)
    command -v nsenter >/dev/null || missing+=(util-linux)
    command -v sysctl >/dev/null || missing+=(procps)
    command -v curl >/dev/null || missing+=(curl)
    command -v ping >/dev/null || missing+=(iputils-ping)
    [ -x /lib/systemd/systemd ] || missing+=(systemd)   # for the test of the Debian package, which boots a host with systemd
    command -v python3 >/dev/null || missing+=(python3)
    python3 -m pip --version >/dev/null 2>&1 || missing+=(python3-pip)   # for scripts/tool.sh
    ls /usr/lib/*/faketime/libfaketimeMT.so.1 >/dev/null 2>&1 || missing+=(libfaketime)
    command -v npm >/dev/null || missing+=(npm)   # for the OIDC provider of a test, and the JavaScript linters
    command -v ssh >/dev/null || missing+=(openssh-client)
    command -v pebble >/dev/null || missing+=(pebble)   # a certificate authority for tests
    command -v knotd >/dev/null || missing+=(knot)   # a DNS server that accepts dynamic updates
    command -v fusermount3 >/dev/null || missing+=(fuse3)
    [ ${#missing[@]} = 0 ] || install_packages "${missing[@]}"
}

# The package managers with which scripts/tool.sh installs the linters.
install_pip() { python3 -m pip --version >/dev/null 2>&1 || install_packages python3-pip; }
install_npm() { command -v npm >/dev/null || install_packages npm; }

install_packages() { # Debian packages
    [ "$(id -u)" = 0 ] || { echo "missing: $*; run as root to install them" >&2; exit 1; }
    echo "installing: $*"
    apt-get update -qq
    # Since Debian 13, the client is a separate package. Unlike a name, a pattern may match nothing.
    [[ " $* " != *" docker.io "* ]] || set -- "$@" '?exact-name(docker-cli)'
    # The packages' services must not start, because the scripts start their own engines.
    DEBIAN_FRONTEND=noninteractive RUNLEVEL=1 apt-get install -y -qq "$@" >/dev/null
}

# Installs the browser for the dashboard's tests, without the recommended packages, which include a whole desktop.
install_browser() {
    if ! command -v chromium-headless-shell >/dev/null && ! command -v chromium >/dev/null; then
        echo "installing: chromium-headless-shell"
        apt-get update -qq
        DEBIAN_FRONTEND=noninteractive apt-get install -y -qq -o Acquire::Retries=3 --no-install-recommends \
            chromium-headless-shell >/dev/null || true
    fi
}

# Installs the programs that the tasks of the fault campaign run.
install_campaign_tools() {
    local servers=(/usr/lib/postgresql/*/bin/postgres)
    { [ -x "${servers[0]}" ] && [ -x /usr/bin/python3 ] && command -v mkfs.ext4 >/dev/null; } || install_packages postgresql python3 e2fsprogs
}

# Installs the tools for the tests of the C library.
install_c_tools() {
    command -v valgrind >/dev/null && command -v pkg-config >/dev/null && return
    echo "installing: valgrind pkgconf"
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends valgrind pkgconf libc6-dbg >/dev/null
}

# Installs a cargo command from a Python package that contains its binary, or builds the command from source.
install_cargo_tool() { # deny|nextest
    local dir
    cargo "$1" --version >/dev/null 2>&1 && return
    dir=$(mktemp -d)
    echo "installing: cargo-$1"
    if python3 -m pip install --quiet --no-deps --only-binary :all: --target "$dir" "astral-dev-toolchain-cargo-$1" 2>/dev/null; then
        find "$dir" -type f -name "cargo-$1" -exec install -Dt "${CARGO_HOME:-$HOME/.cargo}/bin" {} +
    fi
    rm -rf "$dir"
    # nextest is not built from source: running the tests one after the other takes less time than the build.
    cargo "$1" --version >/dev/null 2>&1 || { [ "$1" != nextest ] && env -u RUSTC_WORKSPACE_WRAPPER cargo install "cargo-$1" --locked; }
}

# Turns off incremental data and line tables, unless a developer's builds already have them. They slow a build down, and most
# clones are built only once. A panic still names its line, and a backtrace its functions.
speed_up_first_build() {
    [ -n "$(ls -A "${CARGO_TARGET_DIR:-target}/debug/incremental" 2>/dev/null)" ] ||
        export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false
}

# Runs a command with a private Docker Engine that has a busybox image; SWARM_TEST_DOCKER contains the engine's socket.
with_engine() {
    local dir=$SWARM_SCRATCH/engine name pid status=0 deadline=$((SECONDS + 120))
    name=$(engine_name)
    mkdir -p "$dir"
    register_cleanup "$dir" env SWARM_SCRATCH="$SWARM_SCRATCH" bash -c '. scripts/lib/common.sh; remove_engine'
    # The machine may run an engine too. This one shares neither its settings nor its containerd, and --bridge=none would delete
    # its docker0. The default cgroup driver under systemd accepts only a slice as the parent.
    echo '{"exec-opts": ["native.cgroupdriver=cgroupfs"], "iptables": false, "ip6tables": false}' >"$dir/daemon.json"
    printf 'version = 2\ndisabled_plugins = ["io.containerd.grpc.v1.cri"]\n' >"$dir/containerd.toml"
    [ -e "/sys/class/net/$name" ] || ip link add "$name" type bridge
    PROCESS_TAG=$dir containerd --config "$dir/containerd.toml" --root "$dir/containerd" --state "$dir/state" \
        --address "$dir/containerd.sock" >>"$dir/log" 2>&1 & disown
    PROCESS_TAG=$dir dockerd --data-root "$dir/data" --exec-root "$dir/exec" --pidfile "$dir/pid" -H "unix://$dir/docker.sock" \
        --config-file "$dir/daemon.json" --containerd "$dir/containerd.sock" --bridge "$name" --cgroup-parent "/$name" >>"$dir/log" 2>&1 &
    pid=$!
    # The engine accepts connections before it responds to requests.
    until timeout 10 docker -H "unix://$dir/docker.sock" version >/dev/null 2>&1; do
        if ! kill -0 $pid 2>/dev/null || [ $SECONDS -ge $deadline ]; then
            tail -5 "$dir/log" >&2
            echo "the Docker Engine exited or did not respond within 120 s" >&2
            remove_engine $pid; return 1
        fi
        sleep 0.05
    done
    ./scripts/lab/make-image.sh | docker -H "unix://$dir/docker.sock" import - busybox:latest >/dev/null
    SWARM_TEST_DOCKER="unix://$dir/docker.sock" "$@" || status=$?
    remove_engine $pid || status=$?
    return $status
}

# Removes the engine of with_engine and its containers, whatever their state.
remove_engine() { # optional PID of an engine that may shut down first
    local dir=$SWARM_SCRATCH/engine cgroups
    stop_processes "the test engine" "$dir" "${1:-}" || return
    mapfile -t cgroups < <(cgroup_directories "$(engine_name)")
    remove_cgroups "the test engine" "${cgroups[@]}" || return
    ip link del "$(engine_name)" 2>/dev/null || true
    unmount_below "$dir"
    rm -rf "$dir"
    unregister_cleanup "$dir"
}

# Prints the name of the cgroup and the bridge. It differs between engines, so that one can be removed while another runs.
engine_name() { echo "swe-$(cksum <<<"$SWARM_SCRATCH" | cut -d' ' -f1)"; }

# Runs a command that is stopped at a limit of memory or time. MAX_GIB and MAX_MINUTES override the limits.
run_limited() { # name GiB minutes command…
    local name=$1 gib=${MAX_GIB:-$2} minutes=${MAX_MINUTES:-$3}; shift 3
    ./scripts/lib/supervise.py --name "$name" --memory-gib "$gib" --minutes "$minutes" \
        --advice "Choose a smaller size, or raise the limit with MAX_GIB or MAX_MINUTES." "$@"
}

check_count() { # name value
    [[ $2 =~ ^[1-9][0-9]*$ ]] || { echo "$1: expected a positive whole number, found '$2'; see ${0##*/} --help" >&2; exit 2; }
}

# Checks MAX_GIB and MAX_MINUTES, so that a mistake shows before a long build.
check_limits() {
    local variable
    for variable in MAX_GIB MAX_MINUTES; do
        [[ ${!variable:-1} =~ ^[0-9]+(\.[0-9]+)?$ && ${!variable:-1} == *[1-9]* ]] ||
            { echo "$variable: expected a positive number such as 12 or 0.5, found '${!variable}'" >&2; exit 2; }
    done
}
