# shellcheck shell=bash
# A section of bench.sh: the cost of encryption and network policy, and their overhead when unused. To be sourced after
# bench/network.sh, whose clients and servers it uses.

tunnels() {
    local program previous
    set -e   # A command substitution does not inherit this option.
    for program in haproxy iperf3 wrk wireguard-go wireguard-tools:wg; do
        command -v "${program#*:}" >/dev/null ||
            DEBIAN_FRONTEND=noninteractive RUNLEVEL=1 apt-get install -y -qq --no-install-recommends "${program%:*}" >/dev/null
    done
    # The kernel forwards the packets, so a debug build of the previous release is enough.
    previous=$SWARM_PREVIOUS
    echo "## Encryption and network policy"; echo
    echo "\`scripts/bench.sh tunnels\`; $(machine). From a task to one on another host; clients, servers and both ends of a tunnel share the cores."
    two_hosts
    measure_unused_overhead "$previous"
    measure_encryption
    measure_network_policy
}
two_hosts() {
    local k
    ./scripts/lab.sh up 2 --managers 1 >/dev/null
    for k in 1 2; do ./scripts/lab/make-image.sh | ./scripts/lab.sh load $k /dev/stdin swarm/bench >/dev/null; done
    pair plain
}
# A network with the services NAME-client on host 1 and NAME-server on host 2.
pair() { # NAME OPTION…
    local name=$1 it; shift
    swarm 1 network create --driver overlay "$@" "$name" >/dev/null
    for it in client:1 server:2; do
        swarm 1 service create --quiet --no-resolve-image --name "$name-${it%:*}" --network "$name" --stop-grace-period 0s \
            --constraint "node.hostname==host-${it#*:}" swarm/bench sleep 1000000 >/dev/null
    done
    start_servers 2 "$name-server"
}
# Runs a command against the previous release, in a separate lab.
in_previous_release() { LAB_NAME=${LAB_NAME}p LAB_STATE=$LAB_STATE-previous SWARM_BIN=$previous "$@"; }
in_current_release() { "$@"; }
# Measurements between the client and the server of a pair.
pair_throughput() { inside 1 "$1-client" iperf3 --client "$(address 2 "$1-server")" --time 1 --json | received; }
pair_request_rate() { inside 1 "$1-client" wrk --threads 2 --connections 32 --duration 1 "${@:2}" "http://$(address 2 "$1-server")/" | rate; }
pair_connection_rate() { pair_request_rate "$1" --header 'Connection: close'; }

measure_unused_overhead() { # PREVIOUS
    local previous=$1 measure
    # shellcheck disable=SC2317 # `compare` calls this function by name.
    in_release() { "$1" "$measure" plain; }
    in_previous_release two_hosts
    echo; echo "| without encryption or policy; medians of 21 runs of a second, alternating | this release | previous release | ratio (interquartile range) |"
    echo "|---|---|---|---|"
    measure=pair_throughput; PAIRS=21 compare throughput Gbit/s in_release in_current_release in_previous_release
    measure=pair_request_rate; PAIRS=21 compare requests /s in_release in_current_release in_previous_release
    measure=pair_connection_rate; PAIRS=21 compare connections /s in_release in_current_release in_previous_release
    in_previous_release ./scripts/lab.sh down
}

measure_encryption() {
    local k way before gbits cipher
    local -A rates costs
    pair encrypted --opt encrypted
    for k in 1 2; do ./scripts/lab.sh exec $k sh -c 'umask 077; wg genkey >/run/wg.key; wireguard-go wg0' >/dev/null 2>&1; done
    for k in 1 2; do
        ./scripts/lab.sh exec $k sh -c "
            wg set wg0 listen-port 51820 private-key /run/wg.key peer $(./scripts/lab.sh exec $((3 - k)) sh -c 'wg pubkey </run/wg.key') \
                allowed-ips 10.97.0.$((3 - k))/32 endpoint 10.99.0.$((3 - k)):51820
            ip address add 10.97.0.$k/24 dev wg0; ip link set wg0 up"
    done
    ./scripts/lab.sh exec 2 iperf3 --server --daemon >/dev/null
    sleep 1
    # The machine's total CPU time in seconds.
    cpu_seconds() { awk -v hz="$(getconf CLK_TCK)" '/^cpu / {printf "%.2f", ($2 + $3 + $4 + $7 + $8) / hz}' /proc/stat; }
    for _ in $(seq 7); do
        for way in plain encrypted peer; do
            before=$(cpu_seconds)
            case $way in
            peer) gbits=$(./scripts/lab.sh exec 1 iperf3 --client 10.97.0.2 --time 1 --json | received) ;;
            *) gbits=$(pair_throughput $way) ;;
            esac
            rates[$way]+="$gbits "
            costs[$way]+="$(awk -v a="$before" -v b="$(cpu_seconds)" -v rate="$gbits" 'BEGIN {print (b - a) / (rate / 8)}') "
        done
    done
    row() { printf '| %s | %.2f Gbit/s | %.1f s |\n' "$1" "$(xargs -n1 <<<"${rates[$2]}" | median)" "$(xargs -n1 <<<"${costs[$2]}" | median)"; }
    cipher=$(swarm 1 status | grep -o 'WireGuard in [a-z ]*[a-z] on' | sed -n 1p)
    echo; echo "| medians of 7 runs of a second, alternating | throughput | total CPU time per GB |"; echo "|---|---|---|"
    row "not encrypted" plain
    row "\`--opt encrypted\`: ${cipher% on}" encrypted
    row "Debian's wireguard-go $(dpkg-query --show --showformat '${Version}' wireguard-go | cut -d- -f1), from host to host without VXLAN" peer
}

# Ten services, each with the given number of rules for the client. The last rule matches the measured traffic.
measure_network_policy() {
    deploy() { # RULES
        local service port
        {
            echo "services:"
            echo "  client: &task {image: swarm/bench, command: sleep 1000000, stop_grace_period: 0s,"
            echo "    deploy: {placement: {constraints: [node.hostname==host-1]}}}"
            for service in other{1..9} server; do
                echo "  $service: {<<: *task, deploy: {placement: {constraints: [node.hostname==host-2]}}}"
            done
            echo "x-allow:"
            for service in other{1..9} server; do
                for port in $(seq 1002 2 $((998 + 2 * $1))) 80; do echo "- client --to $service:$port"; done
            done
        } >"$LAB_STATE/rules.yml"
        swarm 1 stack deploy --resolve-image never --detach=false -c "$LAB_STATE/rules.yml" rules >/dev/null 2>&1
        [ "$(swarm 1 network rules | grep -c allow)" = $((10 * $1)) ]
        sleep 2
    }
    # shellcheck disable=SC2317 # `compare` calls this function by name.
    with_rules() {
        deploy "$1"
        inside 1 rules_client wrk --threads 2 --connections 32 --duration 1 --header 'Connection: close' \
            "http://$(address 2 rules_server)/" | rate
    }
    deploy 1
    start_servers 2 rules_server
    echo; echo "| medians of 11 runs of a second, alternating | 10,000 rules for the client | 10 rules | ratio (interquartile range) |"
    echo "|---|---|---|---|"
    PAIRS=11 compare connections /s with_rules 1000 1
}
