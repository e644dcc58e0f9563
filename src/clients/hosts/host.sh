# shellcheck shell=sh
# The functions that the commands which install and upgrade nodes call on a host. The command line sends this text and one call
# on standard input, so no argument appears in the host's process list. Every function can be repeated.
set -eu
umask 022
export LC_ALL=C PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/snap/bin
cd /

has() { command -v "$1" >/dev/null 2>&1; }
fact() { printf '%s=%s\n' "$1" "${2:-}"; }
fail() { echo "$*" >&2; exit 1; }
digest() { sha256sum <"$1" | cut -c1-64; }
has_systemd() { [ -d /run/systemd/system ]; }

setting() { # key default
    value=$(sed -n "s/^ *$1 *= *[\"']\{0,1\}\([^\"' #]*\).*/\1/p" /etc/swarm/config.toml 2>/dev/null | sed -n 1p)
    echo "${value:-$2}"
}
state_dir=$(setting state-dir /var/lib/swarm)
run_dir=$(setting run-dir /run/swarm)
socket=$(setting socket /run/swarm/swarm.sock)
group=$(setting group swarm)
# An address that is reserved for documentation (RFC 5737), so that only a default route leads to it.
outside=203.0.113.1

# Prints the process ID that a file contains, if it belongs to a running `swarm daemon`.
daemon_in() {
    pid=$(cat "$1" 2>/dev/null) || return 0
    if [ -n "$pid" ] && { tr '\0' '\n' <"/proc/$pid/cmdline" | grep -x daemon; } >/dev/null 2>&1; then echo "$pid"; fi
}

free_kib() {
    directory=$1
    while [ ! -d "$directory" ]; do directory=$(dirname "$directory"); done
    df -Pk "$directory" | awk 'NR == 2 { print $4 }'
}

# Prints a program's release and the newest data format that it supports. Releases before format 5 do not print the latter.
release_of() { echo "$("$1" --version | cut -d' ' -f2) $("$1" system data-format 2>/dev/null || true)"; }

observe_login() {
    fact uid "$(id -u)"
    fact user "$(id -un)"
    fact ssh_client "$(echo "${SSH_CONNECTION:-}" | cut -d' ' -f1)"
    fact ssh_address "$(echo "${SSH_CONNECTION:-}" | cut -d' ' -f3)"
    fact ssh_port "$(echo "${SSH_CONNECTION:-}" | cut -d' ' -f4)"
    if [ "$(id -u)" != 0 ] && has sudo; then
        if sudo -k -n true </dev/null >/dev/null 2>&1; then fact sudo passwordless; else fact sudo password; fi
    fi
}

observe() { # user
    fact time "$(date +%s)"
    fact system "$(uname -s)"
    fact architecture "$(uname -m)"
    fact kernel "$(uname -r)"
    fact hostname "$(uname -n)"
    [ "$(uname -s)" = Linux ] || return 0
    fact distribution "$(sed -n 's/^ID=//p' /etc/os-release 2>/dev/null | tr -d '"')"
    fact distribution_name "$(sed -n 's/^PRETTY_NAME=//p' /etc/os-release 2>/dev/null | tr -d '"')"
    for tool in apt-get dnf nft git; do ! has $tool || fact tool $tool; done
    ! has_systemd || fact systemd yes
    ! grep "^$group:" /etc/group >/dev/null || fact socket_group yes
    case " $(id -Gn "$1") " in *" $group "*) fact in_socket_group yes ;; esac
    fact free_state_kib "$(free_kib "$state_dir")"
    observe_modules
    observe_network
    observe_firewall
    observe_engine
    observe_program
}

observe_modules() {
    # Without the directory, as in a container, nothing is known about the kernel's modules.
    { has modprobe && [ -d "/lib/modules/$(uname -r)" ]; } || return 0
    for module in bridge nf_tables veth vxlan; do
        [ -d "/sys/module/$module" ] || modprobe -n -q $module || fact missing_module $module
    done
}

# `ip route get` only reads the routing table.
route_to() { ip route get "$1" 2>/dev/null | sed -n "s/.* $2 \([^ ]*\).*/\1/p"; } # address field

observe_network() {
    fact dns_port "$(setting dns-port 10053)"
    if has ip; then
        ip -o address show scope global | awk '!/ (temporary|deprecated) / && $2 != "swarm-wg" { print "address=" $2, $4 }'
        fact route_source "$(route_to $outside src)"
    fi
    cat /proc/net/tcp /proc/net/tcp6 2>/dev/null | awk '$4 == "0A" { sub(/.*:/, "", $2); print "tcp_port=" $2 }'
    cat /proc/net/udp /proc/net/udp6 2>/dev/null | awk '$4 == "07" { sub(/.*:/, "", $2); print "udp_port=" $2 }'
}

# Prints the source address of connections to an address, and whether one to its TCP port succeeds, if a program can tell.
observe_connection() { # address port
    fact route_source "$(route_to "$1" src)"
    if has bash && has timeout; then
        # shellcheck disable=SC2016 # bash expands the arguments.
        set -- timeout 4 bash -c ': </dev/tcp/"$0"/"$1"' "$@"
    elif has nc; then
        set -- nc -z -w 4 "$@"
    else
        return 0
    fi
    if "$@" </dev/null >/dev/null 2>&1; then fact connects yes; else fact connects no; fi
}

# Prints the rules of ufw, or the zones that firewalld uses and the ports of their services.
observe_firewall() {
    if has firewall-cmd && firewall-cmd --state >/dev/null 2>&1; then
        zone=$(firewall-cmd --get-default-zone)
        fact firewalld_default_zone "$zone"
        zones=$(firewall-cmd --list-all-zones | awk -v zone="$zone" '/^[^ \t]/ { is_used = /active\)/ || $1 == zone } is_used')
        echo "$zones" | sed 's/^/firewalld=/'
        for service in $(echo "$zones" | sed -n 's/^  services://p; s/.* service name="\([^"]*\)".*/\1/p' | tr ' ' '\n' | sort -u); do
            fact firewalld_service "$service $(firewall-cmd --info-service="$service" | sed -n 's/^  ports: //p')"
        done
    elif has ufw; then
        ufw status verbose 2>/dev/null | sed 's/^/ufw=/'
    fi
}

change_firewall() { "$@" >&2 </dev/null; } # command…

observe_engine() {
    engine=$(setting engine /var/run/docker.sock)
    template='engine={{.ServerVersion}}{{"\n"}}engine_swarm={{.Swarm.LocalNodeState}}{{"\n"}}live_restore={{.LiveRestoreEnabled}}'
    template=$template'{{"\n"}}engine_root={{.DockerRootDir}}{{range .SecurityOptions}}{{"\n"}}engine_security={{.}}{{end}}'
    if has docker && timeout 30 docker -H "unix://$engine" info --format "$template" 2>/dev/null; then
        :
    elif ! has docker && has dockerd && [ -S "$engine" ]; then
        fact engine "$(dockerd --version | sed 's/^Docker version \([^,]*\).*/\1/')"
    fi
    ! has dockerd || fact engine_installed yes
}

observe_program() {
    daemon=$(daemon_process)
    program=
    if [ -n "$daemon" ] && [ -r "/proc/$daemon/exe" ]; then
        program=$(readlink "/proc/$daemon/exe" | sed 's/ (deleted)$//')
        fact running_digest "$(digest "/proc/$daemon/exe")"
        fact running_release "$(release_of "/proc/$daemon/exe")"
        if [ -n "$(daemon_in "$run_dir/daemon.pid")" ]; then
            fact supervisor background
        elif has_systemd && [ "$(systemctl show --property MainPID swarm.service)" = "MainPID=$daemon" ]; then
            fact supervisor systemd
        fi
    fi
    if has_systemd && unit=$(systemctl cat swarm.service 2>/dev/null); then
        fact unit yes
        program=${program:-$(echo "$unit" | sed -n 's/^ExecStart=\(\/[^ ]*\) daemon.*/\1/p' | sed -n '$p')}
    fi
    packaged=$(dpkg-query --listfiles swarm-node 2>/dev/null | grep '/bin/swarm$' || true)
    program=${program:-${packaged:-/usr/local/bin/swarm}}
    fact program "$program"
    [ "$program" != "$packaged" ] || fact packaged yes
    [ ! -f "$program" ] || fact program_digest "$(digest "$program")"
    fact free_program_kib "$(free_kib "$(dirname "$program")")"
    [ ! -e "$state_dir/node.json" ] || fact membership_record yes
}

# Prints how many bytes of an upload have arrived, and removes the remains of other uploads.
upload_offset() { # file
    mkdir -p "$(dirname "$1")"
    for other in "$(dirname "$1")"/.swarm-upload-*; do [ "$other" = "$1" ] || rm -f "$other"; done
    if [ -f "$1" ]; then wc -c <"$1"; else echo 0; fi
}

# Appends standard input to an upload. What arrived before a lost connection stays, so that the next attempt resumes.
upload() { # file
    cat >>"$1" || { rm -f "$1"; exit 1; }
}

# Prints the release of a complete upload. Removes an upload that is damaged or cannot run a daemon here.
verify_upload() { # file digest
    if [ "$(digest "$1")" != "$2" ]; then
        rm -f "$1"
        fail "the uploaded program has the wrong checksum and was removed: repeat the command"
    fi
    chmod 755 "$1"
    if ! error=$("$1" daemon --help 2>&1 </dev/null); then
        rm -f "$1"
        fail "the uploaded program cannot run a daemon on this host; pass another one with --release or --binary: $error"
    fi
    release_of "$1"
}

discard() { rm -f "$1"; }

install_program() { # upload program
    sync "$1" 2>/dev/null || sync
    mv -f "$1" "$2"
    ! has restorecon || restorecon "$2"
}

install_packages() { # package-manager package…
    manager=$1; shift
    if [ "$manager" = apt-get ]; then
        # needrestart would restart services, the engine among them.
        export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
        # On a new cloud host, the first automatic update may still hold the lock of the package lists.
        for attempt in 1 2 3 4 5 6; do apt-get update -qq >&2 && break; [ $attempt = 6 ] || sleep 5; done
        apt-get install -qq -y --no-upgrade --no-remove --install-recommends -o DPkg::Lock::Timeout=300 "$@" >&2
    else
        dnf install -q -y "$@" >&2
    fi </dev/null
}

# Prints the command of the unit on standard input, without the options under which tasks cannot read their secrets. Older units
# have --selinux-enabled in $OPTIONS, beside options that daemon.json must not repeat.
engine_command() {
    awk '/^ExecStart=/ { sub(/^ExecStart=/, ""); text = ""; more = 1 }
        more {
            more = sub(/\\$/, "")
            for (i = 1; i <= NF; i++) if ($i !~ /^(--selinux-enabled|\$OPTIONS)/) text = text " " $i
        }
        END { print substr(text, 2) }'
}

install_engine() { # package-manager package
    mkdir -p /etc/docker
    # Engines 25 to 28.1 find GPUs only with the feature cdi; the others accept it, too.
    [ -e /etc/docker/daemon.json ] || echo '{"live-restore": true, "features": {"cdi": true},
 "log-driver": "json-file", "log-opts": {"max-size": "10m", "max-file": "3"}}' >/etc/docker/daemon.json
    install_packages "$1" "$2"
    if [ "$2" = moby-engine ]; then
        systemctl daemon-reload
        command=$(systemctl cat docker.service | engine_command)
        [ -n "$command" ] || fail "docker.service has no command"
        mkdir -p /etc/systemd/system/docker.service.d
        printf '[Service]\nExecStart=\nExecStart=%s\n' "$command" >/etc/systemd/system/docker.service.d/swarm.conf
        systemctl daemon-reload
    fi
    systemctl enable --quiet --now docker.service
}

install_unit() { # text
    mkdir -p /usr/local/lib/systemd/system
    printf '%s' "$1" >/usr/local/lib/systemd/system/.swarm.service
    mv -f /usr/local/lib/systemd/system/.swarm.service /usr/local/lib/systemd/system/swarm.service
    systemctl daemon-reload
}

create_socket_group() {
    grep "^$group:" /etc/group >/dev/null || groupadd --system "$group" || addgroup -S "$group"
}

allow_user() { # user
    create_socket_group
    usermod --append --groups "$group" "$1" || addgroup "$1" "$group"
}

start_daemon() { # program
    create_socket_group
    if has_systemd; then systemctl enable --quiet --now swarm.service; else "$1" daemon --background; fi </dev/null
}

restart_daemon() { # supervisor
    # A lost connection must not leave the daemon stopped.
    trap '' HUP PIPE
    if [ "$1" = systemd ]; then systemctl restart swarm.service </dev/null; return; fi
    command=$run_dir/daemon.command
    supervisor=$(daemon_in "$run_dir/daemon.pid")
    if [ -n "$supervisor" ]; then
        # The new supervisor gets the environment and the arguments of the old one.
        (umask 077; { cat "/proc/$supervisor/environ"; tr '\0' '\n' <"/proc/$supervisor/cmdline" |
            sed 's/^--supervise$/--background/' | tr '\n' '\0'; } >"$command")
        kill "$supervisor"
        deadline=$(($(date +%s) + 60))
        while [ -n "$(daemon_in "$run_dir/daemon.pid")" ]; do
            [ "$(date +%s)" -le $deadline ] || fail "the daemon did not stop within 60 s"
            # Tasks wait for DNS meanwhile. Not every sleep accepts a fraction.
            sleep 0.1 2>/dev/null || sleep 1
        done
    fi
    trap - HUP PIPE
    xargs -0 env -i <"$command"
}

switch_program() { # file program supervisor
    install_program "$1" "$2"
    restart_daemon "$3"
}

daemon_process() { daemon_in "$state_dir/lock"; }

# Keeps the program that the daemon runs, which may differ from the installed file after an interrupted upgrade.
keep_running_program() { # copy
    daemon=$(daemon_process)
    [ -n "$daemon" ] || fail "the daemon is not running"
    rm -f "$1"
    ln -L "/proc/$daemon/exe" "$1" 2>/dev/null || { cp "/proc/$daemon/exe" "$1"; chmod 755 "$1"; }
}

daemon_log() { # supervisor
    if [ "$1" = systemd ]; then journalctl -q -u swarm.service -n 8 -o cat; else tail -n 8 "$state_dir/daemon.log"; fi
}

# Writes a backup of the cluster and prints its path. Without a passphrase, the host's key file is used, or created.
back_up() { # program [passphrase]
    umask 077
    file=/var/backups/swarm/before-upgrade-$(date -u +%Y%m%dT%H%M%SZ).swarm
    mkdir -p /var/backups/swarm
    if [ -n "${2:-}" ]; then
        printf '%s' "$2" | "$1" --socket "$socket" backup create --passphrase-file - "$file" >&2
    else
        (umask 022; mkdir -p /etc/swarm)
        [ -s /etc/swarm/backup.key ] || head -c 32 /dev/urandom | base64 >/etc/swarm/backup.key
        "$1" --socket "$socket" backup create --passphrase-file /etc/swarm/backup.key "$file" >&2
    fi
    echo "$file"
}

# Verifies the backup on standard input. The program removes one line ending from the passphrase.
verify_backup() { # program passphrase-in-base64
    { { echo "$2" | base64 -d; printf '\r\n'; } | "$1" backup verify --passphrase-file /dev/fd/3 - 3<&0 <&4; } 4<&0
}

serve_api() { exec "$1" --socket "$socket" system dial-stdio; }

check_ports() { exec "$1" port-check; }
