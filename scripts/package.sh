#!/bin/bash
# Builds a Debian package, and a tar archive to unpack in /usr/local on other systems, in target/package.
#
#   scripts/package.sh                 both packages, from a `dist` build
#   scripts/package.sh deb|tar         only one of them
#   scripts/package.sh dev             the C library, as the Debian package libcontainerv-dev
#   scripts/package.sh --binary PATH   from an existing program; with --emulator PATH for one that this machine cannot run
set -euo pipefail
umask 022
binary='' only='' emulator=()
while [ $# -gt 0 ]; do
    case "$1" in
    deb | tar | dev) only=$1 ;;
    --binary) binary=$(realpath -e "${2:?missing path of the binary}"); shift ;;
    --emulator) emulator=("$(realpath -e "${2:?missing path of the emulator}")"); shift ;;
    *) sed -n '2,7s/^# \{0,1\}//p' "$0"; [ "$1" = --help ] && exit; exit 2 ;;
    esac
    shift
done
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-target}
swarm() { "${emulator[@]}" "$binary" "$@"; }
if [ "$only" = dev ]; then
    version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | sed -n 1p)
else
    if [ -z "$binary" ]; then cargo build --locked --profile dist; binary=$target/dist/swarm; fi
    version=$(swarm --version); version=${version#swarm }
    # The field e_machine of the ELF header.
    case $(od --address-radix=n --format=x1 --skip-bytes=18 --read-bytes=2 "$binary") in
    ' 3e 00') machine=x86_64 architecture=amd64 ;;
    ' b7 00') machine=aarch64 architecture=arm64 ;;
    *) machine=$(uname --machine) architecture=$(dpkg --print-architecture 2>/dev/null || true) ;;
    esac
fi
# A fixed date makes the packages reproducible: the same program gives the same packages.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || stat --format=%Y Cargo.toml)}
# Ubuntu's default is zstd, which Debian 11 cannot read.
export SOURCE_DATE_EPOCH DPKG_DEB_COMPRESSOR_TYPE=${DPKG_DEB_COMPRESSOR_TYPE:-xz}
mkdir -p "$target/package"; out=$(realpath "$target/package")
scratch=$(mktemp -d); trap 'rm -rf "$scratch"' EXIT

# Installs all files below a prefix.
tree() { # directory prefix
    local to=$1$2 doc=$1$2/share/doc/swarm-node
    install -D --mode=755 "$binary" "$to/bin/swarm"
    mkdir -p "$to"/lib/systemd/system "$to"/share/{man/man{1,7},bash-completion/completions,fish/vendor_completions.d}
    mkdir -p "$to/share/zsh/$3" "$doc/examples"
    sed "s#/usr/bin#$2/bin#" scripts/package/swarm.service >"$to/lib/systemd/system/swarm.service"
    swarm completion bash >"$to/share/bash-completion/completions/swarm"
    swarm completion fish >"$to/share/fish/vendor_completions.d/swarm.fish"
    swarm completion zsh >"$to/share/zsh/$3/_swarm"
    swarm man-pages "$to/share/man/man1" >/dev/null
    # The manual: as text, with links between its pages, and for `man 7 swarm-services`. Pages for contributors get no man page,
    # and the commands have theirs in section 1.
    (cd docs && find . -type f -exec install -D --mode=644 {} "$doc/{}" \;)
    local page name
    for page in docs/*/*.md; do
        case $page in docs/contributing/* | docs/examples/* | */benchmarks.md | */commands.md) continue ;; esac
        name=$(basename "$page" .md)
        awk -v name="$name" -f scripts/package/manual.awk "$page" >"$to/share/man/man7/swarm-$name.7"
    done
    gzip --best --no-name "$to"/share/man/man[17]/*
    install --mode=644 LICENSE "$doc/copyright"
    # The example of the settings file comes from the documentation.
    sed -n '/^# \/etc\/swarm\/config.toml$/,/^```$/p' docs/reference/configuration.md | sed '$d' >"$doc/examples/config.toml"
    [ -s "$doc/examples/config.toml" ] || { echo "package: no settings file in docs" >&2; exit 1; }
}

debian() {
    local root=$scratch/deb libc libgcc=
    tree "$root" /usr vendor-completions
    mkdir -p "$root/DEBIAN" "$root/etc/swarm"
    install --mode=755 scripts/package/{postinst,prerm,postrm} "$root/DEBIAN"
    # A static program depends on no library.
    libc=$(grep --text --only-matching 'GLIBC_2\.[0-9]*' "$binary" | sort --version-sort | tail -1) || libc=
    ! grep --quiet --text libgcc_s.so "$binary" || libgcc=', libgcc-s1'
    # The name `swarm` is taken in Debian by a program that clusters genes, and both install /usr/bin/swarm.
    cat >"$root/DEBIAN/control" <<CONTROL
Package: swarm-node
Version: $version
Architecture: $architecture
Maintainer: The swarm project
Installed-Size: $(du --summarize --apparent-size --block-size=1024 "$root" | cut -f1)
Depends: docker.io | docker-ce | moby-engine, nftables, passwd${libc:+, libc6 (>= ${libc#GLIBC_})}$libgcc
Recommends: ca-certificates, git, openssh-client, tzdata
Conflicts: swarm
Section: admin
Priority: optional
Description: simple, fast and robust container orchestration
 The node daemon and the command line of swarm. Hosts with a Docker Engine
 become one cluster that runs services, compatible with Docker Swarm; the stock
 docker client works, too.
CONTROL
    dpkg-deb --root-owner-group --build "$root" "$out/swarm-node_${version}_$architecture.deb"
}

development() {
    local root=$scratch/dev architecture libc
    architecture=$(dpkg --print-architecture)
    ./scripts/release/library.sh /usr "$root"
    install -D --mode=644 LICENSE "$root/usr/share/doc/libcontainerv-dev/copyright"
    install --mode=644 docs/reference/libraries.md "$root/usr/share/doc/libcontainerv-dev"
    libc=$(grep --text --only-matching 'GLIBC_2\.[0-9]*' "$root/usr/lib/libcontainerv.so.0" | sort --version-sort | tail -1)
    mkdir "$root/DEBIAN"
    echo "activate-noawait ldconfig" >"$root/DEBIAN/triggers"
    cat >"$root/DEBIAN/control" <<CONTROL
Package: libcontainerv-dev
Version: $version
Architecture: $architecture
Maintainer: The swarm project
Installed-Size: $(du --summarize --apparent-size --block-size=1024 "$root" | cut -f1)
Depends: libc6 (>= ${libc#GLIBC_}), libgcc-s1
Section: libdevel
Priority: optional
Description: C library that deploys and monitors applications in a swarm
 The library, its header and its pkg-config file. Programs that use it connect
 to the local daemon, or to a remote one over SSH.
CONTROL
    dpkg-deb --root-owner-group --build "$root" "$out/libcontainerv-dev_${version}_$architecture.deb"
}

archive() {
    local name
    name=swarm-$version-linux-$machine
    tree "$scratch/tar" /usr/local site-functions
    # The archive contains only files, so that unpacking does not change the owners of the directories in /usr/local.
    cd "$scratch/tar/usr/local"
    find . -type f -printf '%P\n' | LC_ALL=C sort |
        tar --create --gzip --files-from=- --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner >"$out/$name.tar.gz"
    echo "package: $out/$name.tar.gz"
}

if [ "$only" = dev ]; then development; exit; fi
if [ "$only" != tar ]; then
    if command -v dpkg-deb >/dev/null; then debian; else echo "package: skipping the Debian package: dpkg-deb is not installed"; fi
fi
[ "$only" = deb ] || archive
