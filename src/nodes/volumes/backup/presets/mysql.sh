# shellcheck shell=sh disable=SC2154,SC2016 # common.sh sets $work. Backticks quote identifiers.
# MySQL and MariaDB. A dump is an SQL script with all databases except the server's own, so it has no accounts. Comments with a
# random boundary divide it into sections. The tables are loaded into temporary databases, and one RENAME TABLE puts them in place.
# Views and stored programs (routines, triggers, events) cannot be moved, so they are replaced while the server is read-only.
# So are column defaults from sequences. The variables and files of this script hold the names of databases as quoted identifiers.

system_databases="'mysql', 'sys', 'information_schema', 'performance_schema'"
temporary_databases='^swarm_(new|old)_[0-9]+$'
has_sequence="column_default REGEXP '^[^'']*(next|last|set)val[(]\`'"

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

run_dumper() {
    case $("$dumper" --version) in *MariaDB*) ;; *) set -- --set-gtid-purged=OFF "$@" ;; esac
    as_root "$dumper" --single-transaction --hex-blob --no-tablespaces --skip-comments "$@" </dev/null
}

# Prints the views of a database as quoted words for the shell. Arguments: the database, an SQL expression to put before each.
view_words() {
    query "USE $1; SET group_concat_max_len = 1e8 DIV 1;
        SELECT COALESCE(GROUP_CONCAT('''', REPLACE(CONCAT($2, table_name), '''', CONCAT('''', CHAR(92 USING ascii), '''''')), ''''
            SEPARATOR ' '), '') FROM information_schema.tables WHERE table_schema = DATABASE() AND table_type = 'VIEW'"
}

# MariaDB can dump the history of tables since 10.11, unless that is kept by transaction instead of time.
has_history() {
    "$dumper" --help | grep -q -e --dump-history && [ "$(query "USE $1; SELECT COUNT(*) FROM information_schema.columns
        WHERE table_schema = DATABASE() AND generation_expression = 'ROW START' AND data_type = 'bigint'")" = 0 ]
}

# Writes one section of a database's dump. Arguments: the section, the database, further options.
dump_section() {
    section=$1 database=$2
    shift 2
    schema=$(query "USE $database; SELECT DATABASE()")
    if [ "$section" = views ]; then
        views=$(view_words "$database" "''")
        [ -z "$views" ] || eval 'run_dumper --no-data --skip-triggers "$@" -- "$schema"' "$views"
        return
    fi
    views=$(view_words "$database" "'--ignore-table=', table_schema, '.'")
    eval 'set -- "$@"' "$views"
    case $section in
    tables)
        if has_history "$database"; then set -- --dump-history "$@"; fi
        # A table that is locked cannot use its sequence.
        run_dumper --skip-triggers --skip-add-locks "$@" -- "$schema"
        ;;
    programs) run_dumper --no-data --no-create-info --routines --events --triggers "$@" -- "$schema" ;;
    esac
}

# Prints a database's name for the comment before it. Version 0.8 refuses a slash there, so it gets one for what it cannot load.
comment_name() {
    query "USE $1; SELECT IF(DATABASE() REGEXP '[[:space:]''\`/&]' OR INSTR(DATABASE(), CHAR(92 USING ascii))
        OR EXISTS (SELECT 1 FROM information_schema.referential_constraints
            WHERE constraint_schema = DATABASE() AND unique_constraint_schema <> constraint_schema)
        OR EXISTS (SELECT 1 FROM information_schema.columns WHERE table_schema = DATABASE() AND $has_sequence),
        'update/this/node', DATABASE())"
}

collation_of() {
    query "USE $1; SELECT @@collation_database"
}

dump() {
    begin
    connect
    # Sequences come first, because the defaults in other databases may use them.
    query "SELECT $(quoted schema_name) FROM information_schema.schemata WHERE schema_name NOT IN ($system_databases)
        AND schema_name NOT REGEXP '$temporary_databases|^#mysql50#'
        ORDER BY schema_name NOT IN (SELECT table_schema FROM information_schema.tables WHERE table_type = 'SEQUENCE'),
            schema_name" >"$work/names"
    ! grep -qvxE '`([^`]|``)+`' "$work/names" ||
        fail 'the name of a database has a line break: give your own dump and load commands'
    boundary=$(random_word)
    printf -- '-- %s\n' 'swarm preset mysql 1' "$boundary" "$main" "$user"
    while read -r name; do
        collation=$(collation_of "$name")
        comment=$(comment_name "$name")
        printf '%s %s\n' "/* $boundary tables $comment $collation */" \
            "CREATE DATABASE IF NOT EXISTS $name COLLATE $collation; USE $name;"
        dump_section tables "$name"
        for part in programs views; do
            echo "-- $boundary $part"
            dump_section $part "$name"
        done
    done <"$work/names"
    echo "-- $boundary end"
}

# Passes on the tables of a dump, for temporary databases, and writes to files the other sections and a query for each table.
split_dump() {
    LC_ALL=C awk -v work="$work" -v boundary="$1" '
        function temporary(name) {
            if (!(name in numbers)) numbers[name] = ++count
            return "swarm_new_" numbers[name]
        }
        # Points foreign keys and defaults to the temporary databases. Quoted names and texts stay as they are.
        function redirect(rest,    done, word) {
            while (match(rest, /`([^`]|``)*`|\047([^\047\\]|\\.)*\047/)) {
                done = done substr(rest, 1, RSTART - 1); word = substr(rest, RSTART, RLENGTH)
                rest = substr(rest, RSTART + RLENGTH)
                done = done (done ~ /( REFERENCES |val[(])$/ && rest ~ /^[.]`/ && word != "`mysql`" ? temporary(word) : word)
            }
            return done rest
        }
        substr($0, 4, length(boundary)) != boundary {
            if (file != "") { print > file; next }
            if (table != "" || /^CREATE TABLE `/) {
                table = table $0 "\n"
                if (gsub(/`/, "`", table) % 2 == 0) {
                    print "SELECT COUNT(*) FROM " substr(table, 14, length(table) - 16) " WHERE 0;" > checks
                    table = ""
                }
            }
            if (substr($0, 1, 2) == "  ") print redirect($0); else print
            next
        }
        file != "" { close(file); file = "" }
        $3 == "tables" {
            match($0, /`([^`]|``)+` COLLATE /); name = substr($0, RSTART, RLENGTH - 9)
            print "CREATE DATABASE " temporary(name) " COLLATE " $5 ";\nUSE " temporary(name) ";"
            number = numbers[name]
            print number, $5, name > (work "/dumped")
            close(checks); checks = work "/checks." number; print "" > checks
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
    query "SELECT CONCAT('SET foreign_key_checks = 0; DROP DATABASE ', schema_name, ';') FROM information_schema.schemata
        WHERE schema_name REGEXP '$temporary_databases'" | sql
}

# Prints the clauses of RENAME TABLE that move all tables from one database to another.
table_moves() {
    query "USE $2; SET @target = $(quoted 'DATABASE()'); USE $1;
        SELECT CONCAT($(quoted table_schema), '.', $(quoted table_name), ' TO ', @target, '.', $(quoted table_name), ',')
        FROM information_schema.tables WHERE table_schema = DATABASE() AND table_type <> 'VIEW'"
}

# Prints an ALTER TABLE for each column whose default uses a sequence. Arguments: the database, an SQL expression for the change.
alter_defaults() {
    query "USE $1; SELECT CONCAT('ALTER TABLE ', $(quoted table_name), ' ALTER COLUMN ', $(quoted column_name), ' ', $2, ';')
        FROM information_schema.columns WHERE table_schema = DATABASE() AND $has_sequence"
}

# Replaces the names of temporary databases with the final ones.
with_final_names() {
    LC_ALL=C awk 'FILENAME == ARGV[1] { number = $1; sub(/^[0-9]+ /, ""); names["`swarm_new_" number "`"] = $0; next }
        { for (done = ""; match($0, /`swarm_new_[0-9]+`/); $0 = substr($0, RSTART + RLENGTH))
            done = done substr($0, 1, RSTART - 1) names[substr($0, RSTART, RLENGTH)]
        print done $0 }' "$work/databases" -
}

# Writes what the switch to one database needs, and what undoes it. The dump's MYSQL_DATABASE and MYSQL_USER become the target's.
prepare() {
    number=$1 collation=$2 name=$3
    if [ "$name" = "\`$dumped_main\`" ] && [ -n "$main" ] && ! grep -qF " \`$main\`" "$work/dumped"; then name=\`$main\`; fi
    query "CREATE DATABASE IF NOT EXISTS $name COLLATE $collation; CREATE DATABASE swarm_old_$number"
    printf '%s\n' "$number $name" >>"$work/databases"
    printf '%s\n' "USE $name; ALTER DATABASE COLLATE $collation;" | tee -a "$work/new.views" >>"$work/new.programs"
    printf '%s\n' "USE $name; ALTER DATABASE COLLATE $(collation_of "$name");" | tee -a "$work/old.views" >>"$work/old.programs"
    for part in programs views; do
        LC_ALL=C sed -e "s/DEFINER=\`$dumped_user\`@/DEFINER=\`${user:-$dumped_user}\`@/" \
            -e 's/^ALTER DATABASE `.*`\( CHARACTER SET [a-z0-9]* COLLATE [a-z0-9_]* ;*\)$/ALTER DATABASE\1/' \
            "$work/dumped.$number.$part" >>"$work/new.$part"
    done
    alter_defaults "$name" "'SET DEFAULT (', column_default, ')'" >>"$work/old.programs"
    dump_section programs "$name" >>"$work/old.programs"
    # A view whose table was dropped cannot be dumped, and must not prevent the restore.
    dump_section views "$name" --force >>"$work/old.views" 2>/dev/null || true
}

# A default names the database of its sequence, and a table cannot be opened once that sequence has moved.
detach_defaults() {
    while read -r number _; do
        echo "USE \`swarm_new_$number\`;" | tee -a "$work/detach"
        alter_defaults "swarm_new_$number" "'DROP DEFAULT'" >>"$work/detach"
        alter_defaults "swarm_new_$number" "'SET DEFAULT (', column_default, ')'"
    done <"$work/databases" >"$work/defaults"
    sql <"$work/detach"
    with_final_names <"$work/defaults" >>"$work/new.programs"
}

# A foreign key from a database that stays would follow its table to a temporary database.
check_references() {
    restored=$(while read -r _ name; do
        query "USE $name; SELECT CONCAT(', ''', HEX(DATABASE()), '''')" || exit
    done <"$work/databases")
    table=$(query "SELECT CONCAT(constraint_schema, '.', table_name) FROM information_schema.referential_constraints
        WHERE HEX(constraint_schema) NOT IN (''$restored) AND HEX(unique_constraint_schema) IN (''$restored) LIMIT 1")
    [ -z "$table" ] || fail "table $table is not in the dump, but has a foreign key to a database that is: drop that key;" \
        'the database is unchanged'
}

drop_statements() {
    printf '%s\n' "USE $1;"
    alter_defaults "$1" "'DROP DEFAULT'" || return
    query "USE $1;
        SELECT CONCAT('DROP EVENT ', $(quoted event_name), ';') FROM information_schema.events WHERE event_schema = DATABASE();
        SELECT CONCAT('DROP VIEW ', $(quoted table_name), ';') FROM information_schema.views WHERE table_schema = DATABASE();
        SELECT CONCAT('DROP TRIGGER ', $(quoted trigger_name), ';') FROM information_schema.triggers
        WHERE trigger_schema = DATABASE();
        SELECT CONCAT('DROP ', routine_type, ' ', $(quoted routine_name), ';') FROM information_schema.routines
        WHERE routine_schema = DATABASE() AND routine_type IN ('FUNCTION', 'PROCEDURE')"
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
    if sql <"$work/$1.views" 2>/dev/null; then return; fi
    # A view may use one of a later database.
    sql --force <"$work/$1.views" >/dev/null 2>&1 || true
    sql <"$work/$1.views"
}

# A dump has no accounts, and a view cannot be created on another whose definer is missing. Prints what removes them again.
create_missing_definers() {
    cat "$work/new.programs" "$work/new.views" | LC_ALL=C sed -n 's/^[^`]*DEFINER=\(`[^`]*`@`[^`]*`\).*/\1/p' | sort -u |
        while read -r account; do
            query "CREATE USER $account ACCOUNT LOCK" 2>/dev/null || continue
            printf '%s\n' "DROP USER $account;"
            query "GRANT SELECT, EXECUTE ON *.* TO $account"
        done
}

switch() {
    was_read_only=$(query 'SELECT @@read_only')
    disconnect true
    # An open transaction blocks the switch, and clients reconnect. This script's sessions are local, and never idle.
    while [ ! -e "$work/switched" ] && sleep 0.5; do
        disconnect "user <> 'root' OR host <> 'localhost' OR command = 'Sleep' AND time > 20"
    done &
    trap 'touch "$work/switched"; wait; query "SET GLOBAL read_only = $was_read_only"; sql <"$work/definers"' EXIT
    create_missing_definers >"$work/definers"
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
    trap 'remove_temporary >/dev/null 2>&1 || true; rm -rf "$work"' EXIT
    touch "$work/dumped" "$work/databases"
    incomplete='the dump is incomplete; the database is unchanged'
    { read -r _ && read -r _ boundary && read -r _ dumped_main && read -r _ dumped_user; } || fail "$incomplete"
    { split_dump "$boundary" && touch "$work/split"; } | sql_without_packet_limit >"$work/loaded" ||
        fail 'the database is unchanged'
    { [ -e "$work/split" ] && grep -qx end "$work/loaded"; } || fail "$incomplete"
    [ -s "$work/dumped" ] || return 0
    while read -r number collation name; do
        prepare "$number" "$collation" "$name"
    done <"$work/dumped"
    check_references
    detach_defaults
    uninterrupted switch
}

verify() {
    load
    while read -r number name; do
        printf '%s\n' "USE $name;"
        cat "$work/checks.$number"
    done <"$work/databases" | sql >"$work/found"
    echo "$(counted "$(wc -l <"$work/dumped")" database), $(counted "$(wc -l <"$work/found")" table)"
}
