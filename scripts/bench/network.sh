# shellcheck shell=bash
# A section of bench.sh: the cost of the network between tasks. To be sourced.
#
# Clients and servers are programs of this machine that run in the network of a task's container. HAProxy serves the requests;
# a second HAProxy on the host is the baseline: the usual ingress without a published port.

# Runs a program in the network namespace of a service's task on a host.
inside() { # HOST SERVICE COMMAND…
    local host=$1 service=$2 id pid; shift 2
    id=$(docker -H "unix://$(sock "$host" docker)" ps -q --filter "label=com.docker.swarm.service.name=$service" | sed -n 1p)
    pid=$(docker -H "unix://$(sock "$host" docker)" inspect --format '{{.State.Pid}}' "$id")
    ./scripts/lab.sh exec "$host" nsenter --net --target "$pid" "$@"
}
address() { inside "$1" "$2" ip -4 -o address show dev eth0 | awk '{sub(/\/.*/, "", $4); print $4}'; }
# Starts an HTTP server and an iperf3 server in a task's network namespace. They run until their host stops.
start_servers() { # HOST SERVICE
    cat >"$LAB_STATE/server.cfg" <<'CFG'
defaults
  mode http
  timeout connect 5s
  timeout client 60s
  timeout server 60s
frontend all
  bind :80
  http-request return status 200 content-type text/plain string ok
CFG
    inside "$1" "$2" haproxy -D -f "$LAB_STATE/server.cfg"
    inside "$1" "$2" iperf3 --server --daemon >/dev/null
}
received() { python3 -c 'import json, sys; print(json.load(sys.stdin)["end"]["sum_received"]["bits_per_second"] / 1e9)'; }
gbits() { inside 1 client iperf3 --client "$1" --time 3 --json | received; }
rate() { awk '/^Requests\/sec/ {print $2}'; }
requests() { inside 1 client wrk --threads 2 --connections 32 --duration 3 "http://$1/" | rate; }
# Requests per second from outside of the cluster, with a new connection for each.
connections() { ip netns exec "$LAB_NAME-ul" wrk --threads 2 --connections 32 --duration 3 --header 'Connection: close' "http://$1/" | rate; }
quartiles() { sort -n | awk '{v[NR]=$1} END {q=int((NR+3)/4); printf " (%.2f to %.2f)", v[q], v[NR+1-q]}'; }
# Measures two variants alternately, and prints a table row: both medians, and the median of the paired ratios, which is less
# sensitive to changing load than the ratio of the medians. PAIRS sets the number of pairs, and adds the interquartile range.
compare() { # WHAT UNIT MEASURE OURS THEIRS
    local ours=() theirs=() ratios=() run
    for run in $(seq 0 $((${PAIRS:-9} - 1))); do
        ours+=("$($3 "$4")"); theirs+=("$($3 "$5")")
        ratios+=("$(awk -v a="${ours[run]}" -v b="${theirs[run]}" 'BEGIN {print a / b}')")
    done
    short() { printf '%s\n' "$@" | median | awk '{printf ($1 < 1000) ? "%.3g" : "%.0f", $1}'; }
    printf '| %s | %s %s | %s %s | %.2f%s |\n' "$1" "$(short "${ours[@]}")" "$2" "$(short "${theirs[@]}")" "$2" \
        "$(printf '%s\n' "${ratios[@]}" | median)" "${PAIRS:+$(printf '%s\n' "${ratios[@]}" | quartiles)}"
}
network() { # RUNS
    local program k
    for program in haproxy iperf3 wrk; do
        command -v $program >/dev/null || DEBIAN_FRONTEND=noninteractive RUNLEVEL=1 apt-get install -y -qq $program >/dev/null
    done
    # The managers log when they have committed a change of endpoints.
    export SWARM_LOG=info,swarm::dispatcher::feed=debug
    # Host 4 is a node of Docker Swarm, which refuses engines with --live-restore and by default queries a registry for every task.
    LAB_DOCKERD='' DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1 ./scripts/lab.sh hosts 4 >/dev/null
    ./scripts/lab/make-image.sh >"$LAB_STATE/image.tar"
    for k in 1 2 3 4; do ./scripts/lab.sh load $k "$LAB_STATE/image.tar" swarm/bench >/dev/null; done
    swarm 1 init --advertise-addr 10.99.0.1 >/dev/null
    docker -H "unix://$(sock 4 docker)" swarm init --advertise-addr 10.99.0.4 >/dev/null
    echo "## Overlay network"; echo
    echo "\`scripts/bench.sh network $1\`; $(machine). Clients and servers share the cores."
    echo; echo "| medians of 15, alternating | ours | Docker Swarm | theirs / ours |"; echo "|---|---|---|---|"
    echo "| \`POST /networks/create\` sent to the first task on the network: state \`running\` in the API $(
        python3 scripts/bench/network.py first "$(sock 1 swarm)" "$(sock 4 docker)" swarm/bench 15)"
    ./scripts/lab.sh stop 4
    for k in 2 3; do
        swarm $k join --token "$(swarm 1 join-token --quiet manager)" --advertise-addr "10.99.0.$k" 10.99.0.1:2377 >/dev/null
    done
    paths
    endpoint_removals "$1"
    echo; echo "CPU time and memory that a node uses for networking (\`cargo bench --profile dist --bench network\`):"; echo
    cargo bench --locked --profile dist --quiet --bench network 2>/dev/null
}
# Compares a service's virtual IP with the task's address, and a published port with HAProxy.
paths() {
    local task virtual_ip
    swarm 1 service create --quiet --no-resolve-image --name web --publish 8080:80 --constraint node.hostname==host-2 \
        swarm/bench sleep 1000000 >/dev/null
    swarm 1 service create --quiet --no-resolve-image --name client --constraint node.hostname==host-1 swarm/bench sleep 1000000 >/dev/null
    task=$(address 2 web)
    virtual_ip=$(swarm 1 service inspect --format '{{(index .Endpoint.VirtualIPs 0).Addr}}' web); virtual_ip=${virtual_ip%/*}
    cat >"$LAB_STATE/proxy.cfg" <<CFG
defaults
  mode tcp
  timeout connect 5s
  timeout client 60s
  timeout server 60s
listen all
  bind :8081
  server web $task:80
CFG
    start_servers 2 web
    ./scripts/lab.sh exec 1 haproxy -D -f "$LAB_STATE/proxy.cfg"
    sleep 1
    echo; echo "| from a task on another host; medians of 9 runs of 3 s, alternating | virtual IP | task address | ratio |"
    echo "|---|---|---|---|"
    compare throughput Gbit/s gbits "$virtual_ip" "$task"
    compare requests /s requests "$virtual_ip" "$task"
    echo; echo "| from outside, through a host that does not run the task | published port | HAProxy $(haproxy -v | awk 'NR == 1 {sub(/-.*/, "", $3); print $3}') in TCP mode | ratio |"
    echo "|---|---|---|---|"
    compare connections /s connections 10.99.0.1:8080 10.99.0.1:8081
    swarm 1 service rm web client >/dev/null
}
# Measures how long DNS records and load balancing rules still point to a task after the commit that shuts it down.
endpoint_removals() { # RUNS
    swarm 1 service create --quiet --no-resolve-image --name web --replicas 3 --publish 8080:80 --stop-grace-period 0s \
        --health-cmd 'test -e /tmp/healthy' --health-interval 2s --health-retries 1 \
        swarm/bench sh -c 'touch /tmp/healthy; exec httpd -f -p 80' >/dev/null
    echo; echo "| three hosts, from the commit until each host has removed the task: median, p99 | runs | DNS records | virtual IP and published ports |"
    echo "|---|---|---|---|"
    python3 scripts/bench/network.py withdraw "$LAB_NAME" "$LAB_STATE" "$1" 10
}
