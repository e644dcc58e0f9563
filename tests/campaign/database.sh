#!/bin/sh
# The database's task. The server reports the task's name as its `cluster_name`, so that clients learn who confirms a write.
set -eu
for programs in /usr/lib/postgresql/*/bin; do PATH=$programs:$PATH; done
cd /data
chown nobody .
if [ ! -e PG_VERSION ]; then
    su -ps /bin/sh nobody -c 'exec initdb --no-sync --no-locale --wal-segsize 1 -A trust -U postgres -D .' &
    if [ -e /shared/pause-initdb ]; then
        until [ -e PG_VERSION ]; do sleep 0.01; done
        kill -STOP $!
        while [ -e /shared/pause-initdb ]; do sleep 0.1; done
        kill -CONT $!
    fi
    wait $!
    # With 22 rows to a page, the table grows every second, so that a full disk stops the writes although the WAL has space.
    echo 'create table rows (n bigint) with (fillfactor = 10)' | su -ps /bin/sh nobody -c 'postgres --single -D . postgres'
    echo 'host all all all trust' >>pg_hba.conf
    # The template databases would be two thirds of each standby copy.
    rm -r base/1 base/4
    su -ps /bin/sh nobody -c 'initdb --sync-only -D .'
fi
hostname -i >"/shared/database-$NODE"
exec su -ps /bin/sh nobody -c "exec postgres -D . -h 0.0.0.0 -N 300 -B 16MB -c unix_socket_directories= -c autovacuum=off \
    -c cluster_name=$(printf %.8s "$TASK")@${NODE#host-}"
