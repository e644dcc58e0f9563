# shellcheck shell=bash
# Functions that remove what a script has started: processes, cgroups and mounts. To be sourced.
#
# Under cgroup v1, a process of a paused container survives SIGKILL until its cgroup is thawed, and whatever waits for it
# blocks: its PID namespace, its mounts, the shutdown of the machine. So scripts kill processes only with kill_processes.
KILL_TIMEOUT_SECONDS=${KILL_TIMEOUT_SECONDS:-30}

# Prints the processes that were started with PROCESS_TAG=TAG in their environment, and their descendants. Unlike a PID file,
# a tag cannot outlive its process, and it also finds orphans such as the shims of a killed engine.
tagged_processes() { # tag
    local roots
    roots=$(grep -lzxFs "PROCESS_TAG=$1" /proc/[0-9]*/environ | cut -d/ -f3) || true
    { cat /proc/[0-9]*/stat 2>/dev/null || true; } | awk -v roots="${roots//$'\n'/ }" '
        { pid = $1; sub(/.*\) /, ""); children[$2] = children[$2] " " pid }
        END {
            for (count = split(roots, queue); done++ < count;) {
                if (seen[queue[done]]++) continue
                print queue[done]
                for (n = split(children[queue[done]], found); n > 0; n--) queue[++count] = found[n]
            }
        }'
}

# Prints the processes of the cgroups and of those below them.
cgroup_processes() { # directory…
    [ $# = 0 ] || find "$@" -name cgroup.procs -exec cat {} + 2>/dev/null || true
}

# Prints those of the processes that have not exited. A zombie has exited if it has no other thread.
live_processes() { # PID…
    local pid stat fields
    for pid in "$@"; do
        { read -r stat <"/proc/$pid/stat"; } 2>/dev/null || continue
        read -ra fields <<<"${stat##*) }"
        [ "${fields[0]}" = Z ] && [ "${fields[17]}" -le 1 ] || echo "$pid"
    done
}

# Thaws the v1 cgroups that keep the processes frozen, which may be ancestors of their own. In cgroup v2, SIGKILL suffices.
thaw_processes() { # PID…
    local pid path
    for pid in "$@"; do printf '%s\n' "/proc/$pid"/task/*/cgroup; done |
        { xargs sed -n 's/^[0-9]*:freezer://p' 2>/dev/null || true; } | sort -u | while read -r path; do
        while [[ $path == /?* ]]; do
            { echo THAWED >"/sys/fs/cgroup/freezer$path/freezer.state"; } 2>/dev/null || true
            path=${path%/*}
        done
    done
}

# Kills the processes that a command prints, until it prints none and all have exited. Fails with the names of survivors.
kill_processes() { # owner command…
    local owner=$1 deadline=$((SECONDS + KILL_TIMEOUT_SECONDS)) pids=() pid; shift
    while :; do
        # shellcheck disable=SC2046 # Each process ID is an argument.
        mapfile -t pids < <(live_processes "${pids[@]}" $("$@") | sort -un)
        [ ${#pids[@]} != 0 ] || return 0
        [ $SECONDS -le $deadline ] || break
        # The signal comes first, so that a paused process does not run again.
        kill -KILL "${pids[@]}" 2>/dev/null || true
        thaw_processes "${pids[@]}"
        sleep 0.02
    done
    echo "$owner: these processes have not exited $KILL_TIMEOUT_SECONDS s after SIGKILL; /proc/PID/stack shows where they wait:" >&2
    for pid in "${pids[@]}"; do
        echo "  $pid $(sed -n 's/^\(Name\|State\):\s*//p' "/proc/$pid/status" 2>/dev/null | paste -sd ' ')" >&2
    done
    return 1
}

# Gives a process time to exit on SIGTERM, then kills everything with the tag.
stop_processes() { # owner tag PID
    local deadline=$((SECONDS + 20)) pids
    # They are listed first: a child with an environment of its own cannot be found once its parent has exited.
    mapfile -t pids < <(tagged_processes "$2")
    if [ -n "$3" ] && kill -TERM "$3" 2>/dev/null; then
        pids+=("$3")
        while [ -n "$(live_processes "$3")" ] && [ $SECONDS -lt $deadline ]; do
            sleep 0.05
            mapfile -t pids < <(live_processes "${pids[@]}")
        done
    fi
    kill_processes "$1" echo "${pids[@]}" && kill_processes "$1" tagged_processes "$2"
}

# Prints the directories of a top-level cgroup in all hierarchies.
cgroup_directories() { # name
    local directory
    for directory in /sys/fs/cgroup/*/"$1" /sys/fs/cgroup/"$1"; do [ ! -d "$directory" ] || echo "$directory"; done
}

# Kills the processes of the cgroups, and removes these with all below them.
remove_cgroups() { # owner directory…
    local owner=$1 directory attempts=100; shift
    kill_processes "$owner" cgroup_processes "$@" || return
    for directory in "$@"; do
        # A cgroup stays busy for a moment after its last process has exited.
        while [ -d "$directory" ] && ! find "$directory" -depth -type d -exec rmdir {} + 2>/dev/null; do
            [ $((attempts--)) != 0 ] || { echo "$owner: cannot remove the cgroup $directory: it is still in use" >&2; return 1; }
            sleep 0.05
        done
    done
}

unmount_below() { # directory
    local target
    { findmnt --list --noheadings --output TARGET || true; } | sort -r | while read -r target; do
        [[ $target != "$1"/* ]] || umount --lazy "$target" || true
    done
}

# Registers a command that supervise.py runs at its end, unless it is unregistered before. Does nothing without supervise.py.
register_cleanup() { # key command…
    [ -z "${SUPERVISE_CLEANUPS:-}" ] || echo "cd ${PWD@Q}; $(shift; echo "${@@Q}")" >"$SUPERVISE_CLEANUPS/${1//\//_}"
}
unregister_cleanup() { # key
    [ -z "${SUPERVISE_CLEANUPS:-}" ] || rm -f "$SUPERVISE_CLEANUPS/${1//\//_}"
}
