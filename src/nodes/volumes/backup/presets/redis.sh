# shellcheck shell=sh disable=SC2154 # common.sh sets $work.
# Redis and Valkey. A dump is an RDB file. A temporary server loads it, and the live one copies that server as a replica, which
# replaces all keys at once. A restart ends the replication, and finds either the old or the new files.

live() {
    "$client" --raw -p "$live_port" "$@" </dev/null
}

temporary() {
    REDISCLI_AUTH=$secret "$client" --raw -s "$work/socket" "$@" </dev/null 2>/dev/null
}

# The client exits with 0 after an error reply.
change() {
    reply=$(live "$@")
    [ "$reply" = OK ] || fail "$1 failed: $reply"
}

reports() {
    live INFO | grep -q "^$1"
}

has_started() {
    reply=$(live PING 2>&1) || return
    case $reply in *LOADING*) return 1 ;; esac
}

# A server shows its port in the title of its process.
find_server() {
    for live_port in 6379 $(grep -lsxE '(redis|valkey)-server' /proc/[0-9]*/comm | while read -r file; do
        tr '\0' ' ' <"${file%comm}cmdline" | sed -n 's/^[^ ]* [^ ]*:\([0-9][0-9]*\) .*/\1 /p'
    done); do
        if has_started; then return; fi
    done
    return 1
}

connect() {
    client=$(program redis-cli valkey-cli)
    export client live_port
    password=$(variable VALKEYCLI_AUTH REDISCLI_AUTH REDIS_PASSWORD VALKEY_PASSWORD)
    unset VALKEYCLI_AUTH
    [ -z "$password" ] || export REDISCLI_AUTH="$password"
    retry find_server || true
    case $reply in
    *PONG) ;;
    *NOAUTH*) fail 'the server refuses the login: put its password in REDIS_PASSWORD or VALKEY_PASSWORD, or the same with _FILE' ;;
    *) fail "$reply" ;;
    esac
}

ready() {
    connect
}

setting() {
    live CONFIG GET "$1" | sed -n 2p
}

starts_saving() {
    reply=$(live BGSAVE)
    case $reply in *'in progress'* | *'child process'*) return 1 ;; esac
}

# Valkey sends its client an old format, which cannot hold the expiry of a hash's field. Its own file has the current format.
dump_own_file() {
    file=$(setting dir)/$(setting dbfilename)
    # A server that has no such file must not find one at its next start.
    [ -e "$file" ] || [ -n "$(setting save)" ] || trap 'rm -rf "$file" "$work"' EXIT
    retry starts_saving || true
    [ "$reply" = 'Background saving started' ] || fail "BGSAVE failed: $reply"
    while reports rdb_bgsave_in_progress:1; do sleep 0.1; done
    reports rdb_last_bgsave_status:ok || fail 'the server cannot save its keys: see its log'
    cat "$file"
}

dump() {
    begin
    connect
    if live --rdb "$work/dump.rdb" >"$work/log" 2>&1; then
        cat "$work/dump.rdb"
    elif reports valkey_version; then
        dump_own_file
    else
        fail "$(grep -v '^sending REPLCONF' "$work/log")"
    fi
}

# Prints the first message of the temporary server that is not about its start or the host's settings.
load_error() {
    sed -n 's/^[0-9]*:[A-Z] [^#]* # //p' "$work/server.log" | grep -vE '^(WARNING|Warning|Server init|oO0|Configuration loaded)' |
        grep -v ' version=' | grep -m 1 . || echo 'the temporary server was killed, perhaps for lack of memory'
}

start_temporary() {
    set --
    for module in $(live MODULE LIST | grep '^/.*[.]so$'); do set -- "$@" --loadmodule "$module"; done
    databases=$(setting databases)
    echo "requirepass $secret" >"$work/redis.conf"
    server_program=$(program redis-server valkey-server)
    "$server_program" "$work/redis.conf" --dir "$work" --bind 127.0.0.1 --port "$port" --unixsocket "$work/socket" --save '' \
        --databases "${databases:-16}" --repl-diskless-sync yes --repl-diskless-sync-delay 0 --loglevel warning "$@" \
        >"$work/server.log" 2>&1 &
    server=$!
    # If memory runs out, the kernel ends this server rather than the live one.
    { echo 1000 >"/proc/$server/oom_score_adj"; } 2>/dev/null || true
    trap 'kill -9 $server 2>/dev/null || true' EXIT
    until [ "$(temporary PING)" = PONG ]; do
        kill -0 $server 2>/dev/null ||
            fail "$(load_error | sed 's/[.]$//'); the dump cannot be loaded; the database is unchanged"
        sleep 0.1
    done
}

is_synchronized() {
    while reports 'master_sync_in_progress:1'; do sleep 0.1; done
    reports 'master_link_status:up'
}

end_replication() {
    kill -9 "$server" 2>/dev/null || true
    retry has_started
    change REPLICAOF NO ONE
    change CONFIG SET masterauth "$previous"
}

switch() {
    secret=$(random_word)
    port=$((20000 + $$ % 10000))
    start_temporary
    previous=$(setting masterauth)
    change CONFIG SET masterauth "$secret"
    trap end_replication EXIT
    change REPLICAOF 127.0.0.1 $port
    retry is_synchronized || fail 'the server has not copied the dump: see its log'
    # The pause keeps keys from expiring there after they are counted.
    temporary CLIENT PAUSE 60000 WRITE >/dev/null
    temporary INFO keyspace >"$work/keyspace"
    trap - EXIT
    end_replication
    # Until the append-only file is rewritten, a restart would bring back the old keys.
    while reports 'aof_rewrite_[a-z_]*:1[^0-9]'; do
        ! reports 'aof_last_bgrewrite_status:err' || fail 'the dump is loaded, but the server cannot store it: see its log'
        sleep 0.1
    done
}

load() {
    begin
    connect
    reports 'role:master' || fail 'the server is a replica: restore its primary'
    cat >"$work/dump.rdb"
    uninterrupted switch
}

# Adds up the numbers that follow a pattern in the output of INFO.
total() {
    sed -En "s/^$1([0-9]+).*/\2/p" | awk '{ sum += $1 } END { printf "%d\n", sum }'
}

verify() {
    load
    dumped=$(total '(db[0-9]+):keys=' <"$work/keyspace")
    live INFO >"$work/info"
    found=$(total '(db[0-9]+):keys=' <"$work/info")
    gone=$(total '(expired_keys|expired_subkeys|expired_fields|evicted_keys):' <"$work/info")
    [ $((found + gone)) -ge "$dumped" ] || fail "the dump has $(counted "$dumped" key), but the server has $found after the load"
    counted "$dumped" key
}
