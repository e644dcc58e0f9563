# shellcheck shell=bash
# A section of bench.sh: a volume that moves with its service, compared with rsync over the same link. To be sourced.
#
# The service writes a timestamp to its volume 100 times a second: the longest gap between two timestamps is its downtime. rsync
# runs without encryption here, and does not verify what it has written.
volumes() { # MIB RUNS
    local size=$1 runs=$2 files=10 data=/var/lib/docker/volumes/bench/_data copy=$LAB_STATE/copy
    local from=1 to=2 run where began plain=() settled=() ours=() pauses=() moves=()
    command -v rsync >/dev/null || DEBIAN_FRONTEND=noninteractive RUNLEVEL=1 apt-get install -y -qq rsync >/dev/null
    ./scripts/lab.sh up 2 --managers 1 >/dev/null
    for run in 1 2; do ./scripts/lab/make-image.sh | ./scripts/lab.sh load $run /dev/stdin swarm/bench >/dev/null; done
    spent() { awk -v a="$1" -v b="$(now)" 'BEGIN {printf "%.2f\n", (b - a) / 1e9}'; }
    on() { ./scripts/lab.sh exec "$@"; }
    # Starts the service, which changes twenty pages a second in the first FILES files.
    serve() { # FILES
        swarm 1 service rm data >/dev/null 2>&1 || true
        until [ -z "$(docker -H "unix://$(sock $from docker)" ps --quiet)" ]; do sleep 0.2; done
        swarm 1 service create --quiet --no-resolve-image --name data --mount source=bench,target=/data \
            --constraint "node.hostname==host-$from" swarm/bench sh -c "
            trap exit TERM
            while :; do
                read now idle </proc/uptime; echo \$now >>/data/notes; turn=\$(((turn + 1) % 5))
                [ $1 = 0 ] || [ \$turn != 0 ] || dd if=/proc/uptime of=/data/part-\$((RANDOM % $1)) bs=4k count=1 conv=notrunc \
                    seek=\$(((RANDOM * 32768 + RANDOM) % ($size * 256 / $files))) 2>/dev/null
                usleep 10000
            done" >/dev/null
        swarm 1 service update --quiet --constraint-rm "node.hostname==host-$from" data >/dev/null
    }
    serve 0
    for run in $(seq 0 $((files - 1))); do
        on 1 sh -c "openssl enc -aes-128-ctr -pass pass:$run -nosalt -pbkdf2 </dev/zero 2>/dev/null | head -c $((size / files))M >$data/part-$run"
    done
    mkdir -p "$copy"
    printf 'uid = root\ngid = root\nuse chroot = no\n[copy]\npath = %s\nread only = no\n' "$copy" >"$LAB_STATE/rsync.conf"
    # The rsync daemon runs until its host stops.
    on 2 rsync --daemon --config="$LAB_STATE/rsync.conf"
    sync
    for run in $(seq "$runs"); do
        began=$(now)
        on 1 rsync --archive --hard-links --xattrs "$data/" rsync://10.99.0.2/copy/
        plain+=("$(spent "$began")"); sync --file-system "$copy"; settled+=("$(spent "$began")")
        rm -rf "${copy:?}"/*; sync
        began=$(now)
        swarm 1 volume copy bench host-2 >/dev/null 2>&1
        ours+=("$(spent "$began")")
        swarm 1 volume rm host-2/bench >/dev/null; sync
    done
    row() { # WHAT TIME RATIO
        awk -v what="$1" -v time="$2" -v size="$size" -v ratio="$3" \
            'BEGIN {printf "| %s | %.1f s | %.0f MB/s | %s |\n", what, time, size * 1.048576 / time, ratio}'
    }
    middle() { printf '%s\n' "$@" | median; }
    per() { awk -v a="$1" -v b="$2" 'BEGIN {printf "%.2f", a / b}'; }
    local own; own=$(middle "${ours[@]}")
    echo "## Volumes"; echo
    echo "\`scripts/bench.sh volumes $size $runs\`; $(machine), both hosts on it with one disk. A volume of $size MiB in $files files, whose service changes twenty pages a second during moves. Medians of $runs alternating runs."
    echo; echo "| to another host | time | rate | its time / ours |"; echo "|---|---|---|---|"
    row "\`swarm volume copy\`: encrypted, synced to disk and verified" "$own" ""
    row "\`rsync\`, not encrypted" "$(middle "${plain[@]}")" "$(per "$(middle "${plain[@]}")" "$own")"
    row "the same, synced to disk" "$(middle "${settled[@]}")" "$(per "$(middle "${settled[@]}")" "$own")"
    echo; echo "| \`swarm volume move\`, pages change in … | whole move | downtime: median, worst |"; echo "|---|---|---|"
    for where in 1 $files; do
        pauses=(); moves=()
        serve "$where"
        for run in $(seq "$runs"); do
            sleep 3
            began=$(now)
            swarm 1 volume move bench host-$to >/dev/null 2>&1
            moves+=("$(spent "$began")")
            until [ -n "$(docker -H "unix://$(sock $to docker)" ps --quiet)" ]; do sleep 0.1; done
            sleep 1
            pauses+=("$(on $to tail -n 2000 $data/notes | awk 'NR > 1 && $1 - last > most {most = $1 - last} {last = $1} END {print most}')")
            swarm 1 volume rm "host-$from/bench" >/dev/null
            from=$to; to=$((3 - to))
        done
        echo "| $where of $files files | $(middle "${moves[@]}") s | $(middle "${pauses[@]}") s, $(printf '%s\n' "${pauses[@]}" | sort -n | tail -1) s |"
    done
    swarm 1 service rm data >/dev/null
}
