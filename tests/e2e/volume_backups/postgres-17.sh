#!/bin/bash
# Imports a stand-in for the image postgres:17 into host 1 of the lab, as examples/images.sh does for version 15. The server is
# that of conda-forge, which must keep its path.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
scripts=$here/../../../scripts
server=$("$scripts/tool.sh" postgres-17)
prefix=${server%/bin/postgres}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022
mkdir -p "$work/root$prefix"
cd "$work/root"

"$scripts/lab/make-image.sh" | tar -x
tar -C "$prefix" -c --exclude='*.a' --exclude=man --exclude=doc --exclude=terminfo bin lib share | tar -C ".$prefix" -x
ldd "$prefix"/bin/{postgres,psql,pg_dump,initdb} | grep -oP '\s\K/(usr/)?lib\S+' | sort -u |
    xargs cp --dereference --parents --target-directory=.
echo 'postgres:x:70:70::/:/bin/sh' >>etc/passwd
echo 'postgres:x:70:' >>etc/group
install -d -o 70 -g 70 var/lib/postgresql/data
install "$here/../examples/postgres-entrypoint.sh" bin/entrypoint
chmod 1777 tmp
settings=('ENTRYPOINT ["entrypoint"]' 'CMD ["postgres"]' 'VOLUME /var/lib/postgresql/data'
    "ENV PGDATA=/var/lib/postgresql/data PATH=$prefix/bin:/bin")
tar -c . | "$scripts/lab.sh" exec 1 docker -H unix:///run/docker.sock import "${settings[@]/#/--change=}" - postgres:17
