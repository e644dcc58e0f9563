#!/usr/bin/env bash
# The functions that the commands of the differential test may call.
set -o pipefail

# Runs the client against the worker.
worker() { DOCKER_HOST=$WORKER_HOST docker "$@"; }

# Repeats a command until it succeeds, for up to 25 seconds.
eventually() {
    local deadline=$((SECONDS + 25))
    until "$@" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || { "$@"; return; }
        sleep 0.3
    done
}

prints() { [ "$("${@:2}")" = "$1" ]; } # text command…
count() { "$@" | wc -l; }
has_replicas() { eventually prints "$2" docker service ls --filter "name=$1" --format '{{.Replicas}}'; } # service replicas
has_no_tasks() { eventually prints '' docker ps -aq --filter label=com.docker.swarm.task.id; }
has_no_network() { eventually prints '' docker network ls -q --filter "name=$1"; }

# Creates a service whose tasks stop at once, and waits for it.
service() { # name flags…
    docker service create -q --no-resolve-image --update-monitor 100ms --stop-signal KILL --name "$@" \
        busybox sh -c "echo started; hostname >/www/index.html; exec httpd -f -p 80 -h /www" >/dev/null
}

# Runs a container that serves its name.
page() { # name flags…
    docker run -d --stop-signal KILL --name "$@" busybox sh -c "echo $1 >/www/index.html; exec httpd -f -p 80 -h /www" >/dev/null
}

# Succeeds if a container's resolver library finds all names.
resolves() { # container names…
    for name in "${@:2}"; do
        docker exec "$1" sh -c "ping -4 -c 1 -W 1 $name 2>&1 | grep -q ^PING" || return
    done
}

deploy() { docker stack deploy --resolve-image never "$@" 2>&1 | grep -v detach | sort; }

# Replaces the addresses of containers and networks, which each cluster chooses in its own way.
masked() { "$@" | sed -E 's/\b(10|172)\.[0-9]+\.[0-9]+\.[0-9]+/IP/g; s/\b([0-9a-f]{2}:){5}[0-9a-f]{2}\b/MAC/g; s/\b[0-9a-f]{12}\b/ID/g'; }

form_cluster() {
    docker swarm init --advertise-addr "$MANAGER_IP" &&
        worker swarm join --token "$(docker swarm join-token -q worker)" --advertise-addr "$WORKER_IP" "$MANAGER_IP:2377" &&
        eventually prints $'Ready\nReady' docker node ls --format '{{.Status}}'
}

# Replaces a container by one with the settings that `docker inspect` shows.
recreate() { # name
    docker inspect "$1" | python3 -c '
import json, sys
old = json.load(sys.stdin)[0]
print(json.dumps({**old["Config"], "HostConfig": old["HostConfig"], "NetworkingConfig": {"EndpointsConfig": old["NetworkSettings"]["Networks"]}}))' >body.json &&
        docker rm -f "$1" &&
        curl -sSf -o /dev/null --unix-socket "${DOCKER_HOST#unix://}" -H 'Content-Type: application/json' -d @body.json \
            "http://docker/containers/create?name=$1" &&
        docker start "$1"
}

app() { compose --progress quiet -f "$FILES/compose.yml" "$@"; }
