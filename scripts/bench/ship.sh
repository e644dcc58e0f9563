# shellcheck shell=bash
# A section of bench.sh: from a changed line on a laptop to the new version serving on three hosts. To be sourced.
#
# Hosts 1 to 3 run swarm. Hosts 4 to 6 run Docker Swarm, with a registry on host 4. The laptop reaches both over ssh.
SHIP_REGISTRY=10.99.0.4:5000

laptop() { (lab=$PWD/scripts/lab.sh; cd "$LAB_STATE/app" && "$lab" laptop "$@"); }
bytes_from_laptop() { laptop cat /sys/class/net/eth0/statistics/tx_bytes; }
random_text() { head -c $(($1 * 786432)) /dev/urandom | base64 --wrap=0; } # MiB

# The image has a base of 200 MiB, and a top layer of 4 MiB that contains the line.
write_app() {
    local app=$LAB_STATE/app side image
    mkdir -p "$app/context/www" "$app/base"
    random_text 200 >"$app/base/library"
    { ./scripts/lab/make-image.sh >"$app/base.tar"; tar -rf "$app/base.tar" -C "$app/base" library; }
    laptop docker import base.tar base >/dev/null
    random_text 4 >"$app/context/www/assets"
    printf '%s\n' 'FROM base' 'COPY www /www' 'STOPSIGNAL SIGKILL' 'CMD ["httpd", "-f", "-h", "/www"]' >"$app/context/Dockerfile"
    for side in ours theirs; do
        image='build: ./context'
        [ $side = ours ] || image="image: $SHIP_REGISTRY/web"
        cat >"$app/$side.yml" <<YAML
version: '3.8'
services:
  web:
    $image
    ports: [{target: 80, published: 8080, mode: host}]
    deploy: {replicas: 3, placement: {max_replicas_per_node: 1}}
YAML
    done
}

start_docker_swarm() {
    local k token
    docker -H "unix://$(sock 4 docker)" swarm init --advertise-addr 10.99.0.4
    token=$(docker -H "unix://$(sock 4 docker)" swarm join-token --quiet manager)
    for k in 5 6; do docker -H "unix://$(sock $k docker)" swarm join --token "$token" 10.99.0.4:2377; done
    ./scripts/lab/make-image.sh docker-registry | ./scripts/lab.sh load 4 /dev/stdin registry
    printf '%s\n' 'version: 0.1' 'storage: {filesystem: {rootdirectory: /data}}' "http: {addr: ':5000'}" >"$LAB_STATE/registry.yml"
    docker -H "unix://$(sock 4 docker)" service create --quiet --name registry --no-resolve-image --network host \
        --constraint node.hostname==host-4 --mount source=registry,target=/data \
        --mount "type=bind,source=$LAB_STATE/registry.yml,target=/config.yml" registry /usr/bin/docker-registry serve /config.yml
}

deploy_ours() { laptop swarm stack deploy --detach --compose-file ours.yml shop; }
deploy_theirs() {
    laptop sh -ec "docker build --tag $SHIP_REGISTRY/web context; docker push $SHIP_REGISTRY/web
        docker -H ssh://root@host-4 stack deploy --compose-file theirs.yml shop"
}

# Changes the line, deploys, and prints the milliseconds until three hosts serve it, and the bytes that the laptop sent.
measure_change() { # side first-host line
    local began sent k deadline=$((SECONDS + 600))
    echo "$3" >"$LAB_STATE/app/context/www/index.html"
    sent=$(bytes_from_laptop) began=$(now)
    "deploy_$1" >"$LAB_STATE/deploy.log" 2>&1 || { cat "$LAB_STATE/deploy.log" >&2; return 1; }
    for k in $(seq "$2" $(($2 + 2))); do
        until [ "$(ip netns exec "$LAB_NAME-ul" curl -sm 1 "http://10.99.0.$k:8080/")" = "$3" ]; do
            [ $SECONDS -lt $deadline ] || { echo "host $k does not serve the new version" >&2; return 1; }
            sleep 0.05
        done
    done
    echo "$((($(now) - began) / 1000000)) $(($(bytes_from_laptop) - sent))"
}

# Pushes and runs an image with one layer of the given size, and prints the peak memory of the client and of the daemons.
measure_memory() { # MiB
    local k client peaks=()
    random_text "$1" >"$LAB_STATE/app/base/library"
    ./scripts/lab/make-image.sh >"$LAB_STATE/app/base.tar"
    tar -rf "$LAB_STATE/app/base.tar" -C "$LAB_STATE/app/base" library
    laptop docker import base.tar "size-$1" >/dev/null
    # shellcheck disable=SC2016 # The shell in the host expands the command.
    daemon() { ./scripts/lab.sh exec "$1" sh -c 'cd /proc/$(systemctl show --value -p MainPID swarm); '"$2"; }
    for k in 1 2 3; do daemon $k 'echo 5 >clear_refs'; done
    # shellcheck disable=SC2016 # The shell on the laptop expands the command.
    client=$(laptop sh -ec 'swarm image push "$0" >push.log 2>&1 &
        while peak=$(grep VmHWM /proc/$!/status 2>/dev/null); do last=$peak; sleep 0.05; done; wait $!; echo "$last"' "size-$1")
    laptop swarm service create --quiet --name "size-$1" --mode global --stop-signal KILL "swarm.invalid/size-$1" sleep 1000 >/dev/null
    for k in 1 2 3; do peaks+=("$(daemon $k 'grep VmHWM status' | awk '{print $2}')"); done
    awk -v size="$1" -v daemon="$(printf '%s\n' "${peaks[@]}" | sort -n | tail -1)" \
        '{printf "| %d MiB | %.0f MiB | %.0f MiB |\n", size, $2 / 1024, daemon / 1024}' <<<"$client"
}

ship() { # runs
    local run side layer
    # Docker Swarm refuses engines with --live-restore.
    LAB_DOCKERD="--insecure-registry $SHIP_REGISTRY" ./scripts/lab.sh bare 6
    write_app
    # Docker's documentation recommends a shared ssh connection. Both sides get it.
    laptop sh -c "printf '%s\n' 'ControlMaster auto' 'ControlPath ~/.ssh/%C' 'ControlPersist 600' >~/.ssh/config"
    { laptop swarm init ssh://root@host-1; laptop swarm node add --manager ssh://root@host-2 ssh://root@host-3; start_docker_swarm; } >&2
    for run in $(seq 0 "$1"); do
        measure_change ours 1 "ours $run" >"$LAB_STATE/ours.last"
        measure_change theirs 4 "theirs $run" >"$LAB_STATE/theirs.last"
        # The first deployment uploads the base. Each update's monitoring period ends before the next update begins.
        [ "$run" = 0 ] || for side in ours theirs; do cat "$LAB_STATE/$side.last" >>"$LAB_STATE/$side.runs"; done
        sleep 8
    done
    layer=$(tar -C "$LAB_STATE/app/context" -c www | gzip | wc -c)
    column() { cut -d ' ' -f "$2" "$LAB_STATE/$1.runs" | median; }
    echo "## From a changed line to three hosts"; echo
    echo "\`scripts/bench.sh ship $1\`; $(machine), Docker Engine $(laptop docker version --format '{{.Server.Version}}'). Medians of $1 runs."
    echo; echo "| | swarm | Docker Swarm with a registry | ratio |"; echo "|---|---:|---:|---:|"
    awk -v a="$(column ours 1)" -v b="$(column theirs 1)" \
        'BEGIN {printf "| until three hosts serve the new version | %.1f s | %.1f s | %.2f |\n", a / 1000, b / 1000, a / b}'
    awk -v a="$(column ours 2)" -v b="$(column theirs 2)" -v layer="$layer" \
        'BEGIN {printf "| bytes from the laptop ÷ the changed layer (%.1f MB with gzip) | %.2f | %.2f | |\n", layer / 1e6, a / layer, b / layer}'
    echo; echo "| image that is pushed and run | peak memory of the client | of the largest daemon |"; echo "|---|---:|---:|"
    for run in 100 1000; do measure_memory $run; done
}
