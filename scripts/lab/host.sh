#!/usr/bin/env bash
# Process 1 of a lab host, started by lab.sh: prepares /proc, cgroups and /run, then runs dockerd and swarm. Each restarts when it
# ends, unless DIR/stop-dockerd or DIR/stop-daemon exists. Arguments: host name, cgroup, directory of the host's disk.
set -euo pipefail
host=$1 cgroup=$2 dir=$3
hostname "$host"
[ -z "${LAB_LOW_PRIORITY:-}" ] || renice -n 5 $$ >/dev/null
mount -t proc proc /proc
if [ -n "$LAB_CGROUP2" ]; then
    mount -t cgroup2 -o "$LAB_CGROUP2" cgroup2 /sys/fs/cgroup
else
    mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
    # shellcheck disable=SC2013 # Each controller's name is one word.
    for controller in $(awk 'NR>1 && $4==1 {print $1}' /proc/cgroups); do
        mkdir -p "/sys/fs/cgroup/$controller"
        mount -t cgroup -o "$controller" cgroup "/sys/fs/cgroup/$controller" || rmdir "/sys/fs/cgroup/$controller"
    done
    mkdir -p /sys/fs/cgroup/systemd
    mount -t cgroup -o none,name=systemd cgroup /sys/fs/cgroup/systemd || rmdir /sys/fs/cgroup/systemd
fi
mount -t tmpfs -o mode=755 tmpfs /run
mount -t tmpfs -o mode=1777 tmpfs /dev/shm
mkdir -p /run/lock /run/docker /run/swarm /etc/docker /var/lib/docker /var/lib/swarm
mount --bind "$dir/docker" /var/lib/docker
mount --bind "$dir/swarm" /var/lib/swarm
# A power cut has shut the file systems down. A disk that is still attached would be mounted in that state again.
[ ! -e "$dir/data-disk" ] || for image in "$dir"/{data-,}disk; do
    [ -e "$image" ] || continue
    while [ -n "$(losetup --associated "$image")" ]; do
        [ $SECONDS -lt 60 ] || { echo "$image is still attached to a loop device" >&2; exit 1; }
        sleep 0.05
    done
    e2fsck -p "$image" || [ $? = 1 ]   # 1: errors were corrected
done
# The image's page cache outlives the host, so without barriers a sync is just as durable, and does not wait for the machine's disk.
if [ -e "$dir/data-disk" ]; then
    mount -o loop,barrier=0 "$dir/data-disk" /var/lib/docker
elif [ -n "${LAB_DATA_DISK:-}" ] && [ -z "$(ls -A "$dir/docker")" ]; then
    truncate -s "$LAB_DATA_DISK" "$dir/data-disk"; mkfs.ext4 -q -m 0 "$dir/data-disk"
    # Without loop devices, the host runs on its directory, and disk.sh refuses faults.
    mount -o loop,barrier=0 "$dir/data-disk" /var/lib/docker || rm "$dir/data-disk"
fi
if [ -n "${LAB_DISK:-}" ] || [ -e "$dir/disk" ]; then
    # The daemon gets a small disk that tests can fill: on a loop device where possible, otherwise in memory.
    [ -e "$dir/disk" ] || { truncate -s "$LAB_DISK" "$dir/disk"; mkfs.ext4 -q -m 0 "$dir/disk"; }
    mount -o loop "$dir/disk" /var/lib/swarm || mount -t tmpfs -o "size=$LAB_DISK" tmpfs /var/lib/swarm
fi
ln -s "$dir/sock/swarm.sock" /run/swarm/swarm.sock   # /run is a tmpfs: secrets of tasks never reach the disk
: >"$dir/empty"; mount --bind "$dir/empty" /etc/resolv.conf 2>/dev/null || true
sysctl -qw net.ipv4.ip_forward=1
mkdir /run/bin; export PATH=/run/bin:$PATH   # programs for this host only
mkfifo /run/lab-idle   # never written: a read with a timeout waits without starting a process
export dir cgroup
# Process 1 must reap orphans, which docker-init (tini) does.
# shellcheck disable=SC2016 # The inner shell expands the script.
exec docker-init -s -- bash -c '
keep() { # name stop-file log command…
    local name=$1 stop=$2 log=$3; shift 3
    while :; do
        while [ -e "$dir/$stop" ]; do read -rt 0.05 <>/run/lab-idle || :; done
        "$@" >>"$log" 2>&1 &
        echo $! >"/run/lab-$name.pid"
        status=0; wait $! || status=$?
        echo "$name ended: $status" >>"$log"
        sleep 0.1
    done
}
swarm_daemon() {
    # Failpoints apply to one run of the daemon only.
    if [ -e "$dir/failpoints" ]; then
        SWARM_FAILPOINTS=$(cat "$dir/failpoints"); rm "$dir/failpoints"; export SWARM_FAILPOINTS
    fi
    if [ -n "${LAB_CLOCK:-}" ]; then
        # Only the wall clock is changed: timeouts use the monotonic clock.
        [ -e "$dir/clock" ] || echo "+0" >"$dir/clock"
        rm -f /dev/shm/*faketime*   # left over from killed daemons
        export LD_PRELOAD=$LAB_CLOCK FAKETIME_TIMESTAMP_FILE=$dir/clock FAKETIME_CACHE_DURATION=1
        export FAKETIME_DONT_FAKE_MONOTONIC=1 DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1
    fi
    exec "$SWARM_BIN" daemon --engine /run/docker.sock --socket "$dir/sock/swarm.sock"
}
keep dockerd stop-dockerd "$dir/dockerd.log" dockerd --data-root /var/lib/docker --exec-root /run/docker \
    --pidfile /run/docker.pid -H unix:///run/docker.sock -H "unix://$dir/sock/docker.sock" \
    --cgroup-parent "/$cgroup" --default-address-pool base=172.31.0.0/16,size=24 ${LAB_DOCKERD---live-restore} &
keep swarm stop-daemon "$dir/swarm.log" swarm_daemon &
wait'
