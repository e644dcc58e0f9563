#!/bin/bash
# Saves the state that a release leaves on a manager's disk, for tests/it/upgrade/fixture.rs: snapshot, log, node record, key,
# assignment journal.
#
#   scripts/release/make-fixture.sh BINARY OUT.tar.gz     as root; BINARY is the release's program (scripts/release/previous.sh prints one)
set -euo pipefail
binary=$(realpath "${1:?missing path of the binary}") out=$(realpath "${2:?missing output file}")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# Runs in a network namespace of its own, so that this machine's network stays as it is. Replicated objects need no engine.
# shellcheck disable=SC2016 # The inner shell expands the script.
SWARM=$binary WORK=$work unshare --net --mount --pid --fork --mount-proc bash -euc '
ip link set lo up; ip addr add 10.99.0.1/24 dev lo
mkdir "$WORK/run"; mount -t tmpfs tmpfs "$WORK/run"
export SWARM_SOCKET=$WORK/run/swarm.sock
start() { # state directory
    "$SWARM" daemon --state-dir "$WORK/$1" --run-dir "$WORK/run" --engine "$WORK/none.sock" >"$WORK/log" 2>&1 &
    daemon=$!
    for _ in $(seq 200); do [ -S "$SWARM_SOCKET" ] && return; sleep 0.05; done
}
stop() { kill -TERM $daemon; wait $daemon || true; rm -f "$SWARM_SOCKET"; }
echo "correct horse battery" >"$WORK/passphrase"
start first
"$SWARM" init --advertise-addr 10.99.0.1
echo "a secret" | "$SWARM" secret create key -
echo "a text" | "$SWARM" config create text -
"$SWARM" service create --detach --name web --replicas 2 --secret key --config text --label a=b nothing:1
"$SWARM" backup create --passphrase-file "$WORK/passphrase" "$WORK/backup.swarm"
stop
# A restored cluster starts with a snapshot; later changes are in its log.
start state
"$SWARM" backup restore --passphrase-file "$WORK/passphrase" --advertise-addr 10.99.0.1 "$WORK/backup.swarm"
"$SWARM" service scale --detach web=3
echo "another text" | "$SWARM" config create later -
sleep 1
stop
' || { tail -20 "$work/log" >&2; exit 1; }
cp "$work/backup.swarm" "$work/state/backup.swarm"
rm -f "$work"/state/raft*/ballast* "$work/state/daemon.log" "$work/state/lock"
tar -C "$work/state" --sort=name --owner=0 --group=0 -czf "$out" .
ls -la "$out"
