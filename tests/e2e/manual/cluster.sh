#!/bin/bash
# Prepares the cluster for a page's example, on the lab's laptop. Argument: one of the functions below.
set -euo pipefail
here=$(dirname "$0")

# What the pages find: the test CA, and a repository with a stack.
prepare() {
    "$here/checks.sh" use_test_ca
    cd "$(mktemp -d)"
    echo 'services: {web: {image: nginx}}' >compose.yaml
    git init --quiet --initial-branch=main
    git add compose.yaml
    git commit --quiet --message 'Add the stack'
    git push --quiet https://git.example.com/shop.git main
}

deploy_shop() {
    swarm volume create host-1/shop_db
    swarm stack deploy --resolve-image never -c "$here/shop.yaml" shop
}

# A later page may run `swarm status`, which fails for any problem that is left.
empty() {
    swarm stack ls --format '{{.Name}}' | xargs --no-run-if-empty swarm stack rm
    swarm service ls --quiet | xargs --no-run-if-empty swarm service rm
    local deadline=$((SECONDS + 120))
    while [ -n "$(swarm volume ls --quiet)" ]; do
        [ $SECONDS -lt $deadline ]
        swarm volume prune --all --force || true
        sleep 1
    done
    swarm stack env ls --quiet shop | xargs --no-run-if-empty swarm stack env rm shop
    rm -rf /mnt/backup/*
}

"$1" >/dev/null
