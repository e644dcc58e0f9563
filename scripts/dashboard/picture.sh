#!/bin/bash
# Takes the pictures of the dashboard in docs/monitoring, in a lab of its own. Run as root, on an idle machine.
#
# Environment: SWARM_BIN (the binary; default target/debug/swarm).
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/lib/common.sh
export LAB_NAME=pic LAB_STATE=/var/tmp/swarm-picture SWARM_BIN=${SWARM_BIN:-$PWD/target/debug/swarm}
engine() { docker -H "unix://$LAB_STATE/$LAB_NAME-h$1/sock/docker.sock" "${@:2}"; }

install_packages fonts-inter fonts-jetbrains-mono
trap './scripts/lab.sh down' EXIT
./scripts/lab.sh up 3
./scripts/lab/make-image.sh | ./scripts/lab.sh load 1 /dev/stdin swarm/test
for host in 2 3; do engine 1 save swarm/test | engine $host load; done
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -subj /CN=shop.test \
    -addext subjectAltName=DNS:shop.test -keyout - -out - >"$LAB_STATE/shop.pem"
./scripts/dashboard/test.sh scripts/dashboard/picture.mjs "$LAB_STATE/shop.pem" docs/monitoring
