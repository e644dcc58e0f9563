# shellcheck shell=sh
# The functions that `swarm migrate` calls on a host, after those of host.sh. Every function can be repeated.
engine_socket=$(setting engine /var/run/docker.sock)
migration_record=/var/lib/swarm-migration/record.json
# The definition of the new cluster has the secrets' values, and so stays in memory.
migration_definition=/run/swarm-migration/definition

engine() { docker -H "unix://$engine_socket" "$@"; }
engine_swarm_state() { engine info --format '{{.Swarm.LocalNodeState}}' </dev/null; }
serve_engine() { exec docker -H "unix://$engine_socket" system dial-stdio; }

serve_docker_control() { # program
    exec "$1" --socket "$(awk '$8 ~ /swarm\/control\.sock$/ { print $8; exit }' /proc/net/unix)" system dial-stdio
}

observe_docker_swarm() { # engine-root
    fact state "$(tr -d '\n' <"$1/swarm/docker-state.json")"
    [ "$(stat -f -c %T /run)" = tmpfs ] || fact run_on_disk yes
    [ "$(df -P "$1" | awk 'NR == 2 { print $6 }')" = "$(df -P "$1/swarm" | awk 'NR == 2 { print $6 }')" ] || fact state_mounted yes
    has_systemd || has service || fact no_restart yes
}

# Replaces a file by standard input, unless a lost connection has cut that short.
write_private() { # file bytes
    umask 077
    mkdir -p "$(dirname "$1")"
    cat >"$1.$$"
    [ "$(wc -c <"$1.$$")" -eq "$2" ] || { rm -f "$1.$$"; fail "$1 arrived incomplete"; }
    sync "$1.$$" 2>/dev/null || sync
    mv -f "$1.$$" "$1"
    sync "$(dirname "$1")" 2>/dev/null || sync
}

read_migration() { [ ! -e "$migration_record" ] || cat "$migration_record"; }
write_migration() { write_private "$migration_record" "$1"; } # bytes
read_definition() { [ ! -e "$migration_definition" ] || cat "$migration_definition"; }
write_definition() { write_private "$migration_definition" "$1"; } # bytes
remove_definition() { rm -rf "$(dirname "$migration_definition")"; }
remove_saved_state() { rm -rf "$1/swarm-before-migration" "$1/swarm-before-migration.new"; } # engine-root
remove_migration() { remove_definition; rm -rf "$(dirname "$migration_record")"; }

# Creates an image of this host's `sleep`, and prints its ID and the program's path. No registry is needed for it.
create_reader_image() { # name
    remove_reader_image "$1"
    program=$(command -v sleep)
    # shellcheck disable=SC2046 # Each library is an argument.
    tar -chf - "$program" $(ldd "$program" 2>/dev/null | grep -o '/[^ ]*' | sort -u) 2>/dev/null | engine import - "$1"
    echo "$program"
}

# Removes the containers that match filters, several at a time. One that has gone meanwhile is no failure.
remove_containers() { # filter…
    engine ps --all --quiet "$@" </dev/null | xargs -r docker -H "unix://$engine_socket" rm --force >/dev/null 2>&1 || true
}

remove_reader_image() { # name
    engine image inspect "$1" >/dev/null 2>&1 </dev/null || return 0
    remove_containers --filter "ancestor=$1"
    engine image rm --force "$1" >/dev/null 2>&1 </dev/null || true
}

# Prints the name and the content of each secret of the running task of a service.
read_secrets() { # service-id
    container=$(engine ps --quiet --filter "label=com.docker.swarm.service.id=$1" </dev/null)
    [ -n "$container" ] || fail "the task does not run"
    for file in "/proc/$(engine inspect --format '{{.State.Pid}}' "$container" </dev/null)"/root/run/secrets/*; do
        [ -r "$file" ] || fail "the task has no secrets"
        echo "${file##*/}=$(base64 <"$file" | tr -d '\n')"
    done
}

# Runs a change to the engine's membership to its end if the connection is lost, and after an earlier one that still runs.
begin_engine_change() {
    trap '' HUP PIPE
    exec </dev/null 9>/run/swarm-migration.lock
    ! has flock || flock 9
}

# The engine would remove the containers of ended tasks one by one when it leaves, while services are down.
prepare_departure() { # engine-root node-id
    [ "$(engine_swarm_state)" = active ] || fail "the engine has left Docker Swarm: check that no other migration runs"
    remove_saved_state "$1"
    remove_containers --filter "label=com.docker.swarm.node.id=$2" --filter status=exited
}

# Stops the node's tasks, each within its grace period, except those of some services.
stop_tasks() { # node-id service-ids
    tasks=$(engine ps --filter "label=com.docker.swarm.node.id=$1" --format '{{.ID}}={{.Label "com.docker.swarm.service.id"}}')
    # One client would stop only 50 containers at a time.
    for task in $tasks; do
        case " ${2:-none} " in *" ${task#*=} "*) continue ;; esac
        { engine stop "${task%=*}" && engine rm "${task%=*}"; } >/dev/null 2>&1 &
    done
    wait
} </dev/null

# Stops the node's remaining tasks, keeps the node's state, and leaves Docker Swarm.
leave_docker_swarm() { # engine-root node-id
    begin_engine_change
    saved=$1/swarm-before-migration
    stop_tasks "$2" ""
    # `docker info` would take 20 s on a manager without a quorum.
    if [ -e "$1/swarm/certificates/swarm-node.crt" ]; then
        # Hard links get the entries that the Raft log receives until the node has left. With copies, which end at different
        # entries, a manager could hold committed entries that the next leader lacks.
        rm -rf "$saved.new"
        cp -al "$1/swarm" "$saved.new"
        rm -rf "$saved"
        mv "$saved.new" "$saved"
    fi
    errors=$(engine swarm leave --force 2>&1) || [ "$(engine_swarm_state)" = inactive ] || fail "$errors"
    # An interrupted departure leaves these behind, and the engine would return to Docker Swarm at its next start.
    remove_containers --filter "label=com.docker.swarm.node.id=$2"
    [ -z "$(engine ps --quiet --filter "label=com.docker.swarm.node.id=$2")" ] || fail "containers of Docker Swarm still run"
    rm -rf "${1:?}"/swarm/*
}

# Fails if the engine could not return to Docker Swarm.
check_docker_restore() { # engine-root
    [ "$(engine_swarm_state)" = inactive ] || return 0
    certificate=$1/swarm-before-migration/certificates/swarm-node.crt
    [ -e "$certificate" ] || fail "Docker Swarm's state is missing from $1/swarm-before-migration: restore that directory"
    if has openssl && ! openssl x509 -checkend 600 -in "$certificate" >/dev/null; then
        fail "the node's certificate of Docker Swarm has expired: export the stacks, and create Docker Swarm anew"
    fi
    if [ "$(engine info --format '{{.LiveRestoreEnabled}}')" = true ] || grep -qs '"live-restore" *: *true' /etc/docker/daemon.json; then
        fail "Docker Swarm does not start with live-restore: remove it from /etc/docker/daemon.json, and reload the engine"
    fi
    has_systemd || has service || fail "the engine cannot be restarted: install systemd or the program service"
} </dev/null

# Puts the node's state back, and restarts the engine, which reads it only at its start.
restore_docker_swarm() { # engine-root
    begin_engine_change
    [ "$(engine_swarm_state 2>/dev/null || echo inactive)" = inactive ] || return 0
    standalone=$(engine ps --quiet 2>/dev/null || true)
    # A complete state is newer than the saved one. These are its first and its last entry.
    if [ ! -e "$1/swarm/certificates/swarm-node.crt" ] || [ ! -e "$1/swarm/worker" ]; then
        [ -d "$1/swarm-before-migration" ] || fail "$1/swarm-before-migration is missing: restore that directory"
        rm -rf "${1:?}"/swarm/*
        mkdir -p "$1/swarm"
        cp -al "$1"/swarm-before-migration/* "$1/swarm"
    fi
    if has_systemd; then systemctl restart docker.service; else service docker restart; fi >/dev/null 9>&-
    deadline=$(($(date +%s) + 120))
    until engine_swarm_state >/dev/null 2>&1; do
        [ "$(date +%s)" -le $deadline ] || fail "the engine did not start within 120 s: see its log"
        sleep 0.1 2>/dev/null || sleep 1
    done
    for container in $standalone; do
        engine start "$container" >/dev/null 2>&1 || echo "$container"
    done
}
