# shellcheck shell=sh
# Ends the processes of a dashboard terminal. Reads their session ID, then waits until its input is closed.
exec 2>/dev/null
echo 'watchdog started'
read -r leader || exit 0
read -r _
signal_members() {
  for file in /proc/[0-9]*/stat; do
    read -r line <"$file" || continue
    fields=${line##*) }
    fields=${fields#* * * }
    [ "${fields%% *}" = "$leader" ] && [ "${line%% *}" != "$leader" ] && kill "-$1" "${line%% *}"
  done
}
# The shell ends after its children, so that it reaps them.
signal_members HUP
sleep 0.2
kill -HUP "$leader"
sleep 1
signal_members KILL
kill -KILL "$leader"
