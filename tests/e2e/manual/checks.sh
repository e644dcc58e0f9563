#!/bin/bash
# Verifies a promise of the tutorial, on the lab's laptop. Argument: one of the functions below, which tutorial.py lists.
set -Eeuo pipefail
trap 'echo "checks.sh: line $LINENO: $BASH_COMMAND" >&2' ERR
outside=$LAB_STATE/outside

eventually() {
    local deadline=$((SECONDS + 180))
    until "$@" >/dev/null 2>&1 || [ $SECONDS -gt $deadline ]; do sleep 2; done
    "$@"
}
variable() { swarm exec "$1.1" printenv "$2"; } # service name
request() { curl --silent --show-error --max-time 20 --cacert "$outside/acme-root.crt" --output /dev/null "$@"; }
logs_in() { request --fail --user "admin:$(cat "$outside/admin-password")" "https://$1.example.com/v1/me" "${@:2}"; }
messages() { grep "\"cause\":\"$2\"" "$outside/messages" | grep --count "\"status\":\"$1\""; } # status cause

use_test_ca() {
    eventually curl --silent --fail --output "$outside/acme-root.crt" https://ca.example.com:15000/roots/0
    swarm update --acme-server https://ca.example.com:14000/dir
}

admin_logs_in() {
    variable news_web ADMIN_PASSWORD >"$outside/admin-password"
    eventually logs_in news
}

update_is_undone() { [ "$(variable news_web LOG_LEVEL)" = info ]; }

test_message_arrived() { [ "$(messages firing test)" = 1 ]; }

failed_commit_is_reported() {
    sed -i 's|@db/miniflux|@db/missing|' compose.yaml
    git commit --quiet -am 'Name a missing database'
    git push --quiet
    if swarm stack git check news; then false; fi
    logs_in news
    eventually messages firing deploy-failed
    grep 'missing.* does not exist' "$outside/messages"
    if grep 'service rollback' "$outside/messages"; then false; fi
    git revert --no-edit HEAD
    git push --quiet
    swarm stack git check news
    eventually messages resolved deploy-failed
    [ "$(messages firing deploy-failed)" = 1 ]
    swarm service logs news_web 2>&1 | grep 'missing.* does not exist'
    variable news_web PGPASSWORD >"$outside/old-password"
}

new_password_lasts() {
    local password
    password=$(variable news_web PGPASSWORD)
    [ "$password" != "$(cat "$outside/old-password")" ]
    eventually logs_in news
    swarm stack deploy --resolve-image never news | grep 'is up to date'
    swarm service rollback news_web
    [ "$(variable news_web PGPASSWORD)" = "$password" ]
    swarm stack git check --force news
    [ "$(variable news_web PGPASSWORD)" = "$password" ]
    logs_in news
}

staging_has_the_accounts_and_its_own_password() {
    [ "$(variable staging_web PGPASSWORD)" != "$(variable news_web PGPASSWORD)" ]
    eventually logs_in staging
}

release_is_deployed_behind_the_pause() {
    [ "$(variable news_web LOG_LEVEL)" = error ]
    [ "$(request --write-out '%{http_code}' https://news.example.com/)" = 503 ]
    logs_in staging
}

every_host_serves() { for host in 1 2 3; do eventually logs_in news --connect-to "::host-$host"; done; }

lost_host_is_reported() { eventually messages firing node-down; }

site_is_back() {
    eventually logs_in news --connect-to ::host-2
    [ "$(messages firing node-down)" = 1 ]
}

volumes_and_secrets_stay() {
    swarm secret inspect news_db-password news_admin-password >/dev/null
    swarm volume ls | grep -w news_db
}

"$1"
