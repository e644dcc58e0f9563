#!/bin/sh
# Kills a task's containers when its lease expires. DEADLINE_FILE has the timer's PID, the uptime at expiry, and the container IDs.
read -r _
while read -r owner deadline containers <"$DEADLINE_FILE" && [ "$owner" = $$ ] && read -r now _ </proc/uptime; do
    if [ "${now%.*}" -ge "$deadline" ]; then
        for id in $containers; do
            grep -lsF "$id" /proc/[0-9]*/cgroup | while IFS=/ read -r _ _ pid _; do kill -KILL "$pid"; done
        done
        exec rm "$DEADLINE_FILE"
    fi
    sleep $((deadline - ${now%.*})) || exit
done
