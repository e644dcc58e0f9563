#!/bin/sh
# Writes the root file system of a small image (one static busybox) to standard output, for `docker import`: the tests need no
# registry. Installs busybox-static if it is missing. Arguments name Debian packages whose files are added to the image.
# With INSTALL_ONLY=1, it only installs these.
set -eu
case $(ldd "$(command -v busybox || echo /nonexistent)" 2>&1) in
*"not a dynamic"*) ;;
*) apt-get install --yes --quiet busybox-static >&2 ;;
esac
tree=$(mktemp -d)
trap 'rm -rf "$tree"' EXIT
chmod 755 "$tree"
mkdir -p "$tree/bin" "$tree/etc" "$tree/proc" "$tree/sys" "$tree/dev" "$tree/tmp" "$tree/var" "$tree/www"
cp "$(command -v busybox)" "$tree/bin/busybox"
"$tree/bin/busybox" --install "$tree/bin"
printf 'root:x:0:0:root:/:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n' >"$tree/etc/passwd"
printf 'root:x:0:\nnogroup:x:65534:\n' >"$tree/etc/group"
if [ $# -gt 0 ]; then
    # Tests run side by side, and dpkg lists a package's files before they are all there. The packages' services must not start.
    {
        flock 9
        dpkg -L "$@" >/dev/null 2>&1 || RUNLEVEL=1 apt-get install --yes --quiet --no-install-recommends "$@" >&2 9>&-
    } 9>/run/lock/swarm-make-image
    [ -z "${INSTALL_ONLY:-}" ] || exit 0
    dpkg -L "$@" | grep '^/' | grep -Ev '/(doc|man|locale|bitcode)/|llvm' | while read -r file; do
        [ -d "$file" ] || echo "$file"
    done | xargs --delimiter="\n" cp --no-dereference --parents --target-directory="$tree"
    # Adds the shared libraries that the programs load.
    find "$tree/usr" -type f -path '*bin/*' -exec ldd {} + 2>/dev/null | grep -o '/lib[^ ]*[.]so[^ ]*' | sort -u |
        xargs cp --dereference --parents --target-directory="$tree"
fi
tar -C "$tree" -c .
