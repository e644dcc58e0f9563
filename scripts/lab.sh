#!/usr/bin/env bash
# Hosts on one machine that form a cluster: each is a set of namespaces with its own dockerd and its own swarm.
# Host K has the address 10.99.0.K. The lab works with cgroup v1 and v2; in a container, it needs `--privileged --cgroupns host`.
#
#   lab.sh up N [--managers M]   make hosts 1..N and form a cluster (hosts 1..M are managers; default: up to 3)
#   lab.sh hosts N               make hosts 1..N without a cluster
#   lab.sh bare N                make hosts 1..N with systemd, sshd and an engine but without swarm, and a laptop (see below)
#   lab.sh laptop CMD…           run a command on the laptop, in the current directory
#   lab.sh exec K CMD…           run a command inside host K
#   lab.sh kill K [WHAT]         SIGKILL: host (default: every process in it), daemon, dockerd, swarm; peers see closed connections
#   lab.sh shutdown K [WHAT]     stop in order, as systemd does: host (default), daemon, dockerd
#   lab.sh stop K                cut the power: take the link down, then kill the host; peers see only silence. A host with
#                                LAB_DATA_DISK loses what it has not synced, on both disks
#   lab.sh start K [WHAT]        bring back what was killed or shut down
#   lab.sh cut K | mend K        disable | enable the link of host K
#   lab.sh partition A B         drop all frames between hosts A and B, in both directions
#   lab.sh oneway A B            drop all frames from host A to host B; either may be `any`
#   lab.sh isolate K             drop all frames between host K and all others; its link stays up
#   lab.sh loss K PERCENT        drop this share of the frames from and to host K, at random
#   lab.sh delay K MS [JITTER]   delay every frame from and to host K by MS and up to JITTER milliseconds more
#   lab.sh narrow K BYTES        silently drop longer packets from and to host K (an MTU black hole)
#   lab.sh undelay K             end the delay of host K
#   lab.sh firewall K HOW WHAT   let host K `drop` or `reject` the traffic with `host A`, with `host any`, or of `port N`
#   lab.sh heal                  end all partitions, losses, delays, MTU limits and firewalls
#   lab.sh clock K SECONDS       set the wall clock of host K's daemon ahead (back, if negative); 0: the correct time
#   lab.sh pause K [WHAT]        SIGSTOP: daemon (default), dockerd, proxy, watchdog, swarm; or host, which also cuts its link
#   lab.sh resume K [WHAT]       continue what was paused (SIGCONT)
#   lab.sh signal K WHAT NAME    send another signal; a daemon or dockerd that it ends is restarted
#   lab.sh throttle K            let host K's daemon run for a fifth of each second, until `unthrottle K`
#   lab.sh failpoint K TEXT      kill host K's daemon; the next one runs with SWARM_FAILPOINTS=TEXT (src/base/env/failpoints.rs)
#   lab.sh files K N             limit host K's daemon to N open files; without N: restore the limit
#   lab.sh fill K [MIB [DISK]]   fill a disk of host K except for MIB (default 0)
#   lab.sh empty K               delete the files that fill created
#   lab.sh disk K STATE [DISK]   make writes to a disk `hung` or `slow` (possible for a fifth of each second), keep it `full`, or make
#                                it `normal` again; on a `failing` one, all reads and writes fail until the host is stopped and started
#   lab.sh snapshot K            take a snapshot of both disks of running host K
#   lab.sh revert K              cut the power of host K, and put its disks back to the snapshot; `start K` boots it
#   lab.sh ip K                  the address of host K
#   lab.sh log K [WHAT]          the log of host K: swarm (default) or dockerd
#   lab.sh load K TAR NAME       import a root file system as image NAME into host K; lab/make-image.sh prints one with busybox
#   lab.sh down                  remove everything that up or hosts created
#
# As WHAT, `swarm` is every process of the program: the daemon and its helpers, such as the reverse `proxy` and the lease `watchdog`.
# DISK is `state` (default; the daemon's, with LAB_DISK), `data` (the engine's, with the volumes; with LAB_DATA_DISK) or `both`.
# Disks are ext4 on loop devices. A `hung` one is frozen, so reads do not block; on a `failing` one, even cached reads fail.
#
# `kill`, `stop` and `down` return when the processes have exited, paused containers included, or fail with their names. To measure
# from the moment of the signal, use `kill K daemon --no-wait`.
#
# Environment: LAB_STATE (directory of the hosts' disks; default /var/tmp/swarm-lab), SWARM_BIN (the binary), LAB_NAME (prefix
# of namespaces, so that several labs can run side by side; default swl), LAB_DOCKERD (flags of the engines in place of
# --live-restore), LAB_ENGINE (directory with the programs of another engine, such as that of tool.sh dockerd), LAB_DISK (size of
# a disk for each daemon, such as 400M), LAB_CLOCK=1 (enables `clock`; needs libfaketime), LAB_NAT (hosts behind their own NAT
# router, such as "3 4:random", each at 192.168.1.2; `random` is symmetric NAT, with another port for each destination;
# `cloud` is one-to-one NAT from 198.51.100.K to 172.30.0.5),
# LAB_DATA_DISK (size of a disk for each engine's data root, such as 1G),
# LAB_ENGINE_HOSTS (hosts that run the engine of tool.sh dockerd with the containerd image store, such as "2 4"),
# LAB_FAULT (a name for the partitions, losses and firewalls of a command; `heal` with that name ends only these),
# LAB_LOW_PRIORITY=1 (hosts other than bare ones run at nice 5, so that a load generator on this machine gets enough CPU time).
#
# Bare hosts and the laptop have a private overlay as their root file system; they share only LAB_STATE, and can read this
# repository. The laptop is host 99. It has an engine, `swarm`, and a key for ssh://root@host-K. `kill K`, `stop K` and `start K`
# apply to whole bare hosts, and `start K` adds one. LAB_BARE selects variants, such as "2:sudo 2:no-systemd 3:no-engine":
# sudo (the users ops, without a password, and anna, with lab-password), no-systemd, no-engine (apt can install it),
# latest-engine (that of tool.sh dockerd), and ufw or firewalld (which admit only ssh).
set -euo pipefail
# Tests run many commands in hosts, so the code before `exec` avoids starting processes.
case "$0" in /*) here=${0%/*} ;; *) here=$(cd "$(dirname "$0")" && pwd) ;; esac
root=${here%/*}
# shellcheck source=scripts/lib/cleanup.sh
. "$here/lib/cleanup.sh"
LAB_STATE=${LAB_STATE:-/var/tmp/swarm-lab}
LAB_NAME=${LAB_NAME:-swl}
UL=$LAB_NAME-ul
LAPTOP=99
FAULT_TABLE=lab${LAB_FAULT:+_$LAB_FAULT}
name() { echo "$LAB_NAME-h$1"; }
tag() { realpath --canonicalize-missing "$LAB_STATE/$(name "$1")"; }
fail() { echo "lab: $*" >&2; exit 1; }
[ "$EUID" = 0 ] || fail "namespaces need root: run as root"
# The engine re-executes its binary for every container, and would spend a third of that time in garbage collection.
export GOGC=${GOGC:-400}
# A lab keeps its engine. Its minimum API version and its image store are those of Docker 29, whatever its version.
{ [ -n "${LAB_ENGINE:-}" ] || read -r LAB_ENGINE <"$LAB_STATE/engine"; } 2>/dev/null || LAB_ENGINE=
# The lab's hosts cannot reach a proxy of this machine.
unset HTTPS_PROXY HTTP_PROXY https_proxy http_proxy
# Each host has its own socket.
unset SWARM_SOCKET
if [ -n "$LAB_ENGINE" ]; then
    export PATH=$LAB_ENGINE:$PATH DOCKER_MIN_API_VERSION=1.44
    export LAB_DOCKERD="${LAB_DOCKERD---live-restore} --feature containerd-snapshotter=true"
fi

binary() {
    local target=${CARGO_TARGET_DIR:-$root/target} candidate
    for candidate in "${SWARM_BIN:-}" "$target"/{dist,release,debug}/swarm; do
        [ -n "$candidate" ] && [ -x "$candidate" ] && { echo "$candidate"; return; }
    done
    fail "no swarm binary: build it with 'cargo build --release' or set SWARM_BIN"
}

# Prints the NAT mode of host K's router, plain, random or cloud, or nothing if the host has no router.
nat_mode() {
    local it
    for it in ${LAB_NAT:-}; do
        [ "${it%:*}" != "$1" ] || case "$it" in *:random | *:cloud) echo "${it#*:}" ;; *) echo plain ;; esac
    done
}

# The tools that create namespaces fail when several run at a time, even for different labs.
lock() { mkdir -p /run/lock; exec 9>/run/lock/swarm-lab; flock 9; }
unlock() { flock -u 9; exec 9>&-; }

underlay_up() {
    register_cleanup "$LAB_STATE" env LAB_NAME="$LAB_NAME" LAB_STATE="$LAB_STATE" "$here/lab.sh" down
    grep -qw "$UL" <<<"$(ip netns list)" && return
    lock
    ip netns add "$UL"
    ip -n "$UL" link set lo up
    # Without its own address, a bridge takes that of a port, and becomes unreachable for a while when that host stops.
    ip -n "$UL" link add sw0 address 02:00:0a:63:00:fe type bridge
    ip -n "$UL" link set sw0 up
    ip -n "$UL" addr add 10.99.0.254/24 dev sw0
    # br_netfilter is on by default in every namespace; the switch must not filter.
    ip netns exec "$UL" sysctl -qw net.bridge.bridge-nf-call-iptables=0 \
        net.bridge.bridge-nf-call-ip6tables=0 2>/dev/null || true
    unlock
}

# Whether a recorded process still belongs to the host: the kernel reuses process ids, and the file may outlive its process.
# A process of the host is in the host's network namespace.
is_in() { [ "/proc/$1/ns/net" -ef "/run/netns/$2" ]; }

inside() { # host command…
    local h=$LAB_NAME-h$1 pid=
    { read -r pid <"$LAB_STATE/$h/pid" && is_in "$pid" "$h"; } 2>/dev/null || fail "host $1 is not running"
    shift
    nsenter --target "$pid" --all -- "$@"
}

# Puts host K behind a NAT router that drops unsolicited inbound traffic. The router takes the host's port on the switch.
router_up() { # K mode
    local k=$1 h r; h=$(name "$k") r=$LAB_NAME-r$k
    ip netns add "$r"
    ip link add "h$k" netns "$UL" type veth peer name eth0 address "02:99:00:00:01:$(printf %02x "$k")" netns "$r"
    ip link add lan netns "$r" type veth peer name eth0 address "02:99:00:00:00:$(printf %02x "$k")" netns "$h"
    ip -n "$r" link set lo up; ip -n "$r" link set eth0 up; ip -n "$r" link set lan up
    ip netns exec "$r" sysctl -qw net.ipv4.ip_forward=1
    [ "$2" != cloud ] || { cloud_up "$k"; return; }
    ip -n "$r" addr add "10.99.0.$((100 + k))/24" dev eth0
    ip -n "$r" addr add 192.168.1.1/24 dev lan
    route_to_clouds "$r"
    ip netns exec "$r" nft -f - <<NFT
table ip router {
    chain out { type nat hook postrouting priority 100; oifname eth0 masquerade $2; }
    chain in { type filter hook input priority 0; policy drop; iifname lan accept; ct state established,related accept; }
    chain through { type filter hook forward priority 0; policy drop; iifname lan accept; ct state established,related accept; }
}
NFT
    ip -n "$h" addr add 192.168.1.2/24 dev eth0
}

# Makes host K's router map a public address to the host, in both directions. As on EC2, the private network has jumbo frames.
cloud_up() { # K
    local h r=$LAB_NAME-r$1; h=$(name "$1")
    ip -n "$r" addr add "198.51.100.$1/24" dev eth0
    ip -n "$r" route add 10.99.0.0/24 dev eth0
    ip -n "$r" addr add 172.30.0.1/24 dev lan
    ip -n "$r" link set lan mtu 9001; ip -n "$h" link set eth0 mtu 9001
    ip netns exec "$r" nft -f - <<NFT
table ip router {
    chain in { type nat hook prerouting priority -100; iifname eth0 ip daddr 198.51.100.$1 dnat to 172.30.0.5; }
    chain out { type nat hook postrouting priority 100; oifname eth0 ip saddr 172.30.0.5 snat to 198.51.100.$1; }
    chain through { type filter hook forward priority 0; policy accept; oifname eth0 ip saddr != 172.30.0.5 drop; }
}
NFT
    ip -n "$h" addr add 172.30.0.5/24 dev eth0
}

route_to_clouds() { [[ ${LAB_NAT:-} != *:cloud* ]] || ip -n "$1" route add 198.51.100.0/24 dev eth0; } # namespace

# Sets LAB_CGROUP2 to the mount options of cgroup v2, or to nothing under v1. A host cannot tell, because `ip netns exec` hides
# /sys/fs/cgroup. It must repeat the options, because each mount sets them for the whole machine.
prepare_cgroups() {
    export LAB_CGROUP2=
    [ -e /sys/fs/cgroup/cgroup.controllers ] || return 0
    LAB_CGROUP2=$(findmnt --first-only --noheadings --types cgroup2 --output FS-OPTIONS)
    sed 's/[^ ]\+/+&/g' /sys/fs/cgroup/cgroup.controllers >/sys/fs/cgroup/cgroup.subtree_control ||
        fail "cannot enable the controllers of /sys/fs/cgroup: a container needs --privileged --cgroupns host"
}

host_up() {
    local k=$1 h d up pid deadline gateway=10.99.0.254 nat engine
    h=$(name "$k"); d=$LAB_STATE/$h
    mkdir -p "$d/docker" "$d/swarm" "$d/sock"
    prepare_cgroups
    lock
    if ! grep -qw "$h" <<<"$(ip netns list)"; then
        ip netns add "$h"
        nat=$(nat_mode "$k")
        if [ -n "$nat" ]; then
            gateway=192.168.1.1
            [ "$nat" != cloud ] || gateway=172.30.0.1
            router_up "$k" "${nat#plain}"
        else
            ip link add "h$k" netns "$UL" type veth peer name eth0 \
                address "02:99:00:00:00:$(printf %02x "$k")" netns "$h"
            ip -n "$h" addr add "10.99.0.$k/24" dev eth0
        fi
        ip -n "$UL" link set "h$k" master sw0 up
        ip -n "$h" link set lo up
        ip -n "$h" link set eth0 up
        ip -n "$h" route add default via $gateway
        [ -n "$nat" ] || route_to_clouds "$h"
    fi
    unlock
    rm -f "$d"/sock/* "$d/pid" "$d/stop-dockerd" "$d/stop-daemon"
    [ ! -d "$LAB_STATE/ssh" ] || { bare_host_up "$k"; return; }
    # A host keeps the engine of its first boot, because the image stores cannot read each other's data.
    [[ " ${LAB_ENGINE_HOSTS:-} " != *" $k "* ]] || "$here/tool.sh" dockerd >"$d/engine"
    if [ -s "$d/engine" ]; then
        read -r engine <"$d/engine"
        local -x PATH="${engine%/*}:$PATH" LAB_DOCKERD="--live-restore --feature containerd-snapshotter=true"
    fi
    SWARM_BIN=$(binary)
    export SWARM_BIN
    if [ -n "${LAB_CLOCK:-}" ]; then
        # shellcheck disable=SC2012 # The paths contain no special characters.
        LAB_CLOCK=$(ls /usr/lib/*/faketime/libfaketimeMT.so.1 2>/dev/null | sed -n 1p || true)
        [ -n "$LAB_CLOCK" ] || fail "clocks cannot be set: apt-get install libfaketime"
        export LAB_CLOCK
    fi
    PROCESS_TAG=$(tag "$k") ip netns exec "$h" unshare --mount --pid --fork --uts --ipc --kill-child --propagation private \
        "$here/lab/host.sh" "host-$k" "$h" "$d" >"$d/dockerd.log" 2>&1 </dev/null &
    up=$! deadline=$((SECONDS + 120))
    while [ $SECONDS -lt $deadline ]; do
        { read -r pid <"/proc/$up/task/$up/children"; } 2>/dev/null || true
        [ -n "${pid:-}" ] && echo "$pid" >"$d/pid"
        if [ -S "$d/sock/docker.sock" ] && [ -S "$d/sock/swarm.sock" ] &&
            timeout 10 docker -H "unix://$d/sock/docker.sock" version >/dev/null 2>&1; then
            return
        fi
        kill -0 "$up" 2>/dev/null || { tail -5 "$d/dockerd.log" >&2; fail "host $k did not start"; }
        sleep 0.25
    done
    tail --lines=5 "$d/dockerd.log" "$d/swarm.log" >&2
    fail "host $k: no response from dockerd or swarm within 120 s"
}

# Boots bare host K, whose network exists. A host keeps the variants of its first boot.
bare_host_up() {
    local k=$1 h d it host=host-$1 variants='' up deadline=$((SECONDS + 120))
    h=$(name "$k"); d=$LAB_STATE/$h
    for it in ${LAB_BARE:-}; do [ "${it%:*}" != "$k" ] || variants+=" ${it#*:} "; done
    [ "$k" != $LAPTOP ] || { host=laptop; variants+=" laptop "; }
    [ -e "$d/variants" ] || echo "$variants" >"$d/variants"
    variants=$(cat "$d/variants")
    [[ $variants != *" sudo "* ]] || { it=$("$here/tool.sh" sudo); echo "${it%/usr/bin/sudo}" >"$d/sudo"; }
    [[ $variants != *" no-engine "* ]] || { it=$("$here/tool.sh" packages); echo "${it%/*}" >"$d/packages"; }
    for it in ufw firewalld; do [[ $variants != *" $it "* ]] || "$here/tool.sh" $it >"$d/firewall"; done
    if [[ $variants == *" latest-engine "* ]]; then
        it=$("$here/tool.sh" dockerd)
        local -x LAB_ENGINE=${it%/*} LAB_DOCKERD="${LAB_DOCKERD---live-restore} --feature containerd-snapshotter=true"
    fi
    LAB_ENGINE=$LAB_ENGINE PROCESS_TAG=$(tag "$k") \
        ip netns exec "$h" unshare --mount --pid --fork --uts --ipc --kill-child --propagation private \
        "$here/lab/bare-host.sh" "$host" "$h" "$d" "$variants" >>"$d/dockerd.log" 2>&1 </dev/null &
    up=$!
    until { [ "$k" = $LAPTOP ] || [ -n "$(nsenter --net="/run/netns/$h" ss -Hltn 'sport = 22')" ]; } &&
        { [[ $variants == *" no-engine "* ]] || curl -sfm 10 -o /dev/null --unix-socket "$d/sock/docker.sock" http://engine/_ping; }; do
        { kill -0 "$up" 2>/dev/null && [ $SECONDS -lt $deadline ]; } || { tail -5 "$d/dockerd.log" >&2; fail "host $k did not start"; }
        sleep 0.2
    done
    tr -d ' ' <"/proc/$up/task/$up/children" | xargs >"$d/pid"
}

bare_up() {
    local k jobs=()
    mkdir -p "$LAB_STATE/ssh"
    [ -z "$LAB_ENGINE" ] || echo "$LAB_ENGINE" >"$LAB_STATE/engine"
    "$here/tool.sh" sshd >"$LAB_STATE/ssh/sshd"
    for k in host laptop; do [ -e "$LAB_STATE/ssh/$k" ] || ssh-keygen -q -t ed25519 -N '' -f "$LAB_STATE/ssh/$k"; done
    underlay_up
    # The laptop uploads its program, of which the symbols of a debug build would be two thirds.
    strip -o "$LAB_STATE/swarm" "$(binary)" & jobs+=($!)
    for k in $(seq "$1") $LAPTOP; do host_up "$k" & jobs+=($!); done
    for k in "${jobs[@]}"; do wait "$k"; done
}

# Prints the directories of a host's cgroups: those with its name, and those that a bare host has listed under cgroup v1.
host_cgroups() { # K
    local h controllers path hierarchy; h=$(name "$1")
    cgroup_directories "$h"
    [ ! -e "$LAB_STATE/$h/cgroups" ] || while IFS=: read -r controllers path; do
        hierarchy=/sys/fs/cgroup/${controllers#name=}
        [ -n "$controllers" ] || [ ! -d /sys/fs/cgroup/unified ] || hierarchy=/sys/fs/cgroup/unified
        echo "$hierarchy$path"
    done <"$LAB_STATE/$h/cgroups"
}

host_processes() { # tag cgroup…
    tagged_processes "$1"
    # If the host's process 1 has been killed before, only the cgroups still show its paused containers.
    cgroup_processes "${@:2}"
}

host_kill() {
    local h pid cgroups file; h=$(name "$1")
    # A process that waits for a frozen disk cannot be killed.
    for file in "$LAB_STATE/$h"/*.fault; do
        [ ! -e "$file" ] || "$here/lab/disk.sh" "$LAB_STATE/$h" normal "$(basename "$file" .fault)" || true
    done
    # With process 1, the kernel kills all others at once, so that none of them reacts to the death of another.
    { read -r pid <"$LAB_STATE/$h/pid" && is_in "$pid" "$h" && kill -KILL "$pid"; } 2>/dev/null || true
    rm -f "$LAB_STATE/$h/pid"
    mapfile -t cgroups < <(host_cgroups "$1")
    kill_processes "lab: host $1" host_processes "$(tag "$1")" "${cgroups[@]}" && remove_cgroups "lab: host $1" "${cgroups[@]}"
}

host_off() {
    local status=0
    host_kill "$1" || status=$?
    # The port is deleted first: a namespace with a remaining process only loses its name, and would keep the port.
    ip -n "$UL" link del "h$1" 2>/dev/null || true
    ip netns del "$(name "$1")" 2>/dev/null || true
    ip netns del "$LAB_NAME-r$1" 2>/dev/null || true
    return $status
}

# Kills only the process itself: containers and the daemon's helper processes must survive it.
process_kill() { # K what [--no-wait]
    local process; process=$(process_of "$2")
    touch "$LAB_STATE/$(name "$1")/stop-$2"
    if [ "${3:-}" = --no-wait ]; then
        inside "$1" sh -c "kill -9 \$(cat /run/lab-$process.pid) 2>/dev/null || :"
    else
        # shellcheck disable=SC2016 # The shell in the host expands the command.
        inside "$1" bash -c '. "$0"; kill_processes "$@"' "$here/lib/cleanup.sh" "lab: host $1" cat "/run/lab-$process.pid"
    fi
}

check_host() { [ -d "$LAB_STATE/$(name "$1")" ] || fail "no host $1 in $LAB_STATE: check the number, LAB_NAME and LAB_STATE"; }

hosts_up() {
    local k jobs=()
    mkdir -p "$LAB_STATE"
    [ -z "$LAB_ENGINE" ] || echo "$LAB_ENGINE" >"$LAB_STATE/engine"
    # The engine is installed here, so that the hosts do not all install it at once.
    [ -z "${LAB_ENGINE_HOSTS:-}" ] || "$here/tool.sh" dockerd >/dev/null
    underlay_up
    for k in $(seq "$1"); do host_up "$k" & jobs+=($!); done
    for k in "${jobs[@]}"; do wait "$k"; done
}

cluster_up() {
    local n=$1 managers=$2 k token addr SWARM
    SWARM=$(binary)
    hosts_up "$n"
    inside 1 "$SWARM" init --advertise-addr 10.99.0.1 >/dev/null
    for k in $(seq 2 "$n"); do
        if [ "$k" -le "$managers" ]; then token=manager; else token=worker; fi
        token=$(inside 1 "$SWARM" join-token --quiet "$token")
        addr=10.99.0.$k
        case $(nat_mode "$k") in cloud) addr=198.51.100.$k ;; plain | random) addr=192.168.1.2 ;; esac
        inside "$k" "$SWARM" join --token "$token" --advertise-addr "$addr" 10.99.0.1:2377 >/dev/null
    done
    inside 1 "$SWARM" node ls
}

# Adds rules that drop frames on the switch. A delayed host is connected to the switch by another port.
drop() { # from to [match]
    local from="" to=""
    [ "$1" = any ] || from="iifname { \"h$1\", \"d${1}a\" }"
    [ "$2" = any ] || to="oifname { \"h$2\", \"d${2}a\" }"
    ip netns exec "$UL" nft -f - <<NFT
table bridge $FAULT_TABLE { chain cut { type filter hook forward priority 0; }; }
add rule bridge $FAULT_TABLE cut $from $to ${3:-} drop
NFT
}

# Filters in the host itself, because the switch can neither reject a packet nor see a port within the overlay.
firewall() { # K drop|reject host|port value
    local peers=10.99.0.${4/any/1-10.99.0.$LAPTOP} matches match rules
    case $2:$3 in
    drop:host | reject:host) matches=({"in ip saddr","out ip daddr"}" $peers"{" meta l4proto tcp",}) ;;
    drop:port | reject:port) matches=({in,out}" "{tcp,udp}" "{sport,dport}" $4") ;;
    *) fail "unknown rule '$2 $3': expected drop or reject, and then host or port" ;;
    esac
    {
        echo "table inet $FAULT_TABLE {
            chain in { type filter hook input priority -10; iif lo accept; }
            chain out { type filter hook output priority -10; oif lo accept; }
        }"
        for match in "${matches[@]}"; do
            # The rejections themselves must pass.
            case $2:$match in
            drop:*) rules=("$match drop") ;;
            *tcp*) rules=("$match tcp flags rst accept" "$match reject with tcp reset") ;;
            *) rules=("${match%% *} icmp type destination-unreachable accept" "$match reject") ;;
            esac
            printf '%s\n' "${rules[@]/#/add rule inet $FAULT_TABLE }"
        done
    } | ip netns exec "$(name "$1")" nft -f -
    touch "$LAB_STATE/$(name "$1")/firewall-$FAULT_TABLE"
}

# Disables segmentation and checksum offloads on all hosts, so that their frames fit the MTU.
disable_offloads() {
    local h
    for h in $(ip netns list | grep -o "^$LAB_NAME-h[0-9]*"); do
        ip netns exec "$h" python3 "$here/lab/delay.py" plain eth0 &
    done
    wait
}

# Many kernels lack netem, so that a program of the lab relays the frames.
delay() {
    local k=$1 dir=$LAB_STATE
    relay() { ip netns exec "$UL" python3 "$here/lab/delay.py" "$@"; }
    undelay "$k"
    ip -n "$UL" link add "d${k}a" type veth peer name "d${k}b"
    relay plain "h$k" "d${k}a" "d${k}b"
    disable_offloads
    # The next steps must be fast: the host is disconnected from the switch until the relay runs.
    ip -n "$UL" link set "d${k}a" master sw0 up
    ip -n "$UL" link set "d${k}b" up
    ip -n "$UL" link set "h$k" nomaster
    setsid ip netns exec "$UL" python3 "$here/lab/delay.py" relay "h$k" "d${k}b" "$2" "${3:-0}" \
        >"$dir/delay-$k.log" 2>&1 </dev/null &
    echo $! >"$dir/delay-$k.pid"
}

undelay() {
    local k=$1 file=$LAB_STATE/delay-$1.pid
    [ -e "$file" ] || return 0
    if is_in "$(cat "$file")" "$UL"; then kill "$(cat "$file")" 2>/dev/null || true; fi
    rm -f "$file"
    ip -n "$UL" link del "d${k}a" 2>/dev/null || true
    ip -n "$UL" link set "h$k" master sw0 2>/dev/null || true
}

heal() {
    local file k
    ip netns exec "$UL" nft delete table bridge "$FAULT_TABLE" 2>/dev/null || true
    for file in "$LAB_STATE"/*/"firewall-$FAULT_TABLE"; do
        [ -e "$file" ] || continue
        ip netns exec "$(basename "${file%/*}")" nft delete table inet "$FAULT_TABLE" 2>/dev/null || true
        rm "$file"
    done
    [ -z "${LAB_FAULT:-}" ] || return 0
    for file in "$LAB_STATE"/delay-*.pid; do
        [ -e "$file" ] || continue
        k=${file##*delay-}; undelay "${k%.pid}"
    done
}

# Prints process IDs, as the host sees them.
process_ids() { # K what
    case $2 in
    daemon | dockerd) inside "$1" cat "/run/lab-$(process_of "$2").pid" ;;
    proxy) inside "$1" pgrep --full '^[^ ]+ front( |$)' ;;
    watchdog) inside "$1" pgrep --full '^[^ ]+ lease-watchdog( |$)' ;;
    swarm) inside "$1" pgrep --full '^(/proc/self/exe|swarm|[^ ]+ daemon) ' ;;
    host) inside "$1" pgrep . ;;
    *) fail "unknown target '$2': expected host, daemon, dockerd, proxy, watchdog or swarm" ;;
    esac
}

process_signal() { # K what signal
    local pids
    # A paused helper process may have been replaced.
    pids=$(process_ids "$1" "$2") || { [[ $3:$2 =~ ^CONT:(proxy|watchdog)$ ]] || fail "host $1 runs no $2"; return; }
    # The kill of bash succeeds if one of the processes still exists.
    inside "$1" bash -c "kill -$3 ${pids//$'\n'/ }"
}

# Sends SIGTERM, and SIGKILL after systemd's 90 s.
process_stop() { # K what
    local process; process=$(process_of "$2")
    touch "$LAB_STATE/$(name "$1")/stop-$2"
    inside "$1" sh -c "pid=\$(cat /run/lab-$process.pid); kill \$pid; timeout 90 tail --pid \$pid -s 0.1 -f /dev/null" ||
        process_kill "$1" "$2"
}

disk() { # K state state|data|both
    local images
    case $3 in
    state) images=(disk) ;;
    data) images=(data-disk) ;;
    both) images=(data-disk disk) ;;
    *) fail "unknown disk '$3': expected state, data or both" ;;
    esac
    check_host "$1"
    "$here/lab/disk.sh" "$LAB_STATE/$(name "$1")" "$2" "${images[@]}"
}

fill() { # K MiB state|data|both
    local path
    case $3 in
    state) path=/var/lib/swarm ;;
    data) path=/var/lib/docker ;;
    both) fill "$1" "$2" data; fill "$1" "$2" state; return ;;
    *) fail "unknown disk '$3': expected state, data or both" ;;
    esac
    [ "$(inside "$1" stat -f -c %b $path)" != "$(stat -f -c %b "$LAB_STATE")" ] ||
        fail "host $1 has no separate disk: start the lab with LAB_DISK=400M or LAB_DATA_DISK=1G"
    inside "$1" sh -c "free=\$(( \$(stat -f -c '%a * %S' $path) / 1048576 - $2 ))
        [ \$free -le 0 ] || fallocate -l \${free}M $path/filler-\$\$
        [ $2 != 0 ] || cat /dev/zero >$path/filler-last-\$\$ 2>/dev/null; :"
}

revert() { # K
    local d image; d=$LAB_STATE/$(name "$1")
    [ -e "$d/disk.snapshot" ] || fail "host $1 has no snapshot: take one with 'lab.sh snapshot $1'"
    power_cut "$1"
    for image in "$d"/{data-,}disk; do cp --sparse=always --remove-destination "$image.snapshot" "$image"; done
}

power_cut() { # K
    local d disks=data; d=$LAB_STATE/$(name "$1")
    if [ -e "$d/data-disk" ]; then
        ip -n "$UL" link set "h$1" down 2>/dev/null || true
        # The disks fail first, because the end of the host's last process unmounts them, which syncs them.
        [ ! -e "$d/disk" ] || disks=both
        disk "$1" failing $disks
    fi
    power_off "$1"
}

power_off() { # K
    # The kernel closes the sockets of killed processes. A host without power sends nothing, so these packets must not leave.
    ip -n "$UL" link set "h$1" down 2>/dev/null || true
    host_off "$1"
}

host_shutdown() { # K
    # The daemon asks systemd whether the whole host is shutting down.
    inside "$1" sh -c "mkdir -p /run/systemd/system; printf '#!/bin/sh\necho stopping\n' >/run/bin/systemctl; chmod +x /run/bin/systemctl"
    process_stop "$1" daemon
    power_off "$1"
}

throttle() { # K
    inside "$1" touch /run/lab-throttle
    # shellcheck disable=SC2016 # The shell in the host expands the command.
    inside "$1" setsid --fork sh -c 'while [ -e /run/lab-throttle ]; do
        read -r pid </run/lab-swarm.pid; kill -STOP $pid; sleep 0.8; kill -CONT $pid; sleep 0.2; done' >/dev/null 2>&1 </dev/null
}

process_of() {
    case "$1" in daemon) echo swarm ;; dockerd) echo dockerd ;; *) fail "unknown target '$1': expected host, daemon or dockerd" ;; esac
}

down() {
    local d status=0
    heal
    for d in "$LAB_STATE/$LAB_NAME"-h*; do
        [ ! -d "$d" ] || host_off "${d##*-h}" || status=$?
    done
    ip netns del "$UL" 2>/dev/null || true
    [ $status = 0 ] || fail "$LAB_STATE is kept because a host still runs: repeat 'lab.sh down' when its processes can exit"
    rm -rf "$LAB_STATE"
    unregister_cleanup "$LAB_STATE"
}

command=${1:-help}; shift || true
case "$command" in
up)
    n=${1:?missing number of hosts}; managers=$(( n < 3 ? 1 : 3 ))
    [ "${2:-}" = --managers ] && managers=${3:?missing number of managers}
    cluster_up "$n" "$managers" ;;
hosts) hosts_up "${1:?missing number of hosts}" ;;
bare) bare_up "${1:?missing number of hosts}" ;;
laptop) inside $LAPTOP env -i --chdir="$PWD" HOME=/root TERM="${TERM:-dumb}" PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$@" ;;
exec) k=${1:?missing host number}; shift; inside "$k" "$@" ;;
kill)
    k=${1:?missing host number}
    check_host "$k"
    [ "${3:---no-wait}" = --no-wait ] || fail "unknown option $3: kill takes only --no-wait"
    case "${2:-host}" in
    host) host_kill "$k" ;;
    swarm) touch "$LAB_STATE/$(name "$k")/stop-daemon"; process_signal "$k" swarm KILL ;;
    *) process_kill "$k" "$2" "${3:-}" ;;
    esac ;;
stop)
    k=${1:?missing host number}
    check_host "$k"
    power_cut "$k" ;;
shutdown)
    k=${1:?missing host number}
    check_host "$k"
    if [ "${2:-host}" = host ]; then host_shutdown "$k"; else process_stop "$k" "$2"; fi ;;
start)
    k=${1:?missing host number}
    case "${2:-host}" in
    host) host_up "$k" ;;
    swarm) rm -f "$LAB_STATE/$(name "$k")/stop-daemon" ;;
    *) process_of "$2" >/dev/null; rm -f "$LAB_STATE/$(name "$k")/stop-$2" ;;
    esac ;;
cut) ip -n "$UL" link set "h${1:?missing host number}" down ;;
mend) ip -n "$UL" link set "h${1:?missing host number}" up ;;
partition) drop "${1:?expected two host numbers}" "${2:?expected two host numbers}"; drop "$2" "$1" ;;
oneway) drop "${1:?expected two host numbers}" "${2:?expected two host numbers}" ;;
isolate) drop "${1:?missing host number}" any; drop any "$1" ;;
loss)
    some="numgen random mod 100 < ${2:?missing percentage}"
    drop "${1:?missing host number}" any "$some"; drop any "$1" "$some" ;;
delay) delay "${1:?missing host number}" "${2:?missing delay in milliseconds}" "${3:-0}" ;;
narrow)
    long="meta length > ${2:?missing size in bytes}"
    disable_offloads; drop "${1:?missing host number}" any "$long"; drop any "$1" "$long" ;;
undelay) undelay "${1:?missing host number}" ;;
firewall) firewall "${1:?missing host number}" "${2:?expected drop or reject}" "${3:?expected host or port}" "${4:?missing host or port}" ;;
heal) heal ;;
clock)
    # The file is replaced atomically, because the daemon reads it once a second.
    file=$LAB_STATE/$(name "${1:?missing host number}")/clock
    [ -e "$file" ] || fail "host $1 uses the machine's clock: start the lab with LAB_CLOCK=1"
    printf '%+d\n' "${2:?missing offset in seconds}" >"$file.new"; mv "$file.new" "$file" ;;
pause)
    [ "${2:-}" != host ] || ip -n "$UL" link set "h$1" down
    process_signal "${1:?missing host number}" "${2:-daemon}" STOP ;;
resume)
    [ "${2:-}" != host ] || ip -n "$UL" link set "h$1" up
    process_signal "${1:?missing host number}" "${2:-daemon}" CONT ;;
signal) process_signal "${1:?missing host number}" "${2:?missing target}" "${3:?missing signal}" ;;
throttle) throttle "${1:?missing host number}" ;;
unthrottle) inside "${1:?missing host number}" rm -f /run/lab-throttle ;;
failpoint)
    d=$LAB_STATE/$(name "${1:?missing host number}"); text=${2:?missing failpoints}
    # A daemon that is just starting would take the failpoints and then be killed: wait until no daemon runs any more.
    touch "$d/stop-daemon"
    dead=0
    for _ in $(seq 100); do
        if inside "$1" sh -c "kill -9 \$(cat /run/lab-swarm.pid) 2>/dev/null"; then dead=0; else dead=$((dead + 1)); fi
        [ $dead -lt 4 ] || break
        sleep 0.1
    done
    echo "$text" >"$d/failpoints"
    rm "$d/stop-daemon"
    for _ in $(seq 100); do [ -e "$d/failpoints" ] || exit 0; sleep 0.05; done
    fail "host $1: no daemon started with the failpoints" ;;
files)
    inside "${1:?missing host number}" sh -c "pid=\$(cat /run/lab-swarm.pid); most=${2:-}; \
        [ \"\$most\" ] || most=\$(awk '/open files/ {print \$5}' /proc/\$pid/limits); prlimit --pid \$pid --nofile=\$most:" ;;
fill) fill "${1:?missing host number}" "${2:-0}" "${3:-state}" ;;
empty) inside "${1:?missing host number}" sh -c "rm -f /var/lib/swarm/filler-* /var/lib/docker/filler-*" ;;
disk) disk "${1:?missing host number}" "${2:?expected hung, slow, full, failing or normal}" "${3:-state}" ;;
snapshot) disk "${1:?missing host number}" snapshot both ;;
revert) revert "${1:?missing host number}" ;;
ip) echo "10.99.0.${1:?missing host number}" ;;
log) cat "$LAB_STATE/$(name "${1:?missing host number}")/${2:-swarm}.log" ;;
load)
    d=$LAB_STATE/$(name "${1:?missing host number}")
    docker -H "unix://$d/sock/docker.sock" import "${2:?missing tar file}" "${3:?missing image name}"
    # The engine does not sync the layers, which a power cut would leave as empty files.
    [ ! -e "$d/data-disk" ] || inside "$1" sync --file-system /var/lib/docker ;;
down) down ;;
*) sed -n '2,/^set /s/^# \{0,1\}//p' "$0"; [ "$command" = help ] || exit 2 ;;
esac
