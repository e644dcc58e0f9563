# shellcheck shell=sh
# The clients of Redis in presets.rs.
set -eu
export REDISCLI_AUTH="$REDIS_PASSWORD"
redis() { redis-cli -e "$@"; }
is_up() { redis PING; }

fill() {
    seq 3000 | sed 's/.*/SET key& value&/' | redis
    redis SET session first EXAT 9999999999
    redis -n 3 RPUSH list a b
    redis XADD events 1-1 kind first
    redis XGROUP CREATE events workers 0
    redis XREADGROUP GROUP workers one STREAMS events '>'
    redis FUNCTION LOAD "#!lua name=shop
        redis.register_function('answer', function() return 42 end)"
}

change() {
    redis DEL key1 key2
    redis SET session second
    redis -n 3 RPUSH list c
    redis -n 4 SET later 1
}

destroy() { redis FLUSHALL && redis FUNCTION FLUSH; }

content() {
    printf '%s\n' DBSIZE 'MGET key1 session' 'EXPIRETIME session' 'SELECT 3' 'LRANGE list 0 -1' 'SELECT 4' DBSIZE | redis
    printf '%s\n' 'XPENDING events workers' 'FCALL answer 0' | redis
    redis INFO | grep ^role
    redis CONFIG GET masterauth
}

damages() { printf '%s\n' 'head -c 20000 /tmp/dump' 'head -c -1 /tmp/dump' 'tr v w </tmp/dump'; }
hold() { while :; do redis BLPOP queue 0 || sleep 0.1; done; }
is_held() { redis CLIENT LIST | grep blpop; }
leftovers() { find /tmp -name 'swarm*' && pidof redis-server | sed 's/^[0-9]*//'; }
