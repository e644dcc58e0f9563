#!/bin/bash
# Runs Node with the dashboard's test tools beside the hosts of a running lab (lab.sh), whose hosts have the image swarm/test.
#
#   scripts/dashboard/test.sh fixture     deploys the stacks that the tests expect
#   scripts/dashboard/test.sh ARGUMENT…   runs node, such as with --test tests/dashboard/logs.test.mjs
#
# Environment: LAB_NAME, LAB_STATE and SWARM_BIN as for lab.sh; DASHBOARD_FILES (a folder to take the dashboard's files from, such
# as src/pure/ui); DASHBOARD_SCREENSHOTS (a folder for pictures of the pages).
#
# To test a change of the pages without a build:
#
#   scripts/lab.sh up 3 --managers 1
#   for host in 1 2 3; do scripts/lab/make-image.sh | scripts/lab.sh load $host /dev/stdin swarm/test; done
#   scripts/dashboard/test.sh fixture
#   DASHBOARD_FILES=src/pure/ui DASHBOARD_SCREENSHOTS=/tmp scripts/dashboard/test.sh --test tests/dashboard/pages.test.mjs
#
# The files in tests/dashboard/actions need two hosts without the fixture, and a name in tests/e2e/dashboard_pages/actions.rs.
# tests/dashboard/first-month needs one new host: it does a team's 18 jobs as an admin and as a deployer, and counts the clicks.
# scripts/dashboard/picture.sh renews the manual's pictures.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/lib/common.sh
export LAB_NAME=${LAB_NAME:-swl} LAB_STATE=${LAB_STATE:-/var/tmp/swarm-lab} SWARM_BIN=${SWARM_BIN:-$PWD/target/debug/swarm}
export SWARM_SOCKET=$LAB_STATE/$LAB_NAME-h1/sock/swarm.sock

if [ "${1:-}" = fixture ]; then
    "$SWARM_BIN" stack deploy --detach --resolve-image never --compose-file tests/dashboard/fixture/broken.yml broken
    "$SWARM_BIN" stack deploy --quiet --resolve-image never --compose-file tests/dashboard/fixture/shop.yml shop
    exit
fi
install_npm
install_browser
NODE_PATH=$(./scripts/tool.sh node-modules)
export NODE_PATH
# No package can be installed from the lab's network.
export DASHBOARD_IMAGES="mariadb postgres redis"
for image in $DASHBOARD_IMAGES; do INSTALL_ONLY=1 tests/e2e/examples/images.sh "$image:latest"; done
unset HTTPS_PROXY HTTP_PROXY https_proxy http_proxy
# nsenter keeps the mount namespace, in which lab.sh finds the hosts.
exec nsenter --net="/run/netns/$LAB_NAME-ul" node "$@"
