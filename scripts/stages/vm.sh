#!/bin/bash
# Tests fencing and failover on two virtual machines with Debian's kernel, cgroup v2, systemd and the Debian package (tests/vm).
#
#   scripts/stages/vm.sh [-k NAME]    the arguments are those of Python's unittest
#
# SWARM_BIN names the program; without it, the debug build is made and used.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/lib/common.sh
[ "${1:-}" != --help ] || exec sed -n '2,6s/^# \{0,1\}//p' "$0"
[ -n "${SUPERVISE_CLEANUPS:-}" ] || exec ./scripts/lib/supervise.py --name vm "$0" "$@"
[ "$HOSTTYPE" = x86_64 ] || { echo "the virtual machines need an x86-64 host" >&2; exit 1; }
target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")
export VM_FILES=$target/vm

# shellcheck disable=SC2016 # The placeholder is apt's.
debian_mirror() { apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' 'Label: Debian' | sed -n 1p; }

install_qemu() (
    local suite config
    install_packages mmdebstrap e2fsprogs
    # qemu-utils from Debian's backports conflicts with the emulator of the release.
    if [[ $(qemu-img --version 2>/dev/null) = *~bpo* ]]; then
        suite=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)-backports
        config=$(mktemp --directory)
        trap 'rm -r "$config"' EXIT
        { cat /etc/apt/sources.list 2>/dev/null || true; echo "deb $(debian_mirror) $suite main"; } >"$config/sources.list"
        printf '%s "%s";\n' Dir::Etc::SourceList "$config/sources.list" APT::Default-Release "$suite" >"$config/apt.conf"
        export APT_CONFIG=$config/apt.conf
    fi
    install_packages qemu-system-x86 qemu-utils
)

# Builds the kernel, the disks and the key, unless this version of the script has done so.
make_images() {
    local root=$VM_FILES/root mirror
    ! cmp --silent "$0" "$VM_FILES/script" || return 0
    rm -rf "$VM_FILES"; mkdir -p "$VM_FILES"
    mirror=$(debian_mirror)
    mmdebstrap --quiet --variant=apt --aptopt='Acquire::Check-Date "false"' \
        --include=linux-image-cloud-amd64,systemd-sysv,udev,dbus,kmod,procps,curl,iproute2,openssh-server,docker.io,docker-cli,apparmor,nftables \
        trixie "$root" ${mirror:+"$mirror"}
    ssh-keygen -q -t ed25519 -N '' -f "$VM_FILES/key"
    install -D --mode=600 "$VM_FILES/key.pub" "$root/root/.ssh/authorized_keys"
    rm -f "$root"/etc/{hostname,resolv.conf}
    truncate --size=0 "$root"/etc/{machine-id,resolv.conf}
    printf '%s\n' '/dev/vda / ext4 defaults 0 1' '/dev/vdb /var/lib/docker ext4 errors=remount-ro 0 0' >"$root/etc/fstab"
    for host in 1 2; do
        printf '%s\n' '[Match]' "Host=host-$host" 'Driver=virtio_net' '[Network]' "Address=10.98.0.$host/24" 'Gateway=10.98.0.254' \
            >"$root/etc/systemd/network/host-$host.network"
    done
    systemctl --quiet --root="$root" enable systemd-networkd
    cp "$root"/boot/vmlinuz-* "$VM_FILES/kernel"
    cp "$root"/boot/initrd.img-* "$VM_FILES/initrd"
    mkfs.ext4 -q -d "$root" "$VM_FILES/system.img" 4G >/dev/null
    mkfs.ext4 -q "$VM_FILES/data.img" 2G >/dev/null
    rm -r "$root"
    cp "$0" "$VM_FILES/script"
}

install_tools
type qemu-system-x86_64 qemu-img mmdebstrap &>/dev/null || install_qemu
make_images
if [ -z "${SWARM_BIN:-}" ]; then
    cargo build --locked --workspace --profile test --bins
    SWARM_BIN=$target/debug/swarm
fi
strip -o "$VM_FILES/swarm" "$SWARM_BIN"
rm -rf "$VM_FILES/package"
CARGO_TARGET_DIR=$VM_FILES DPKG_DEB_COMPRESSOR_TYPE=none ./scripts/package.sh deb --binary "$VM_FILES/swarm"
./scripts/lab/make-image.sh >"$VM_FILES/busybox.tar"
unshare --net python3 -B -m unittest discover --verbose --start-directory tests/vm --top-level-directory tests "$@"
