# shellcheck shell=sh disable=SC2154
# The functions that `swarm migrate` calls on a host, after the functions and variables of host.sh. Every function can be repeated.
engine_socket=$(setting engine /var/run/docker.sock)
migration_record=/var/lib/swarm-migration/record.json
# The definition of the new cluster has the secrets' values, and so stays in memory.
migration_definition=/run/swarm-migration/definition
# The containers that ran before the engine was restarted.
interrupted_containers=/var/lib/swarm-migration/interrupted
# The Docker context that leads to the daemon.
docker_context=swarm-node
# The address of the context `default`.
default_endpoint=unix:///var/run/docker.sock
# The label of the engine's networks that only hold the name of an overlay network.
placeholder_label=com.docker.swarm.network.placeholder
# The filter for the containers of tasks. Standalone containers that were created before an undo have the node's label too.
is_task=label=com.docker.swarm.task.id
# The firewall mark and the IPsec request ID of Docker's encrypted networks.
ipsec_mark=0xd0c4e3

engine() { docker -H "unix://$engine_socket" "$@"; }
engine_swarm_state() { engine info --format '{{.Swarm.LocalNodeState}}' </dev/null; }
serve_engine() { exec docker -H "unix://$engine_socket" system dial-stdio; }

serve_socket() { exec "$1" --socket "$2" system dial-stdio; } # program socket
serve_docker_control() { serve_socket "$1" "$(awk '$8 ~ /swarm\/control\.sock$/ { print $8; exit }' /proc/net/unix)"; } # program

# Prints Docker Swarm's IDs of the cluster volumes that are staged or published, be it only in a plugin's mount namespace.
list_csi_mounts() {
    printf '%s\n' /proc/[0-9]*/mountinfo | xargs grep -hsoE '/(staged|published)/[a-z0-9]{25}' | sed 's|.*/||' | sort -u
}

request_impossible_volume() { engine volume create --driver "$1" --type mount --required-bytes 2 --limit-bytes 1 "$2"; } # driver name

observe_docker_swarm() { # engine-root
    fact state "$(tr -d '\n' <"$1/swarm/docker-state.json")"
    [ "$(stat -f -c %T /run)" = tmpfs ] || fact run_on_disk yes
    [ "$(df -P "$1" | awk 'NR == 2 { print $6 }')" = "$(df -P "$1/swarm" | awk 'NR == 2 { print $6 }')" ] || fact state_mounted yes
    can_restart_engine || fact no_restart yes
}

# Prints the host's routes, name servers and firewall rules, the engine's settings, and what the new context affects.
observe_surroundings() {
    ip -4 route show table all 2>/dev/null | sed 's/^/route=/'
    cat /etc/resolv.conf /run/systemd/resolve/resolv.conf 2>/dev/null | awk '$1 == "nameserver" { print "name_server=" $2 }'
    ! has iptables || iptables -w -S | sed 's/^/rule=/'
    observe_engine_settings
    for user in $(docker_users); do
        [ "$(context_of "$user")" != default ] || fact docker_config "$(home_of "$user")/.docker/config.json"
    done
    ! has_systemd || observe_early_units
}

observe_engine_settings() {
    arguments=$({ tr '\0' '\n' <"/proc/$(cat /var/run/docker.pid || pidof -s dockerd || echo 0)/cmdline"; } 2>/dev/null) || true
    printf '%s\n' "$arguments" | sed 's/^/engine_argument=/'
    file=$(printf '%s\n' "$arguments" | sed -n -e 's/^--config-file=//p' -e '/^--config-file$/{n;p;}')
    fact engine_config "$(tr -d '\r\n' 2>/dev/null <"${file:-/etc/docker/daemon.json}")"
}

# Prints the services of systemd that start after the engine but not after the daemon, and that name no engine themselves.
observe_early_units() {
    systemctl show --all --property Id,After,Environment '*.service' | awk -v RS= -F '\n' '
        /[= ]docker\.(service|socket)/ && !/[= ]swarm\.service|Id=docker\.service|DOCKER_(HOST|CONTEXT)=/ {
            for (i = 1; i <= NF; i++) if (sub(/^Id=/, "early_unit=", $i)) print $i
        }'
} </dev/null

# Prints all containers, and the addresses that users have chosen. Only the engine's files tell these from allocated ones.
observe_containers() { # engine-root
    template='container={"Id":{{json .Id}},"Name":{{json .Name}},"IsRunning":{{.State.Running}},"StartedAt":{{json .State.StartedAt}}'
    template=$template',"Hostname":{{json .Config.Hostname}},"Labels":{{json .Config.Labels}},"Mounts":{{json .Mounts}}'
    template=$template',"ExitCode":{{.State.ExitCode}},"AutoRemove":{{.HostConfig.AutoRemove}},"Ports":{{json .NetworkSettings.Ports}}'
    template=$template',"Variables":[{{range .Config.Env}}{{json (index (split . "=") 0)}},{{end}}""]'
    template=$template',"Networks":{{json .NetworkSettings.Networks}}}'
    all=$(engine ps --all --quiet)
    # A container may be gone by now.
    echo "$all" | xargs -r docker -H "unix://$engine_socket" container inspect --format "$template" 2>/dev/null || true
    cat "$1"/containers/*/config.v2.json 2>/dev/null | sed 's/"IPAMConfig":/\n/g' |
        sed -n 's/^{"IPv4Address":"\([0-9.]*\)".*"IPAMOperational":false.*/static_address=\1/p'
} </dev/null

# Prints which of some volumes this host has, and which of those the daemon has marked as not current.
observe_volumes() { # name…
    engine volume inspect --format '{{.Name}} {{.Mountpoint}}' -- "$@" 2>/dev/null | while read -r name directory; do
        if [ -e "$directory/.swarm-copy" ]; then fact outdated_volume "$name"; else fact volume "$name"; fi
    done
} </dev/null

# Prints those of some names that a container resolves, with its own resolv.conf. It needs no program in the container.
resolve_names() { # container name…
    pid=$(engine inspect --format '{{.State.Pid}}' "$1" 2>/dev/null) || return 0
    shift
    { has nsenter && has unshare && has getent && [ "$pid" != 0 ]; } || return 0
    file=$(mktemp)
    cat "/proc/$pid/root/etc/resolv.conf" >"$file" || true
    # shellcheck disable=SC2016 # The inner shell expands the arguments.
    RES_OPTIONS='timeout:1 attempts:2' nsenter -t "$pid" -n unshare -m --propagation private sh -c '
        mount --bind "$0" /etc/resolv.conf &&
            printf "%s\n" "$@" | xargs -n 1 -P 16 sh -c "! getent -s dns ahostsv4 -- \"\$0\" >/dev/null || echo \"\$0\""' "$file" "$@" || true
    rm -f "$file"
} </dev/null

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
remove_saved_state() { # engine-root
    rm -rf "$1/swarm-before-migration" "$1/swarm-before-migration.new" "$interrupted_containers"
    rmdir "$(dirname "$interrupted_containers")" 2>/dev/null || true
}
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
    remove_containers --filter $is_task --filter "label=com.docker.swarm.node.id=$2" --filter status=exited
}

# Stops the node's tasks. Their containers do not know their grace periods, so each argument is SERVICE-ID=SECONDS, or
# SERVICE-ID=later for tasks that keep running.
stop_tasks() { # node-id default-seconds period…
    tasks=$(engine ps --filter $is_task --filter "label=com.docker.swarm.node.id=$1" \
        --format '{{.ID}}={{.Label "com.docker.swarm.service.id"}}')
    periods=" $* "
    # One client would stop only 50 containers at a time.
    for task in $tasks; do
        case $periods in
        *" ${task#*=}="*) seconds=${periods#*" ${task#*=}="} ;;
        *) seconds=$2 ;;
        esac
        seconds=${seconds%% *}
        [ "$seconds" = later ] || { engine stop -t "$seconds" "${task%=*}" && engine rm "${task%=*}"; } >/dev/null 2>&1 &
    done
    wait
} </dev/null

# Runs a function for each attachment of standalone containers. Each argument has a container's ID and its attachments, separated
# by blanks. An attachment is NETWORK,ADDRESS,ALIAS…, with `-` for any address.
for_each_attachment() { # function container…
    action=$1
    shift
    set -f
    for container; do
        for attachment in ${container#* }; do
            # shellcheck disable=SC2046 # Each part is an argument.
            "$action" "${container%% *}" $(echo "$attachment" | tr , ' ')
        done &
    done
    wait
} </dev/null

# Docker Swarm sometimes does not find a network that it is just creating on the host.
with_retry() { "$@" 2>/dev/null || { sleep 1; "$@" 2>/dev/null; } || { sleep 2; "$@"; }; } # command…

# Prints a line if the container cannot be connected, or gets another address than its own.
connect_container() { # socket container network address alias…
    to=$1 id=$2 network=$3 address=$4
    shift 4
    for name; do set -- "$@" "--alias=$name"; shift; done
    set -- network connect "$@" "$network" "$id"
    if [ "$address" != - ]; then
        refusal=$(with_retry docker -H "unix://$to" "$@" --ip "$address" 2>&1) && return 0
        fact moved "$id $network $refusal"
    fi
    refusal=$(with_retry docker -H "unix://$to" "$@" 2>&1) || fact failed "$id $network $refusal"
}

# shellcheck disable=SC2016 # The variables are those of the template.
is_connected() { # container network
    engine inspect --format '{{range $name, $_ := .NetworkSettings.Networks}}{{println $name}}{{end}}' "$1" | grep -qxF "$2"
}
exists() { engine container inspect "$1" >/dev/null 2>&1; } # container

disconnect_from_docker_swarm() { engine network disconnect --force "$2" "$1" >/dev/null 2>&1 || true; }
disconnect_from_swarm() { disconnect_from_docker_swarm "$1" "swarm-$2"; }
connect_to_swarm() {
    mode=$(engine container inspect --format '{{.HostConfig.NetworkMode}}' "$1" 2>/dev/null) || return 0
    # From 25 on, the engine connects and starts a container only if it has a network with the name of its mode, which cannot be changed.
    if [ "$mode" != default ] && ! engine network inspect "$mode" >/dev/null 2>&1; then
        (! has flock || flock 9; engine network inspect "$mode" || engine network create --config-only --label $placeholder_label "$mode") \
            >/dev/null 2>&1 9>/run/swarm-migration.lock || true
    fi
    is_connected "$1" "swarm-$2" || connect_container "$socket" "$@"
}
connect_to_docker_swarm() {
    exists "$1" || return 0
    # A container that the engine has started may have joined its first network by itself, without its aliases.
    disconnect_from_docker_swarm "$1" "$2"
    connect_container "$engine_socket" "$@"
}

# Keeps the node's state, and leaves Docker Swarm. Its tasks have been stopped.
leave_docker_swarm() { # engine-root node-id data-path-port
    begin_engine_change
    saved=$1/swarm-before-migration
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
    remove_containers --filter $is_task --filter "label=com.docker.swarm.node.id=$2"
    [ -z "$(engine ps --quiet --filter $is_task --filter "label=com.docker.swarm.node.id=$2")" ] ||
        fail "containers of Docker Swarm still run"
    rm -rf "${1:?}"/swarm/*
    remove_ipsec "$3"
    remove_overlay_networks
}

# Removes what Docker's encrypted networks leave in the kernel, which would drop or hold the packets of plain ones.
remove_ipsec() { # data-path-port
    ip -o xfrm policy 2>/dev/null | grep "mark $ipsec_mark" | while read -r _ from _ to _; do
        ip xfrm policy delete src "$from" dst "$to" proto udp dport "$1" dir out mark $ipsec_mark mask 0xffffffff || true
    done
    ip xfrm state deleteall reqid $ipsec_mark 2>/dev/null || true
    for place in 'mangle OUTPUT' 'filter INPUT'; do
        iptables -w -t "${place% *}" -S "${place#* }" 2>/dev/null | grep -E -- "--dport $1 .*-m (u32|bpf) " | sed 's/^-A/-D/' |
            xargs -r -L 1 iptables -w -t "${place% *}" || true
    done
}

# Waits for the engine to remove its overlay networks, which hold their subnets. One that stays goes only with a restart.
remove_overlay_networks() {
    deadline=$(($(date +%s) + 5))
    while left=$(engine network ls --filter driver=overlay --format '{{.Name}}' | xargs) && [ -n "$left" ]; do
        if [ "$(date +%s)" -gt $deadline ]; then
            if can_restart_engine; then restart_engine && fact restarted_for "$left"; else fact kept_networks "$left"; fi
            return 0
        fi
        sleep 0.1 2>/dev/null || sleep 1
    done
}

can_restart_engine() { has_systemd || has service; }

restart_engine() {
    mkdir -p "$(dirname "$interrupted_containers")"
    engine ps --quiet --no-trunc >>"$interrupted_containers" 2>/dev/null || true
    plugins=$(engine plugin ls --quiet --filter enabled=true 2>/dev/null) || true
    if has_systemd; then systemctl restart docker.service; else service docker restart; fi >/dev/null 9>&-
    deadline=$(($(date +%s) + 120))
    until engine_swarm_state >/dev/null 2>&1; do
        [ "$(date +%s)" -le $deadline ] || fail "the engine did not start within 120 s: see its log"
        sleep 0.1 2>/dev/null || sleep 1
    done
    # The engine disables a plugin that is slow to start.
    for plugin in $plugins; do engine plugin enable "$plugin" >/dev/null 2>&1 || true; done
}

# Starts the containers that the engine's restart has stopped, except some, and prints those that fail.
start_interrupted_containers() { # container…
    [ -e "$interrupted_containers" ] || return 0
    : >"$interrupted_containers.new"
    sort -u "$interrupted_containers" | while read -r id; do
        case " $* " in
        *" $id "*) echo "$id" >>"$interrupted_containers.new" ;;
        *) start_containers "$id" ;;
        esac
    done
    mv -f "$interrupted_containers.new" "$interrupted_containers"
}

start_containers() { # container…
    for id; do
        ! exists "$id" || refusal=$(with_retry engine start "$id" 2>&1) || fact stopped "$id $(echo "$refusal" | sed -n 1p)"
    done
} </dev/null

# Gives the daemon's socket the group of the engine's, whose members could manage Docker Swarm. Their running processes would not
# get a new group.
share_socket_group() {
    shared=$(stat -L -c %G "$engine_socket")
    case $shared in root | UNKNOWN) return 0 ;; esac
    ! grep -qs '^ *group *=' /etc/swarm/config.toml || return 0
    members=$(members_of "$group") group=$shared
    for user in $members; do allow_user "$user"; done
    mkdir -p /etc/swarm
    touch /etc/swarm/config.toml
    cp -p /etc/swarm/config.toml /etc/swarm/config.toml.new
    { echo "group = \"$group\""; cat /etc/swarm/config.toml; } >/etc/swarm/config.toml.new
    mv -f /etc/swarm/config.toml.new /etc/swarm/config.toml
    [ ! -S "$socket" ] || { chgrp "$group" "$socket" && chmod g+rw "$socket"; }
}

members_of() { # group
    entry=$(getent group "$1") || return 0
    echo "$entry" | cut -d: -f4 | tr , '\n'
    getent passwd | awk -F: -v gid="$(echo "$entry" | cut -d: -f3)" '$4 == gid { print $1 }'
}

home_of() { getent passwd "$1" | cut -d: -f6; } # user

# Prints root and the members of the engine's group, as far as they have a home directory.
docker_users() {
    for user in $({ echo root; members_of "$(stat -L -c %G "$engine_socket")"; } | sort -u); do
        [ ! -d "$(home_of "$user")" ] || echo "$user"
    done
}

as_user() { su -s /bin/sh -c "PATH=$PATH; unset DOCKER_HOST DOCKER_CONTEXT DOCKER_CONFIG; $2" "$1" 2>&1 </dev/null; } # user command
context_of() { as_user "$1" 'docker context inspect --format {{.Name}}' | sed -n '$p'; } # user

# Keeps the builder that a user has chosen. buildx stores that choice under the context's name, or the default context's address.
move_builder_choice() { # user old-key new-key
    old=defaults/$(printf %s "$2" | sha256sum | cut -c1-20) new=defaults/$(printf %s "$3" | sha256sum | cut -c1-20)
    as_user "$1" "cd ~/.docker/buildx && { sed -i 's|\"Key\":\"$2\"|\"Key\":\"$3\"|' current; cp $old $new; }" >/dev/null || true
}

# Makes the program docker talk to the daemon, for each user who has chosen no other context. Prints those for whom that fails.
add_docker_contexts() {
    for user in $(docker_users); do
        [ "$(context_of "$user")" = default ] || continue
        refusal=$(as_user "$user" "docker -H unix://$socket version >/dev/null &&
            { docker context inspect $docker_context || docker context create $docker_context --docker host=unix://$socket; } >/dev/null &&
            docker context use $docker_context") || fact failed "$user $(echo "$refusal" | sed -n '$p')"
        [ "$(context_of "$user")" = default ] || move_builder_choice "$user" $default_endpoint $docker_context
    done
}

remove_docker_contexts() {
    for user in $(docker_users); do
        if [ "$(context_of "$user")" = $docker_context ]; then
            move_builder_choice "$user" $docker_context $default_endpoint
            as_user "$user" 'docker context use default' >/dev/null || true
        fi
        as_user "$user" "docker context rm $docker_context" >/dev/null || true
    done
}

# Removes the containers and networks that the daemon has left behind. A network would keep its subnet from Docker Swarm.
remove_swarm_remains() {
    [ "$(engine_swarm_state 2>/dev/null)" = inactive ] || return 0
    # A standalone container has the label too if its image was committed from a task, but not the task's ID in its name.
    engine ps --all --filter $is_task --format '{{.ID}} {{.Names}} {{.Label "com.docker.swarm.task.id"}}' |
        awk '$3 != "" && index($2, $3) { print $1 }' | xargs -r docker -H "unix://$engine_socket" rm --force >/dev/null
    for network in $(engine network ls --filter label=com.docker.swarm.network.id --format '{{.Name}}'); do
        for id in $(engine ps --all --quiet --filter "network=$network"); do disconnect_from_docker_swarm "$id" "$network"; done
        engine network rm "$network" >/dev/null
    done
    for network in $(engine network ls --quiet --filter label=$placeholder_label); do engine network rm "$network" >/dev/null; done
} </dev/null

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
    can_restart_engine || fail "the engine cannot be restarted: install systemd or the program service"
} </dev/null

# Puts the node's state back, and restarts the engine, which reads it only at its start.
restore_docker_swarm() { # engine-root
    begin_engine_change
    [ "$(engine_swarm_state 2>/dev/null || echo inactive)" = inactive ] || return 0
    # A complete state is newer than the saved one. These are its first and its last entry.
    if [ ! -e "$1/swarm/certificates/swarm-node.crt" ] || [ ! -e "$1/swarm/worker" ]; then
        [ -d "$1/swarm-before-migration" ] || fail "$1/swarm-before-migration is missing: restore that directory"
        rm -rf "${1:?}"/swarm/*
        mkdir -p "$1/swarm"
        cp -al "$1"/swarm-before-migration/* "$1/swarm"
    fi
    restart_engine
}

# Waits until the engine is a working node, and prints whether it then listens for gossip, on port 7946.
wait_for_gossip() {
    deadline=$(($(date +%s) + 90))
    until grep -qs ':1F0A 0*:0000 0A' /proc/net/tcp /proc/net/tcp6; do
        if [ -z "${is_active:-}" ] && [ "$(engine_swarm_state 2>/dev/null)" = active ]; then is_active=yes deadline=$(($(date +%s) + 5)); fi
        [ "$(date +%s)" -le $deadline ] || { fact lacks_gossip "${is_active:-}"; return 0; }
        sleep 0.1 2>/dev/null || sleep 1
    done
}

restart_docker_swarm() { begin_engine_change; restart_engine; }
