# shellcheck shell=sh
# The first part of every preset. It runs in dash, bash and the shell of Busybox. Standard error is only for reasons of failures,
# the cause first. Each preset has the functions dump, load, ready, which waits for the server, and verify, which loads and checks.
set -eu
umask 077
script=$1
work=/tmp/swarm-preset
# Busybox's test tells root that a read-only file system is writable.
{ [ -w /tmp ] && touch /tmp 2>/dev/null; } || work=/dev/shm/swarm-preset

fail() {
    printf '%s\n' "$*" >&2
    exit 1
}

# Prints the first of the named variables that is set, directly or as NAME_FILE.
variable() {
    for variable; do
        eval "value=\${$variable:-} file=\${${variable}_FILE:-}"
        [ -n "${value?}" ] || [ -z "${file?}" ] || value=$(cat "$file") || exit
        [ -z "$value" ] || break
    done
    printf %s "$value"
}

# Prints the path of the first of the named programs that the image has.
program() {
    for program; do
        if command -v "$program"; then return; fi
    done
    fail "the container has no program $1: choose the preset for its image, or give your own commands"
}

# Runs a client. If it fails, prints its messages from the first error on, without the warnings and statements before that.
errors_only() {
    { messages=$("$@" 2>&1 >&3) && return; } 3>&1
    printf '%s\n' "$messages" | LC_ALL=C awk '
        /^(ERROR( [0-9]+|:)|FATAL:|PANIC:|psql:|pg_dump: error|server closed)/ && !found { found = 1; lines = 0; text = "" }
        lines++ < 9 { text = text substr($0, 1, 400) "\n" }
        END { printf "%s", (text == "\n" ? "the client was killed, perhaps for lack of memory\n" : text) }' >&2
    return 1
}

# Prints a number with its noun.
counted() {
    if [ "$1" = 1 ]; then echo "1 $2"; else echo "$1 $2s"; fi
}

random_word() {
    tr -d - </proc/sys/kernel/random/uuid
}

# Repeats a command until it succeeds, for about two minutes.
retry() {
    attempts=0
    until "$@"; do
        attempts=$((attempts + 1))
        [ "$attempts" -lt 120 ] || return 1
        sleep 1
    done
}

is_alone() {
    owner=$(cat "$work/pid" 2>/dev/null) || return 0
    [ "$owner" = $$ ] || ! grep -qs swarm-preset "/proc/$owner/cmdline"
}

# Creates the directory $work. The agent starts one script at a time, but one may have outlived the agent or its timeout.
begin() {
    retry is_alone || fail 'an earlier backup or restore still runs in the container: try again later'
    rm -rf "$work"
    mkdir "$work"
    echo $$ >"$work/pid"
    trap 'rm -rf "$work"' EXIT
}

# Runs a line of this script in its own process group, which survives if the agent kills the script's group.
in_own_group() {
    set -- sh -c "eval \"\$1\"; $1" sh "$script"
    if command -v setsid >/dev/null; then
        setsid "$@"
    else
        bash -c 'set -m; "$@" & wait $!' bash "$@"
    fi
}

# Calls a function that must finish once it has begun.
uninterrupted() {
    in_own_group "echo \$\$ >$work/pid; $1" </dev/null >"$work/log" 2>&1 || fail "$(cat "$work/log")"
}
