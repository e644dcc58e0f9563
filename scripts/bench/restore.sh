# shellcheck shell=bash
# A section of bench.sh: the restore test of a PostgreSQL backup, compared with the same restore by hand. To be sourced.
#
# pgbench runs against the live database meanwhile, alone and beside each of the two.
restore() { # SCALE
    local scale=$1 directory=$LAB_STATE/backups live dump began idle=() tps=() seconds=() way
    ./scripts/lab.sh up 1 --managers 1 >/dev/null
    tests/e2e/examples/images.sh postgres:bench >/dev/null
    engine() { docker -H "unix://$(sock 1 docker)" "$@"; }
    mkdir -p "$directory"
    swarm 1 service create --quiet --no-resolve-image --name db --env POSTGRES_PASSWORD=bench \
        --mount source=db,target=/var/lib/postgresql/data,volume-label=swarm.backup.verify=false postgres:bench >/dev/null
    live=$(engine ps --quiet)
    until engine exec "$live" pg_isready --quiet --host 127.0.0.1; do sleep 1; done
    engine exec "$live" pgbench --username postgres --initialize --quiet --scale "$scale" postgres >&2 || return
    engine exec "$live" psql --username postgres --quiet --command CHECKPOINT
    dump=$(swarm 1 volume backup db --to "$directory" --dump postgres) || return
    swarm 1 volume restore db --from "$dump" --stdout >"$LAB_STATE/dump.sql"
    sync
    # shellcheck disable=SC2317 # Both are called by name.
    automatically() { swarm 1 volume verify db --from "$dump" >&2; }
    # shellcheck disable=SC2317 # Both are called by name.
    by_hand() {
        engine run --detach --name plain --network none --env POSTGRES_PASSWORD=bench postgres:bench >/dev/null
        until engine exec plain pg_isready --quiet --host 127.0.0.1; do sleep 0.2; done
        engine exec --interactive plain psql --username postgres --dbname template1 --quiet <"$LAB_STATE/dump.sql" >/dev/null 2>&1
        engine rm --force --volumes plain >/dev/null
    }
    # Prints the transactions per second of two clients in ten seconds.
    load() { engine exec "$live" pgbench --username postgres --client 2 --time 10 --no-vacuum postgres | awk '$1 == "tps" {print int($3)}'; }
    for way in automatically by_hand; do
        began=$SECONDS
        "$way" || return
        seconds+=($((SECONDS - began)))
        sync
        idle+=("$(for _ in 1 2 3; do load; done | median)")
        "$way" &
        tps+=("$(while kill -0 $! 2>/dev/null; do load; done | median)")
        wait $! || return
    done
    echo "## Restore tests"; echo
    echo "\`scripts/bench.sh restore $scale\`; $(machine). The database has" \
        "$(engine exec "$live" psql --username postgres -Atc "SELECT pg_size_pretty(pg_database_size('postgres'))")."
    echo; echo "| restore into a new server | time | live transactions per second: alone | meanwhile |"; echo "|---|---:|---:|---:|"
    echo "| \`swarm volume verify\` | ${seconds[0]} s | ${idle[0]} | ${tps[0]} |"
    echo "| \`docker run\` and \`psql\`, from an uncompressed file | ${seconds[1]} s | ${idle[1]} | ${tps[1]} |"
}
