#!/bin/bash
# Gives a bare lab what a reader of the manual has: DNS names, images, a shared backup directory, and on the laptop a git server,
# a chat and a certificate authority. Arguments: the images.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$(realpath "$here/../../..")
lab=$root/scripts/lab.sh
outside=$LAB_STATE/outside
mkdir -p "$outside/backup"
cd "$outside"

certificate() { # name option…
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$1" -keyout "$1.key" -out "$1.crt" "${@:2}" 2>/dev/null
}
certificate ca
certificate server -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE -addext 'subjectAltName=DNS:*.example.com'
for name in news shop; do git init --quiet --bare --initial-branch=main $name.git; done
touch messages
echo '{"pebble": {"listenAddress": "10.99.0.99:14000", "managementListenAddress": "10.99.0.99:15000",
    "certificate": "server.crt", "privateKey": "server.key", "httpPort": 80, "tlsPort": 443}}' >pebble.json

for host in 1 2 3 99; do
    "$lab" exec $host bash -e <<HOST
echo 10.99.0.1 {news,staging,shop,blog}.example.com >>/etc/hosts
echo 10.99.0.99 {git,chat,ca}.example.com >>/etc/hosts
cat "$outside/ca.crt" >>/etc/ssl/certs/ca-certificates.crt
mkdir -p /mnt/backup
mount --bind "$outside/backup" /mnt/backup
echo /root >/root/.directory
printf '[user]\nname = test\nemail = test@example.com\n' >/root/.gitconfig
HOST
done
"$lab" laptop sh -c "'$here/server.py' & PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config pebble.json &" >servers.log 2>&1 </dev/null

for image in "$@"; do "$here/../examples/images.sh" "$image"; done
engine() { "$lab" exec "$1" docker -H unix:///run/docker.sock "${@:2}"; }
engine 1 save "$@" >images.tar
for host in 2 3 99; do engine $host load --quiet <images.tar; done
rm images.tar
