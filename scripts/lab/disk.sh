#!/bin/bash
# Freezes and thaws the file system of a lab host's daemon: disk.sh HOST_DIRECTORY hung|slow|normal
set -euo pipefail
dir=$1 marker=$1/disk-fault
device=$(losetup --noheadings --output NAME --associated "$dir/disk")
[ -n "$device" ] || { echo "lab: $dir has no separate disk: start the lab with LAB_DISK=400M" >&2; exit 1; }

# Runs a script in a second mount of the disk, which works even if the host has been killed. The lock waits for a slow disk's loop.
on_disk() { flock "$dir/disk" unshare --mount sh -ec "mount \"\$0\" /mnt; cd /mnt; $1" "$device" "$(realpath "$marker")"; }

# shellcheck disable=SC2016 # The inner shell expands the script.
case $2 in
hung) touch "$marker"; on_disk 'fsfreeze --freeze .' ;;
slow)
    touch "$marker"
    exec >/dev/null 2>&1 </dev/null
    on_disk 'while [ -e "$1" ]; do fsfreeze --freeze .; sleep 0.8; fsfreeze --unfreeze .; sleep 0.2; done' & ;;
normal) rm -f "$marker"; on_disk 'fsfreeze --unfreeze . 2>/dev/null || :' ;;
*) echo "lab: unknown state '$2': expected hung, slow or normal" >&2; exit 1 ;;
esac
