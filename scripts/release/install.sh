#!/bin/sh
# Installs swarm from a release, on Linux or macOS.
#
#   sh install.sh [--prefix DIR] [RELEASE]
#
# RELEASE is the https:// address or the directory of a release's files; the script of a published release knows its own.
# The program goes to DIR/bin. DIR is /usr/local for root, and ~/.local for other users.
set -eu
release=
prefix=

fail() { echo "install.sh: $*" >&2; exit 1; }
has() { command -v "$1" >/dev/null 2>&1; }

parse_arguments() {
    usage='usage: sh install.sh [--prefix DIR] [https://ADDRESS | DIRECTORY]'
    while [ $# != 0 ]; do
        case $1 in
        --prefix) [ -n "${2:-}" ] || fail "--prefix needs a directory"; prefix=$2; shift ;;
        -h | --help) echo "$usage"; exit ;;
        -*) fail "unknown option $1; $usage" ;;
        *) release=${1%/} ;;
        esac
        shift
    done
    [ -n "$release" ] || fail "no release is named; $usage"
    if [ -n "$prefix" ]; then :; elif [ "$(id -u)" = 0 ]; then prefix=/usr/local; else prefix=$HOME/.local; fi
    case $prefix in /*) ;; *) prefix=$PWD/$prefix ;; esac
}

platform() {
    case $(uname -s) in
    Linux) system=linux ;;
    Darwin) system=macos ;;
    *) fail "there is no program for $(uname -s); on Windows, unpack the release's zip file" ;;
    esac
    case $(uname -m) in
    x86_64 | amd64) echo $system-x86_64 ;;
    aarch64 | arm64) echo $system-aarch64 ;;
    *) fail "there is no program for the architecture $(uname -m): build it from source" ;;
    esac
}

# Copies a file of the release to the temporary directory. The checksums come from the same place, so that must be trusted.
fetch() { # name
    case $release in
    http://*@*) fail "$release must be an https:// address or a directory" ;;
    https://* | http://127.0.0.1:* | http://localhost:*)
        if has curl; then
            curl --fail --silent --show-error --location --proto-redir =https --connect-timeout 30 --output "$temporary/$1" "$release/$1"
        elif has wget; then
            wget -q -T 30 -O "$temporary/$1" "$release/$1"
        else
            fail "neither curl nor wget is installed"
        fi ;;
    *://*) fail "$release must be an https:// address or a directory" ;;
    *) cp -- "$release/$1" "$temporary/$1" ;;
    esac || fail "cannot get $1 from $release: check the address"
}

checksum() { if has sha256sum; then sha256sum; else shasum -a 256; fi <"$1" | cut -c1-64; }

download() {
    fetch SHA256SUMS
    entry=$(tr -d '\r' <"$temporary/SHA256SUMS" | grep -E "^[0-9a-f]{64} [ *]swarm-[0-9A-Za-z.+-]+-$1\.tar\.gz\$") ||
        fail "the release has no program for $1"
    [ "$(echo "$entry" | wc -l)" -eq 1 ] || fail "the release's SHA256SUMS lists several versions for $1: name one with a single version"
    name=$(echo "$entry" | cut -c67-)
    fetch "$name"
    [ "$(checksum "$temporary/$name")" = "${entry%% *}" ] || fail "$name does not match its checksum, so nothing was installed: try again"
    mkdir "$temporary/files"
    tar -xzof "$temporary/$name" -C "$temporary/files"
}

install_files() {
    { mkdir -p "$prefix/bin" && [ -w "$prefix/bin" ]; } 2>/dev/null || fail "cannot write to $prefix/bin: pass another --prefix"
    # The program is tried beside its final place, since the temporary directory may forbid that. A rename replaces one that runs.
    staged=$prefix/bin/.swarm-install-$$
    cp "$temporary/files/bin/swarm" "$staged"
    chmod 755 "$staged"
    version=$("$staged" --version) || fail "the program does not run on this system, so nothing was installed; on Linux, it needs glibc"
    mv -f "$staged" "$prefix/bin/swarm"
    [ ! -d "$temporary/files/share" ] || cp -R "$temporary/files/share" "$prefix"
    # The systemd unit names this prefix.
    [ "$prefix" != /usr/local ] || [ ! -d "$temporary/files/lib" ] || cp -R "$temporary/files/lib" "$prefix"
    echo "Installed $version as $prefix/bin/swarm"
    [ "$(command -v swarm || true)" = "$prefix/bin/swarm" ] || echo "Put that directory first in your PATH: export PATH=\"$prefix/bin:\$PATH\""
}

# Nothing runs before the last line has arrived, if the script comes through a pipe.
main() {
    umask 022
    parse_arguments "$@"
    wanted=$(platform)
    temporary=$(mktemp -d) staged=$temporary/none
    trap 'rm -rf "$temporary" "$staged"' EXIT
    trap 'exit 130' INT TERM HUP
    download "$wanted"
    install_files
}

main "$@"
