# shellcheck shell=sh disable=SC2154 # common.sh sets $work.
# MySQL and MariaDB. A dump is an SQL script with all databases except the server's own, so it has no accounts. Comments with a
# random boundary divide it into sections. The tables are loaded into temporary databases, and one RENAME TABLE puts them in place.
# Views and stored programs (routines, triggers, events) cannot be moved, so they are replaced while the server is read-only.

system_databases="'mysql', 'sys', 'information_schema', 'performance_schema'"
temporary_databases='^swarm_(new|old)_[0-9]+$'

as_root() {
    tool=$1
    shift
    "$tool" --defaults-extra-file="$work/client.cnf" --user=root --host=localhost --protocol=socket \
        --default-character-set=utf8mb4 --max-allowed-packet=1G "$@"
}

sql() {
    errors_only as_root "$client" --batch --raw --skip-column-names --binary-mode --comments --loose-skip-print-query-on-error \
        --init-command='SET lock_wait_timeout = 60' "$@"
}

query() {
    sql --execute="$1" </dev/null
}

# Prints an SQL expression that quotes the value of another as an identifier.
quoted() {
    printf "CONCAT('\`', REPLACE(%s, '\`', '\`\`'), '\`')" "$1"
}

# The image's entrypoint initializes a database with a temporary server, which does not listen on TCP.
has_started() {
    case $(query 'SELECT @@skip_networking + 0' 2>"$work/error")$(cat /proc/1/comm) in 0* | 1mysqld | 1mariadbd) return ;; esac
    # That server refuses the password until it has set it.
    grep -q 'Access denied' "$work/error" && ! grep -qs entrypoint /proc/1/cmdline
}

connect() {
    client=$(program mariadb mysql)
    dumper=$(program mariadb-dump mysqldump)
    export client dumper
    main=$(variable MARIADB_DATABASE MYSQL_DATABASE)
    user=$(variable MARIADB_USER MYSQL_USER)
    password=$(variable MARIADB_ROOT_PASSWORD MYSQL_ROOT_PASSWORD)
    echo '[client]' >"$work/client.cnf"
    [ -z "$password" ] || printf 'password="%s"\n' "$(printf %s "$password" | sed 's/["\\]/\\&/g')" >>"$work/client.cnf"
    retry has_started || true
    query 'DO 0' || fail 'the preset needs a running server, and the password of root in MYSQL_ROOT_PASSWORD or MARIADB_ROOT_PASSWORD'
}

ready() {
    begin
    connect
    has_started || fail 'the server is still being initialized after two minutes'
}

# These references would point to the temporary databases after a load.
check_references() {
    table=$(query "SELECT CONCAT(constraint_schema, '.', table_name) FROM information_schema.referential_constraints
        WHERE constraint_schema <> unique_constraint_schema LIMIT 1;
        SELECT CONCAT(table_schema, '.', table_name) FROM information_schema.columns
        WHERE column_default LIKE '%nextval(\`%' LIMIT 1")
    [ -z "$table" ] || fail "the preset cannot restore table $table, which has a foreign key to another database or a default" \
        'from a sequence: give your own dump and load commands'
}

run_dumper() {
    case $("$dumper" --version) in *MariaDB*) ;; *) set -- --set-gtid-purged=OFF "$@" ;; esac
    as_root "$dumper" --single-transaction --hex-blob --no-tablespaces --skip-comments "$@" </dev/null
}

# Writes one section of a database's dump. Arguments: the section, the database, further options.
dump_section() {
    section=$1 schema=$2
    shift 2
    query "SELECT table_name FROM information_schema.views WHERE table_schema = '$schema'" >"$work/views"
    if [ "$section" = views ]; then
        set -- "$@" -- "$schema"
        while IFS= read -r view; do set -- "$@" "$view"; done <"$work/views"
        [ ! -s "$work/views" ] || run_dumper --no-data --skip-triggers "$@"
        return
    fi
    while IFS= read -r view; do set -- "$@" "--ignore-table=$schema.$view"; done <"$work/views"
    case $section in
    tables) run_dumper --skip-triggers "$@" -- "$schema" ;;
    programs) run_dumper --no-data --no-create-info --routines --events --triggers "$@" -- "$schema" ;;
    esac
}

check_name() {
    case $1 in *[\ \'\`\\/\&]*) fail "the preset does not support the name $1: give your own dump and load commands" ;; esac
}

collation_of() {
    query "SELECT default_collation_name FROM information_schema.schemata WHERE schema_name = '$1'"
}

dump() {
    begin
    connect
    check_references
    query "SELECT schema_name FROM information_schema.schemata WHERE schema_name NOT IN ($system_databases)
        AND schema_name NOT REGEXP '$temporary_databases|^#mysql50#' ORDER BY 1" >"$work/names"
    boundary=$(random_word)
    printf -- '-- %s\n' 'swarm preset mysql 1' "$boundary" "$main" "$user"
    while IFS= read -r name; do
        check_name "$name"
        collation=$(collation_of "$name")
        echo "/* $boundary tables $name $collation */ CREATE DATABASE IF NOT EXISTS \`$name\` COLLATE $collation; USE \`$name\`;"
        dump_section tables "$name"
        for part in programs views; do
            echo "-- $boundary $part"
            dump_section $part "$name"
        done
    done <"$work/names"
    echo "-- $boundary end"
}

# Passes on the tables of a dump, for temporary databases, and writes the other sections to files, as well as a query for each table.
split_dump() {
    LC_ALL=C awk -v work="$work" -v boundary="$1" '
        file == "" && (table != "" || /^CREATE TABLE `/) {
            table = table $0 "\n"
            if (gsub(/`/, "`", table) % 2 == 0) {
                print "SELECT COUNT(*) FROM " substr(table, 14, length(table) - 16) " WHERE 0;" > (work "/checks")
                table = ""
            }
        }
        substr($0, 4, length(boundary)) != boundary { if (file == "") print; else print > file; next }
        file != "" { close(file); file = "" }
        $3 == "tables" {
            number++
            print number, $4, $5 > (work "/dumped")
            print "USE swarm_new_" number ";" > (work "/checks")
            print "CREATE DATABASE swarm_new_" number " COLLATE " $5 ";\nUSE swarm_new_" number ";"
            next
        }
        $3 == "end" { print "SELECT 0x656e64;"; next }
        { file = work "/dumped." number "." $3; print "" > file }'
}

# Ends the sessions that match a condition. Some end by themselves meanwhile.
disconnect() {
    query "SELECT CONCAT('KILL ', id, ';') FROM information_schema.processlist WHERE id <> CONNECTION_ID()
        AND user NOT IN ('system user', 'event_scheduler', 'unauthenticated user') AND command NOT LIKE 'Binlog%' AND ($1)" |
        sql --force 2>/dev/null || true
}

remove_temporary() {
    disconnect "db REGEXP '$temporary_databases'"
    query "SELECT CONCAT('DROP DATABASE ', schema_name, ';') FROM information_schema.schemata
        WHERE schema_name REGEXP '$temporary_databases'" | sql
}

# Prints the clauses of RENAME TABLE that move all tables from one database to another.
table_moves() {
    query "SELECT CONCAT('\`$1\`.', $(quoted table_name), ' TO \`$2\`.', $(quoted table_name), ',')
        FROM information_schema.tables WHERE table_schema = '$1' AND table_type <> 'VIEW'"
}

# Writes what the switch to one database needs, and what undoes it. The dump's MYSQL_DATABASE and MYSQL_USER become this container's.
prepare() {
    number=$1 name=$2
    if [ "$name" = "$dumped_main" ] && [ -n "$main" ] && ! grep -qF " $main " "$work/dumped"; then name=$main; fi
    check_name "$name"
    query "CREATE DATABASE IF NOT EXISTS \`$name\` COLLATE $3; CREATE DATABASE swarm_old_$number"
    echo "$number $name" >>"$work/databases"
    echo "USE \`$name\`; ALTER DATABASE COLLATE $3;" | tee -a "$work/new.views" >>"$work/new.programs"
    echo "USE \`$name\`; ALTER DATABASE COLLATE $(collation_of "$name");" | tee -a "$work/old.views" >>"$work/old.programs"
    for part in programs views; do
        LC_ALL=C sed -e "s/DEFINER=\`$dumped_user\`@/DEFINER=\`${user:-$dumped_user}\`@/" \
            -e "s/^ALTER DATABASE \`$2\` /ALTER DATABASE /" "$work/dumped.$number.$part" >>"$work/new.$part"
    done
    dump_section programs "$name" >>"$work/old.programs"
    # A view whose table was dropped cannot be dumped, and must not prevent the restore.
    dump_section views "$name" --force >>"$work/old.views" 2>/dev/null || true
}

drop_statements() {
    echo "USE \`$1\`;"
    query "SELECT CONCAT('DROP EVENT ', $(quoted event_name), ';') FROM information_schema.events WHERE event_schema = '$1';
        SELECT CONCAT('DROP VIEW ', $(quoted table_name), ';') FROM information_schema.views WHERE table_schema = '$1';
        SELECT CONCAT('DROP TRIGGER ', $(quoted trigger_name), ';') FROM information_schema.triggers WHERE trigger_schema = '$1';
        SELECT CONCAT('DROP ', routine_type, ' ', $(quoted routine_name), ';') FROM information_schema.routines
        WHERE routine_schema = '$1' AND routine_type IN ('FUNCTION', 'PROCEDURE')"
}

drop_objects() {
    while read -r _ name; do drop_statements "$name" || return; done <"$work/databases" >"$work/drop"
    sql <"$work/drop"
}

# Arguments: the temporary databases that get the live tables, and those whose tables replace them; each is `old` or `new`.
exchange_tables() {
    while read -r number name; do
        table_moves "$name" "swarm_$1_$number" && table_moves "swarm_$2_$number" "$name" || return
    done <"$work/databases" >"$work/moves"
    sed -e '1s/^/RENAME TABLE /' -e '$s/,$/;/' "$work/moves" | sql
}

create_objects() {
    sql <"$work/$1.programs" || return
    # A view may use one of a later database.
    sql --force <"$work/$1.views" >/dev/null 2>&1 || true
    sql <"$work/$1.views"
}

switch() {
    was_read_only=$(query 'SELECT @@read_only')
    disconnect true
    # An open transaction blocks the switch, and clients reconnect. This script's sessions are local, and never idle.
    while [ ! -e "$work/switched" ] && sleep 0.5; do
        disconnect "user <> 'root' OR host <> 'localhost' OR command = 'Sleep' AND time > 20"
    done &
    trap 'touch "$work/switched"; wait; query "SET GLOBAL read_only = $was_read_only"' EXIT
    query 'SET GLOBAL read_only = ON'
    partial='views and stored programs may be missing: restore again'
    if drop_objects && exchange_tables old new; then
        if create_objects new; then return; fi
        { drop_objects && exchange_tables new old; } || fail "the tables are restored, but $partial"
    fi
    { drop_objects && create_objects old; } || fail "the tables are unchanged, but $partial"
    fail 'the database is unchanged'
}

# A binary value has twice its size in a dump. A session keeps the limit that it began with, so it puts the server's back at once.
sql_without_packet_limit() {
    limit=$(query 'SELECT @@GLOBAL.max_allowed_packet; SET GLOBAL max_allowed_packet = 1073741824') || return
    sql --init-command="SET GLOBAL max_allowed_packet = $limit, SESSION lock_wait_timeout = 60" && return
    query "SET GLOBAL max_allowed_packet = $limit" 2>/dev/null
    return 1
}

load() {
    begin
    connect
    remove_temporary
    check_references
    trap 'remove_temporary >/dev/null 2>&1 || true; rm -rf "$work"' EXIT
    touch "$work/dumped" "$work/databases" "$work/checks"
    incomplete='the dump is incomplete; the database is unchanged'
    { read -r _ && read -r _ boundary && read -r _ dumped_main && read -r _ dumped_user; } || fail "$incomplete"
    { split_dump "$boundary" && touch "$work/split"; } | sql_without_packet_limit >"$work/loaded" || fail 'the database is unchanged'
    { [ -e "$work/split" ] && grep -qx end "$work/loaded"; } || fail "$incomplete"
    [ -s "$work/dumped" ] || return 0
    while read -r number name collation; do
        prepare "$number" "$name" "$collation"
    done <"$work/dumped"
    uninterrupted switch
}

verify() {
    load
    LC_ALL=C awk 'FILENAME == ARGV[1] { use["USE swarm_new_" $1 ";"] = "USE `" $2 "`;"; next }
        { print ($0 in use) ? use[$0] : $0 }' "$work/databases" "$work/checks" | sql >"$work/found"
    echo "$(counted "$(wc -l <"$work/dumped")" database), $(counted "$(wc -l <"$work/found")" table)"
}
