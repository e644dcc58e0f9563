#!/usr/bin/env bash
# Process 1 of a bare lab host or of the laptop, started by lab.sh. The root file system is an overlay, so nothing that is
# installed here changes this machine. Arguments: host name, cgroup, directory of the host's disk, variants (see lab.sh).
set -euo pipefail
host=$1 cgroup=$2 dir=$3 variants=" $4 "
repository=$(cd "$(dirname "$0")/../.." && pwd) state=${dir%/*}
is() { [[ $variants == *" $1 "* ]]; }

# Enters a top-level cgroup. One below the current cgroup would get no controllers, because that has processes of its own.
enter_cgroup_v2() {
    mount -t cgroup2 -o "$LAB_CGROUP2" cgroup2 /sys/fs/cgroup
    mkdir -p "/sys/fs/cgroup/$cgroup"
    echo $$ >"/sys/fs/cgroup/$cgroup/cgroup.procs"
    umount /sys/fs/cgroup
}

# Enters a cgroup below the current one in every hierarchy, and lists these for lab.sh, which removes them.
enter_cgroups_v1() {
    local controllers path name at
    mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
    while IFS=: read -r _ controllers path; do
        name=${controllers#name=}; at=/sys/fs/cgroup/${name:-unified}
        mkdir "$at"; mount_cgroups "$controllers" "$at"
        mkdir -p "$at$path/$cgroup"
        [ "$controllers" != cpuset ] || for name in cpus mems; do cat "$at$path/cpuset.$name" >"$at$path/$cgroup/cpuset.$name"; done
        echo $$ >"$at$path/$cgroup/cgroup.procs"
        echo "$controllers:$path/$cgroup"
    done <<<"$(cat /proc/self/cgroup)" >"$dir/cgroups"
    umount --recursive /sys/fs/cgroup
}

mount_cgroups() { # controllers directory
    case $1 in
    '') mount -t cgroup2 cgroup2 "$2" ;;
    name=*) mount -t cgroup -o "none,$1" cgroup "$2" ;;
    *) mount -t cgroup -o "$1" cgroup "$2" ;;
    esac
}

enter_overlay() {
    local root=$dir/root it controllers
    mkdir -p "$dir"/{upper,work,root,home}
    mount -t overlay -o "lowerdir=/,upperdir=$dir/upper,workdir=$dir/work" overlay "$root"
    mount -t proc proc "$root/proc"
    # systemd would raise limits that all namespaces share.
    mount --bind -o ro "$root/proc/sys/fs" "$root/proc/sys/fs"
    mount -t sysfs -o ro sysfs "$root/sys"
    if [ -n "$LAB_CGROUP2" ]; then
        mount_cgroups '' "$root/sys/fs/cgroup"
        # The host's cgroup must be empty to pass controllers on to containers. systemd uses the same name for process 1.
        mkdir "$root/sys/fs/cgroup/init.scope"
        echo $$ >"$root/sys/fs/cgroup/init.scope/cgroup.procs"
        sed 's/[^ ]\+/+&/g' "$root/sys/fs/cgroup/cgroup.controllers" >"$root/sys/fs/cgroup/cgroup.subtree_control"
    else
        mount -t tmpfs -o mode=755 tmpfs "$root/sys/fs/cgroup"
        while IFS=: read -r controllers _; do
            it=${controllers#name=}; it=$root/sys/fs/cgroup/${it:-unified}
            mkdir "$it"; mount_cgroups "$controllers" "$it"
        done <"$dir/cgroups"
    fi
    for it in run dev; do mount -t tmpfs -o mode=755 tmpfs "$root/$it"; done
    mkdir -p "$root"/dev/{pts,shm,net} "$root"/run/{lock,sshd}
    for it in null zero full random urandom tty net/tun; do [ ! -e "/dev/$it" ] || cp -a "/dev/$it" "$root/dev/$it"; done
    mount -t devpts -o newinstance,ptmxmode=666 devpts "$root/dev/pts"
    ln -s pts/ptmx "$root/dev/ptmx"; ln -s /proc/self/fd "$root/dev/fd"
    ln -s fd/0 "$root/dev/stdin"; ln -s fd/1 "$root/dev/stdout"; ln -s fd/2 "$root/dev/stderr"
    mount --bind "$dir/home" "$root/root"
    # An engine cannot keep its own overlays in an overlay.
    mkdir -p "$root"/var/lib/{docker,containerd} "$dir/containerd"
    for it in docker containerd; do mount --bind "$dir/$it" "$root/var/lib/$it"; done
    for it in "$repository" "${LAB_ENGINE:+$LAB_ENGINE/..}"; do
        [ -z "$it" ] || { it=$(realpath "$it"); mkdir -p "$root$it"; mount --bind -o ro "$it" "$root$it"; }
    done
    mkdir -p "$root$state"; mount --bind "$state" "$root$state"
    cd "$root"; pivot_root . .; umount --lazy .; cd /
    mount --make-rshared /
}

# systemd sees none of this machine's units, only empty targets and the services below.
install_units() {
    local it
    rm -rf /etc/systemd/system /usr/{,local/}lib/systemd/system{,-generators} /etc/init.d/*
    mkdir -p /usr/lib/systemd/system /etc/systemd/system/{multi-user.target.wants,swarm.service.d}
    for it in sysinit basic sockets shutdown network network-online multi-user; do
        printf '[Unit]\nDefaultDependencies=no\n' >"/usr/lib/systemd/system/$it.target"
    done
    # No journal runs: the daemon's output is where `lab.sh log` looks for it.
    printf '[Service]\nStandardOutput=append:%s\nStandardError=inherit\n' "$dir/swarm.log" >/etc/systemd/system/swarm.service.d/log.conf
    for it in /etc/lab/*; do
        printf '[Service]\nExecStart=%s\nRestart=always\nKillMode=process\nDelegate=yes\nTasksMax=infinity\n' "$it" \
            >"/etc/systemd/system/${it##*/}.service"
        ln -s "../${it##*/}.service" /etc/systemd/system/multi-user.target.wants/
    done
}

service() { # name command
    printf '#!/bin/sh\nexport PATH=%s GOGC=400 %s\nexec %s >>%s 2>&1\n' "${LAB_ENGINE:+$LAB_ENGINE:}$PATH" \
        "${LAB_ENGINE:+DOCKER_MIN_API_VERSION=1.44}" "$2" "$dir/dockerd.log" >"/etc/lab/$1"
    chmod +x "/etc/lab/$1"
}

install_sshd() {
    getent passwd sshd >/dev/null || useradd --system --home-dir /run/sshd --shell /usr/sbin/nologin sshd
    usermod --password '*' root
    install --mode=644 "$state/ssh/laptop.pub" /etc/ssh/authorized_keys
    printf '%s\n' "HostKey $state/ssh/host" 'AuthorizedKeysFile /etc/ssh/authorized_keys' 'StrictModes no' 'UsePAM no' \
        'PasswordAuthentication no' 'KbdInteractiveAuthentication no' 'PidFile none' >/etc/ssh/sshd_config
    service sshd "$(cat "$state/ssh/sshd") -D -e -f /etc/ssh/sshd_config"
}

install_sudo() {
    cp -a --no-clobber "$(cat "$dir/sudo")"/{etc,usr} / || true
    useradd --create-home --shell /bin/sh --password '*' ops
    useradd --create-home --shell /bin/sh anna; echo anna:lab-password | chpasswd
    printf 'ops ALL=(ALL) NOPASSWD: ALL\nanna ALL=(ALL) ALL\n' >/etc/sudoers
}

# Leaves a host whose only source of packages is the directory of `tool.sh packages`.
remove_engine() {
    dpkg --purge --force-depends docker.io docker-cli containerd runc nftables
    rm -rf /etc/apt/{sources.list.d,apt.conf.d,preferences.d}/* /etc/docker /var/lib/apt/lists/*
    echo "deb [trusted=yes] file:$(cat "$dir/packages") ./" >/etc/apt/sources.list
}

install_laptop() {
    mkdir --mode=700 /root/.ssh
    install --mode=600 "$state/ssh/laptop" /root/.ssh/id_ed25519
    echo "host-*,10.99.0.*,198.51.100.* $(cat "$state/ssh/host.pub")" >/root/.ssh/known_hosts
    ln -s "$state/swarm" /usr/local/bin/swarm
}

address_of() { if [[ " ${LAB_NAT:-} " == *" $1:cloud "* ]]; then echo "198.51.100.$1"; else echo "10.99.0.$1"; fi; } # K

install_firewall() {
    DEBIAN_FRONTEND=noninteractive dpkg --no-triggers --force-unsafe-io --install "$(cat "$dir/firewall")"/*.deb >/dev/null
    if is ufw; then
        ufw logging off; ufw limit ssh
        sed -i 's/^ENABLED=.*/ENABLED=yes/' /etc/ufw/ufw.conf
    else
        service dbus "sh -c 'mkdir -p /run/dbus; exec dbus-daemon --system --nofork --nopidfile'"
        service firewalld "sh -c 'until [ -S /run/dbus/system_bus_socket ]; do sleep 0.1; done; exec firewalld --nofork --nopid'"
    fi
}

first_boot() {
    local k start=''
    rm -rf /usr/{,local/}bin/swarm /var/lib/swarm /etc/swarm /etc/{hosts,resolv.conf,machine-id} /etc/docker/* /etc/ssh/ssh_config.d
    # In a container with --init, the overlay has only the empty mount point, which would hide the package's program.
    [ -s /sbin/docker-init ] || rm -f /sbin/docker-init
    # A package that another test installs on the machine later may name a user here, whom this host's /etc/passwd lacks.
    : >/var/lib/dpkg/statoverride
    mkdir /etc/lab; : >/etc/resolv.conf; echo "$host" >/etc/hostname
    { echo 127.0.0.1 localhost; echo 10.99.0.99 laptop; for k in $(seq 98); do echo "$(address_of "$k") host-$k"; done; } >/etc/hosts
    if is laptop; then install_laptop; else install_sshd; fi
    ! is sudo || install_sudo
    [ ! -e "$dir/firewall" ] || install_firewall
    if is no-engine; then
        remove_engine
    else
        # The engine looks for firewalld only at its start.
        ! is firewalld || start="sh -c 'until firewall-cmd --state; do sleep 0.2; done; exec \"\$@\"' sh"
        service docker "$start dockerd -H unix:///run/docker.sock -H unix://$dir/sock/docker.sock --exec-opt native.cgroupdriver=cgroupfs \
            --default-address-pool base=172.31.0.0/16,size=24 ${LAB_DOCKERD---live-restore}"
        [ -z "${LAB_ENGINE:-}" ] || ln -sf "$LAB_ENGINE/docker" /usr/local/bin/docker
    fi
    install_units
    rm -f /usr/sbin/policy-rc.d
}

export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
if [ -z "${LAB_IN_CGROUPS:-}" ]; then
    hostname "$host"
    mount -t proc proc /proc
    if [ -n "$LAB_CGROUP2" ]; then enter_cgroup_v2; else enter_cgroups_v1; fi
    LAB_IN_CGROUPS=1 exec unshare --cgroup "$0" "$@"
fi
umask 022
enter_overlay
[ -e /etc/lab ] || first_boot
! is ufw || /lib/ufw/ufw-init start
if is no-systemd || is laptop; then
    # The program that reaps orphans belongs to the engine's package.
    init=$(command -v docker-init)
    # shellcheck disable=SC2016 # The inner shell expands the script.
    exec env -i "$init" -s -- /bin/sh -c 'for service in /etc/lab/*; do "$service" & done; wait'
fi
exec env -i container=lab /lib/systemd/systemd --unit=multi-user.target --show-status=false --log-target=console
