#!/bin/bash
# Imports a stand-in for an official image into host 1 of the lab: the same programs from Debian's packages, with the paths,
# entrypoint and settings of the official image on which docs/examples relies. Argument: the image's name.
# With INSTALL_ONLY=1, it only installs the packages on this machine.
set -euo pipefail
image=${1:?missing image name}
here=$(cd "$(dirname "$0")" && pwd)
scripts=$here/../../../scripts
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022
mkdir "$work/root"
cd "$work/root"

engine() { "$scripts/lab.sh" exec 1 docker -H unix:///run/docker.sock "$@"; }
unpack() { # package…
    [ -z "${INSTALL_ONLY:-}" ] || { "$scripts/lab/make-image.sh" "$@" >/dev/null; exit; }
    "$scripts/lab/make-image.sh" "$@" | tar -x
}
add_user() { # name id
    echo "$1:x:$2:$2::/:/bin/sh" >>etc/passwd
    echo "$1:x:$2:" >>etc/group
}

stop_signal=
case $image in
busybox:*)
    unpack
    settings=('CMD ["sh"]')
    ;;
miniflux/miniflux)
    unpack
    cp "$("$scripts/tool.sh" miniflux)" "$(command -v printenv)" bin
    ldd bin/miniflux | grep -o '/lib[^ ]*' | xargs cp --dereference --parents --target-directory=.
    settings=('CMD ["miniflux"]' 'ENV LISTEN_ADDR=0.0.0.0:8080' 'USER 65534')
    ;;
mariadb:*)
    unpack mariadb-server-core mariadb-client-core mariadb-client
    add_user mysql 999
    install -d -o 999 -g 999 run/mysqld var/lib/mysql
    install "$here/mariadb-entrypoint.sh" bin/entrypoint
    settings=('ENTRYPOINT ["entrypoint"]' 'CMD ["mariadbd"]' 'VOLUME /var/lib/mysql')
    ;;
nginx:*)
    unpack nginx nginx-common
    add_user nginx 101
    cp "$(command -v getent)" bin
    mkdir -p run var/lib/nginx var/log/nginx etc/nginx/conf.d
    cat >etc/nginx/nginx.conf <<'CONF'
user nginx;
error_log stderr;
events {}
http {
    include mime.types;
    access_log off;
    include conf.d/*.conf;
}
CONF
    echo 'server { listen 80; root /usr/share/nginx/html; }' >etc/nginx/conf.d/default.conf
    settings=('CMD ["nginx", "-g", "daemon off;"]')
    stop_signal=SIGQUIT
    ;;
postgres:*)
    unpack postgresql-15 postgresql-client-15 postgresql-15-cron
    add_user postgres 70
    install -d -o 70 -g 70 run/postgresql var/lib/postgresql/data
    ln -s /run var/run
    install "$here/postgres-entrypoint.sh" bin/entrypoint
    settings=('ENTRYPOINT ["entrypoint"]' 'CMD ["postgres"]' 'VOLUME /var/lib/postgresql/data'
        'ENV PGDATA=/var/lib/postgresql/data PATH=/usr/lib/postgresql/15/bin:/bin')
    stop_signal=SIGINT
    ;;
python:*)
    unpack python3.11-minimal libpython3.11-minimal libpython3.11-stdlib python3-pip python3-pkg-resources \
        python3-gunicorn python3-flask python3-click python3-colorama python3-itsdangerous python3-jinja2 python3-markupsafe \
        python3-werkzeug python3-redis python3-async-timeout python3-deprecated python3-packaging python3-wrapt
    ln -s python3.11 usr/bin/python
    # Extension modules load libraries too. Without the bytecode, each start of Python would compile for seconds.
    find usr/lib/python3.11 -name '*.so' -exec ldd {} + | grep -oP '=> \K/\S+' | sort -u |
        xargs cp --dereference --parents --target-directory=.
    find usr/lib/python3* -type d -printf '/%p/__pycache__\n' | while read -r cache; do
        [ ! -d "$cache" ] || echo "$cache"
    done | xargs cp --recursive --parents --target-directory=.
    # pip finds the requirements installed, and may ask no index.
    settings=('CMD ["python"]' 'ENV PIP_NO_INDEX=1 PIP_NO_DEPS=1 PIP_BREAK_SYSTEM_PACKAGES=1')
    ;;
redis:*)
    unpack redis-server redis-tools
    # The official image is compiled with the protected mode off.
    cat >bin/entrypoint <<'SCRIPT'
#!/bin/sh
[ "$1" != redis-server ] || set -- "$@" --protected-mode no
exec "$@"
SCRIPT
    chmod +x bin/entrypoint
    settings=('ENTRYPOINT ["entrypoint"]' 'CMD ["redis-server"]' 'VOLUME /data' 'WORKDIR /data')
    ;;
*)
    echo "images.sh: no stand-in for $image: add one" >&2
    exit 1
    ;;
esac
chmod 1777 tmp
tar -c . | engine import "${settings[@]/#/--change=}" - "$image"
# `docker import` cannot set the stop signal.
[ -z "$stop_signal" ] || printf 'FROM %s\nSTOPSIGNAL %s\n' "$image" "$stop_signal" | engine build --quiet --tag "$image" -
