#!/bin/bash
# Tests the reverse proxy with real clients and servers, in a running lab of one host that has the image swarm/test.
# SWARM_BIN, LAB_NAME and LAB_STATE select the lab, as for scripts/lab.sh.
#
#   scripts/stages/proxy.sh headers    compares every header with what Traefik sends for the same labels
#   scripts/stages/proxy.sh uploads    uploads to servers that respond before they have read the request body
#
# PROXY_SEED selects other generated cases.
set -euo pipefail
cd "$(dirname "$0")/../.."
suite=${1:?missing suite: headers or uploads}
on_host() { scripts/lab.sh exec 1 "$@"; }
outside() { ip netns exec "${LAB_NAME:-swl}-ul" "$@"; }

variables=("TESTS=$PWD/tests/proxy" "NODE=$(node --print process.execPath)")
if [ "$suite" = uploads ]; then
    variables+=("GUNICORN=$(scripts/tool.sh gunicorn)" "PYTHON=$(python3 -c 'import sys; print(sys.executable)')")
else
    outside ip address replace 10.99.0.253/24 dev sw0
    on_host "$SWARM_BIN" update --trusted-proxies 10.99.0.253
fi
on_host env "${variables[@]}" "$SWARM_BIN" stack deploy --resolve-image never -c "$PWD/tests/proxy/$suite.yml" "$suite"

if [ "$suite" = headers ]; then
    # Traefik runs as a container: as a service, it would make the built-in proxy ignore the labels.
    api=${LAB_STATE:-/var/tmp/swarm-lab}/${LAB_NAME:-swl}-h1/sock/swarm.sock
    on_host docker -H "unix://$api" rm --force traefik 2>/dev/null || true
    on_host docker -H "unix://$api" run --detach --name traefik --hostname host-1 --network headers_default \
        --publish 8080:80 --publish 8443:443 --volume "$(scripts/tool.sh traefik):/traefik:ro" --volume "$api:/api.sock" \
        swarm/test /traefik --global.checkNewVersion=false \
        --providers.swarm.{endpoint=unix:///api.sock,exposedByDefault=false,refreshSeconds=1} \
        --entryPoints.{web.address=:80,websecure.address=:443,websecure.http.tls=true} \
        --entryPoints.{web,websecure}.forwardedHeaders.trustedIPs=10.99.0.253
fi
outside node "tests/proxy/$suite.mjs"
