#!/bin/bash
# Faults and snapshots of a lab host's disks: disk.sh HOST_DIRECTORY hung|slow|full|failing|normal|snapshot IMAGE…
#
# Each image is a file in the host's directory, with ext4 on a loop device. IMAGE.fault names its state while it may be frozen or
# full. The script mounts the disks a second time, in its own mount namespace, which works even if the host has been killed.
set -euo pipefail
[ "${1:-}" = --unshared ] || exec unshare --mount --propagation private "$0" --unshared "$@"
cd "$2"
state=$3; shift 3
images=()
fail() { echo "lab: $*" >&2; exit 1; }
device_of() { losetup --noheadings --output NAME --associated "$1"; }

# Mounts an image at IMAGE.mount, once the background loop of its previous state has ended.
attach() { # image
    local device lock holder
    device=$(device_of "$1")
    if [ -z "$device" ]; then
        [[ $state =~ ^(normal|failing)$ && -e $1 ]] ||
            fail "$PWD has no $1 on a loop device: start the host, and the lab with LAB_DISK=400M or LAB_DATA_DISK=1G"
        rm -f "$1.fault"
        return
    fi
    # A loop device that is open cannot be detached and given to somebody else.
    # shellcheck disable=SC2034 # The descriptor only has to stay open.
    exec {holder}<"$device" {lock}<"$1"
    [ "$(device_of "$1")" = "$device" ] || fail "$device is no longer the disk $PWD/$1"
    flock $lock
    echo "$state" >"$1.fault"
    mkdir -p "$1.mount"
    # Some kernels make a file system read-only after an I/O error.
    mount -t ext4 "$device" "$1.mount" 2>/dev/null || mount -t ext4 -o ro "$device" "$1.mount"
    images+=("$1")
}

# Runs a command with each disk's mount point as its last argument. Freezing or shutting down any other file system would take
# the machine with it.
on_disks() { # command…
    local image
    for image in "${images[@]}"; do
        [ "$(stat -c %d "$image.mount")" = "$(stat -c %r "$(device_of "$image")")" ] || fail "$PWD/$image.mount is not a disk of the lab"
        "$@" "$image.mount"
    done
}

freeze() { fsfreeze --freeze "$1"; }
thaw() { fsfreeze --unfreeze "$1" 2>/dev/null || true; }

# EXT4_IOC_SHUTDOWN with EXT4_GOING_FLAGS_NOLOGFLUSH: what was not synced is lost, and all I/O fails until the next mount.
shut_down() { # mount point…
    python3 -ISc 'import fcntl, os, struct, sys
for it in sys.argv[1:]: fcntl.ioctl(os.open(it, os.O_RDONLY), 0x8004587D, struct.pack("I", 2))' "$@"
}

# Opens a file without a name, whose space is freed when this script ends, in whatever way.
declare -A fillers
open_filler() { local file; exec {file}>>"$1/filler"; rm "$1/filler"; fillers[$1]=$file; }
fill() {
    local file=/proc/self/fd/${fillers[$1]} free=$(($(stat -f -c '%a * %S' "$1")))
    [ $free != 0 ] || return 0
    fallocate --offset "$(stat -L -c %s "$file")" --length $free "$file" 2>/dev/null || true
    cat /dev/zero >>"$file" 2>/dev/null || true
}

is_in_state() {
    local image found
    for image in "${images[@]}"; do read -r found <"$image.fault" && [ "$found" = "$state" ] || return; done
}

[[ $state =~ ^(hung|slow|full|failing|normal|snapshot)$ ]] || fail "unknown state '$state': expected hung, slow, full, failing or normal"
for image in "$@"; do [ ! -e "$image" ] || : >"$image.fault"; done
for image in "$@"; do attach "$image"; done
[ ${#images[@]} != 0 ] || exit 0
if [ "$state" = failing ]; then
    # All disks fail at once, and before the writes that wait for a frozen one can continue.
    on_disks true
    shut_down "${images[@]/%/.mount}"
fi
on_disks thaw
case $state in
hung) on_disks freeze ;;
slow) while is_in_state; do on_disks freeze; sleep 0.8; on_disks thaw; sleep 0.2; done &>/dev/null </dev/null & ;;
full)
    on_disks open_filler
    on_disks fill
    # Like a runaway log, this also takes the space that others free.
    while is_in_state; do on_disks fill; sleep 0.2; done &>/dev/null </dev/null & ;;
snapshot)
    trap 'on_disks thaw' EXIT
    on_disks freeze
    for image in "${images[@]}"; do cp --sparse=always "$image" "$image.snapshot"; done
    on_disks thaw
    trap - EXIT ;&
*) rm -f "${images[@]/%/.fault}" ;;
esac
