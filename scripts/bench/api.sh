# shellcheck shell=bash
# A section of bench.sh: requests to managers. To be sourced.
#
# The benchmark (`tests/bench/api.rs`) runs inside a host, so that its requests take the same path as a user's.

api() { # PROGRAM MANAGERS…
    local program=$1 most=0 first k n joined=1 theirs=1 sockets folder=$LAB_STATE/account id; shift
    for n in "$@"; do [ "$n" -le "$most" ] || most=$n; done
    set -e   # A command substitution does not inherit this option.
    # Our last host may be a worker. Docker Swarm has as many managers, but three at most.
    [ "$most" -gt 1 ] || most=2
    first=$((most + 1))
    # Docker Swarm refuses engines with --live-restore.
    LAB_DOCKERD='' ./scripts/lab.sh hosts $((most + 3)) >/dev/null
    swarm 1 init --advertise-addr 10.99.0.1 >/dev/null
    docker -H "unix://$(sock $first docker)" swarm init --advertise-addr "10.99.0.$first" >/dev/null
    echo "## API throughput and latency"; echo
    echo "\`scripts/bench.sh api $*\`; $(machine). All managers share the cores with the client, which sends requests on 32 connections, alternately to each cluster. Cells give requests per second and p99 latency. The goals are at most 50 µs more for a login, and a first byte of \`exec\` after 1.2 times what the engine takes and a round trip."
    echo; echo "| managers | reads: ours | Docker Swarm | writes: ours | Docker Swarm |"; echo "|---|---|---|---|---|"
    for n in "$@"; do
        while [ $joined -lt "$n" ]; do
            joined=$((joined + 1))
            join $joined manager
        done
        until [ "$(swarm 1 node ls --format '{{.ManagerStatus}}' | grep -cE 'Leader|Reachable')" = "$n" ]; do sleep 0.2; done
        sockets=(--ours); for k in $(seq "$n"); do sockets+=("$(sock "$k" swarm)"); done
        if [ "$n" = 1 ] || [ "$n" = 3 ]; then
            while [ $theirs -lt "$n" ]; do
                docker -H "unix://$(sock $((first + theirs)) docker)" swarm join --advertise-addr "10.99.0.$((first + theirs))" \
                    --token "$(docker -H "unix://$(sock $first docker)" swarm join-token --quiet manager)" "10.99.0.$first:2377" >/dev/null
                theirs=$((theirs + 1))
            done
            sleep 2
            sockets+=(--theirs); for k in $(seq "$n"); do sockets+=("$(sock $((first + k - 1)) docker)"); done
        fi
        "$program" api rates "${sockets[@]}"
    done
    [ $joined -gt 1 ] || join 2 worker

    mkdir -p "$folder"
    swarm_in "$folder" user add bench >/dev/null
    swarm 1 grant bench viewer >/dev/null
    tar -C "$folder" -xf "$folder/bench.dockercontext"
    cp "$folder"/tls/docker/*.pem "$folder"
    until ./scripts/lab.sh exec 1 bash -c ': </dev/tcp/10.99.0.1/2376' 2>/dev/null; do sleep 0.1; done
    echo
    ./scripts/lab.sh exec 1 "$program" api login "$(sock 1 swarm)" 10.99.0.1:2376 "$folder" "$(swarm_in "$folder" token create bench)"

    ./scripts/lab/make-image.sh | ./scripts/lab.sh load 2 /dev/stdin swarm/bench >/dev/null
    swarm 1 service create --quiet --no-resolve-image --name exec --constraint node.hostname==host-2 swarm/bench sleep 1000000 >/dev/null
    id=$(docker -H "unix://$(sock 2 docker)" ps --quiet --no-trunc --filter label=com.docker.swarm.service.name=exec)
    echo
    ./scripts/lab.sh exec 1 "$program" api exec "$(sock 1 swarm)" "$(sock 2 docker)" "$id" 10.99.0.2:2377
}
join() { # HOST ROLE
    swarm "$1" join --token "$(swarm 1 join-token --quiet "$2")" --advertise-addr "10.99.0.$1" 10.99.0.1:2377 >/dev/null
}
# Runs the command line on host 1 in a folder, where it leaves files.
swarm_in() { # FOLDER COMMAND…
    local folder=$1; shift
    # shellcheck disable=SC2016 # The inner shell expands the arguments.
    ./scripts/lab.sh exec 1 sh -c 'cd "$0" && exec "$@"' "$folder" "$SWARM_BIN" "$@"
}
