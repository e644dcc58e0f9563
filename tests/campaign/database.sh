#!/bin/sh
# The database's task. The server reports the task's name as its `cluster_name`, so that clients learn who confirms a write.
set -eu
for programs in /usr/lib/postgresql/*/bin; do PATH=$programs:$PATH; done
cd /data
chown nobody .
if [ ! -e PG_VERSION ]; then
    su -ps /bin/sh nobody -c 'initdb --no-sync --no-locale --wal-segsize 1 -A trust -U postgres -D . &&
        echo "create table rows (n bigint)" | postgres --single -F -D . postgres'
    echo 'host all all all trust' >>pg_hba.conf
    # The template databases would be two thirds of each standby copy.
    rm -r base/1 base/4
fi
hostname -i >"/shared/database-$NODE"
# A lab host that loses power keeps its page cache, so -F, which turns fsync off, loses nothing.
exec su -ps /bin/sh nobody -c "exec postgres -F -D . -h 0.0.0.0 -N 300 -B 16MB -c unix_socket_directories= -c autovacuum=off \
    -c cluster_name=$(printf %.8s "$TASK")@${NODE#host-}"
