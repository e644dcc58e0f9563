#!/bin/bash
# Copies the dashboard's libraries from npm into src/pure/ui/vendor, with their licences and checksums, so that `cargo build` needs no Node.
#
#   scripts/dashboard/vendor.sh                  copies the versions in scripts/npm/package-lock.json; npm verifies their checksums
#   scripts/dashboard/vendor.sh PACKAGE@VERSION… first pins these versions, such as preact@latest
#   scripts/dashboard/vendor.sh --check          changes nothing, and fails if the copies differ from the packages
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/lib/common.sh
install_npm
case ${1:-} in
'' | --check) ;;
-*) sed -n '2,6s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
*) npm install --prefix scripts/npm --package-lock-only --save-exact --no-audit --no-fund "$@" ;;
esac
modules=$(./scripts/tool.sh node-modules)
copies=$(mktemp -d)
trap 'rm -rf "$copies"' EXIT

# Source maps are not served.
copy() { sed '/^\/\/# sourceMappingURL=/d' "$modules/$1" >"$copies/$2"; }
copy preact/dist/preact.mjs preact.js
copy preact/hooks/dist/hooks.mjs preact-hooks.js
copy htm/dist/htm.mjs htm.js
copy uplot/dist/uPlot.iife.min.js uplot.js
copy uplot/dist/uPlot.min.css uplot.css
copy @xterm/xterm/lib/xterm.mjs xterm.js
copy @xterm/xterm/css/xterm.css xterm.css
copy @xterm/addon-fit/lib/addon-fit.mjs xterm-fit.js
# The content security policy allows no import map, and uPlot's only minified build is not a module.
sed --in-place 's|from"preact"|from"./preact.js"|' "$copies/preact-hooks.js"
echo 'export default uPlot;' >>"$copies/uplot.js"
# CodeMirror consists of many packages, and publishes no bundle.
(cd "$modules/.." && "$modules/.bin/esbuild" --bundle --minify --format=esm --target=es2022 --log-level=warning) \
    <src/pure/ui/vendor/codemirror.d.ts >"$copies/codemirror.js"

packages=$(node --print 'Object.entries(require("./scripts/npm/package-lock.json").packages)
    .filter(([path, { dev }]) => path && !dev).map(([path]) => path.replace("node_modules/", "")).join(" ")')
for package in $packages; do
    printf '== %s %s\n\n%s\n\n' "$package" "$(node --print "require('$modules/$package/package.json').version")" \
        "$(cat "$modules/$package/LICENSE")"
done >"$copies/LICENSES.txt"
(cd "$copies" && LC_ALL=C && sha256sum -- *.css *.js >SHA256SUMS)

if [ "${1:-}" = --check ]; then
    diff --brief --exclude '*.d.ts' "$copies" src/pure/ui/vendor || { echo "run scripts/dashboard/vendor.sh" >&2; exit 1; }
else
    cp "$copies"/* src/pure/ui/vendor
fi
