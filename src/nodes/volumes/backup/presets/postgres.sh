# shellcheck shell=sh disable=SC2154 # common.sh sets $work.
# PostgreSQL. A dump is a psql script with all roles and databases. With the psql variable swarm_prefix, it creates the databases
# under temporary names, and one transaction then renames them. Roles that exist stay as they are, and so do their passwords.

temporary_databases='^swarm_(new|old)_[0-9]+$'

sql() {
    errors_only psql --no-psqlrc --no-password --quiet --no-align --tuples-only --set=ON_ERROR_STOP=1 "$@"
}

# Runs a command with the database of an OID as its default. The dot protects newlines at the end of the name.
in_database() (
    name=$(sql --command="SELECT datname || '.' FROM pg_database WHERE oid = $1" </dev/null) || exit
    [ -n "$name" ] || fail 'a database was dropped meanwhile: try again'
    shift
    PGDATABASE=${name%.} "$@"
)

# The image's entrypoint initializes a database with a temporary server, which does not listen on TCP.
has_started() {
    pg_isready --quiet 2>/dev/null || return
    addresses=$(sql --command='SHOW listen_addresses' 2>&1) || case $addresses in *password* | *role*) ;; *) return 1 ;; esac
    [ -n "$addresses" ] || grep -qx postgres /proc/1/comm
}

connect() {
    program pg_dump >/dev/null
    PGUSER=$(variable POSTGRES_USER)
    PGPASSWORD=$(variable POSTGRES_PASSWORD PGPASSWORD)
    main=$(variable POSTGRES_DB)
    : "${PGUSER:=postgres}" "${main:=$PGUSER}"
    PGOPTIONS='-c statement_timeout=0 -c lock_timeout=0 -c client_min_messages=error -c default_transaction_read_only=off'
    PGOPTIONS="$PGOPTIONS -c role=none"
    # The sessions use template1, because their own database cannot be renamed.
    export PGUSER PGPASSWORD PGOPTIONS PGDATABASE=template1
    unset PGHOST PGHOSTADDR PGSERVICE
    retry has_started || sql --command='' </dev/null
}

ready() {
    connect
    sql --command='' </dev/null
    has_started || fail 'the server is still being initialized after two minutes'
}

# Writes the settings of a database, or for the OID 0 those of the roles that the load creates.
dump_settings() {
    sql --set=oid="$1" <<'SQL'
SELECT CASE
    WHEN setrole = 0 AND setdatabase <> 0 THEN format('ALTER DATABASE :"swarm_target" %s;', setting)
    WHEN setdatabase <> 0 THEN format('ALTER ROLE %s IN DATABASE :"swarm_target" %s;', setrole::regrole, setting)
    ELSE format('SELECT %L FROM new_roles WHERE name = %L \gexec',
        format('ALTER ROLE %s %s', setrole::regrole, setting), pg_get_userbyid(setrole)) END
FROM pg_db_role_setting, unnest(setconfig) entry, split_part(entry, '=', 1) key, substr(entry, length(key) + 2) value,
    -- These settings are lists, whose items are quoted separately.
    format('SET %I TO %s', key, coalesce((
        SELECT string_agg(quote_literal(coalesce(replace(item[1], '""', '"'), item[2])), ', ')
        FROM regexp_matches(value, '"((?:[^"]|"")*)"|([^",\s]+)', 'g') item
        WHERE key ~ '^(search_path|temp_tablespaces|.*_preload_libraries)$'), quote_literal(value))) setting
WHERE setdatabase = :oid;
SQL
}

# The comment marks a role for removal if the load fails.
dump_roles() {
    echo 'BEGIN; CREATE TEMPORARY TABLE new_roles (name text, options text);'
    sql <<'SQL'
SELECT format('INSERT INTO new_roles VALUES (%L, %L);', rolname, concat_ws(' ',
    CASE WHEN rolsuper THEN 'SUPERUSER' END, CASE WHEN NOT rolinherit THEN 'NOINHERIT' END,
    CASE WHEN rolcreaterole THEN 'CREATEROLE' END, CASE WHEN rolcreatedb THEN 'CREATEDB' END,
    CASE WHEN rolcanlogin THEN 'LOGIN' END, CASE WHEN rolreplication THEN 'REPLICATION' END,
    CASE WHEN rolbypassrls THEN 'BYPASSRLS' END, 'CONNECTION LIMIT ' || rolconnlimit,
    'PASSWORD ' || quote_literal(rolpassword), 'VALID UNTIL ' || quote_literal(rolvaliduntil)))
FROM pg_authid WHERE rolname !~ '^pg_' AND shobj_description(oid, 'pg_authid') IS DISTINCT FROM 'swarm_new_';
SQL
    cat <<'SQL'
DELETE FROM new_roles WHERE name IN (SELECT rolname FROM pg_roles);
SELECT format('CREATE ROLE %I %s', name, options), format('COMMENT ON ROLE %I IS %L', name, :'swarm_prefix') FROM new_roles \gexec
SQL
    sql <<'SQL'
SELECT format('SELECT %L FROM new_roles WHERE name IN (%L, %L) LIMIT 1 \gexec',
    format('GRANT %s TO %s', roleid::regrole, member::regrole) || coalesce(' WITH ' || nullif(concat_ws(', ',
        CASE WHEN admin_option THEN 'ADMIN OPTION' END, 'INHERIT ' || (columns->>'inherit_option'),
        'SET ' || (columns->>'set_option')), ''), ''),
    pg_get_userbyid(roleid), pg_get_userbyid(member))
FROM (SELECT roleid, member, bool_or(admin_option) admin_option, jsonb_build_object(
        'inherit_option', bool_or((to_jsonb(m)->>'inherit_option')::bool),
        'set_option', bool_or((to_jsonb(m)->>'set_option')::bool)) columns
    FROM pg_auth_members m GROUP BY 1, 2) memberships
WHERE concat(shobj_description(roleid, 'pg_authid'), shobj_description(member, 'pg_authid')) !~ 'swarm_new_';
SQL
    dump_settings 0
    echo 'COMMIT;'
}

# A tablespace needs a directory from its administrator. Only the server of a test has none, and keeps it in its data directory.
dump_tablespaces() {
    sql <<'SQL'
SELECT format($$\if :{?swarm_test}
SET allow_in_place_tablespaces = on;
SELECT %L WHERE NOT EXISTS (SELECT FROM pg_tablespace WHERE spcname = %L) \gexec
\endif$$, format('CREATE TABLESPACE %I LOCATION %L', spcname, ''), spcname)
FROM pg_tablespace WHERE spcname !~ '^pg_';
SQL
}

# The columns for locales depend on the server's version, so they are read from JSON.
dump_database() {
    sql --set=oid="$1" --set=main="$main" <<'SQL'
SELECT format($$SELECT CASE :'swarm_prefix' WHEN '' THEN %L ELSE :'swarm_prefix' || %s END AS swarm_target \gset
\echo database :swarm_target %s %s
SELECT :'swarm_target' <> 'postgres' AS swarm_is_new \gset
SELECT coalesce(min(spcname::text), 'pg_default') AS swarm_tablespace FROM pg_tablespace WHERE spcname = %L \gset
\if :swarm_is_new
CREATE DATABASE :"swarm_target" TEMPLATE template0 OWNER %s ENCODING %L LC_COLLATE %L LC_CTYPE %L CONNECTION LIMIT %s
    IS_TEMPLATE %L TABLESPACE :"swarm_tablespace" %s;
\endif
\connect :swarm_target$$,
    datname, d.oid, encode(convert_to(datname, 'UTF8'), 'hex'), datname = :'main',
    (SELECT spcname FROM pg_tablespace WHERE oid = dattablespace),
    datdba::regrole, pg_encoding_to_char(encoding), datcollate, datctype, datconnlimit, datistemplate::text,
    CASE columns->>'datlocprovider'
        WHEN 'c' THEN 'LOCALE_PROVIDER libc'
        WHEN 'b' THEN format('LOCALE_PROVIDER builtin BUILTIN_LOCALE %L', columns->>'datlocale')
        WHEN 'i' THEN format('LOCALE_PROVIDER icu ICU_LOCALE %L %s', coalesce(columns->>'datlocale', columns->>'daticulocale'),
            'ICU_RULES ' || quote_literal(columns->>'daticurules')) END)
FROM pg_database d, to_jsonb(d) columns WHERE d.oid = :oid;
SQL
    # The rows of TimescaleDB's catalog fit only their own version, which may be older than the image's default.
    in_database "$1" sql <<'SQL'
SELECT format('SELECT %L FROM pg_available_extension_versions WHERE name = %L AND version = %L \gexec',
    format('CREATE EXTENSION %I SCHEMA public VERSION %L', extname, extversion), extname, extversion)
FROM pg_extension WHERE extname = 'timescaledb' AND extnamespace = to_regnamespace('public');
SQL
    in_database "$1" errors_only pg_dump --no-password
    printf '%s\n' '\connect template1'
    sql --set=oid="$1" <<'SQL'
SELECT format('COMMENT ON DATABASE :"swarm_target" IS %L;', shobj_description(:oid, 'pg_database'));
SELECT format('REVOKE ALL ON DATABASE :"swarm_target" FROM PUBLIC, %s;', datdba::regrole)
FROM pg_database WHERE oid = :oid AND datacl IS NOT NULL;
SELECT format('GRANT %s ON DATABASE :"swarm_target" TO %s%s;', privilege_type,
    CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END, CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END)
FROM pg_database d, aclexplode(datacl) WHERE d.oid = :oid;
SQL
    dump_settings "$1"
}

write_dump() {
    databases=$(sql --command="SELECT oid FROM pg_database WHERE datallowconn AND datconnlimit <> -2
        AND datname <> 'template1' AND datname !~ '$temporary_databases' ORDER BY datname")
    printf '%s\n' '-- swarm preset postgres 1' '\if :{?swarm_prefix}' '\else' "\\set swarm_prefix ''" '\endif'
    dump_roles
    dump_tablespaces
    for database in $databases; do
        dump_database "$database"
    done
    printf '%s\n' '\echo end of the dump'
}

drop_temporary() {
    # A subscription keeps its database from being dropped. Its slot stays on the publisher, for the restored subscription.
    for database in $(sql --command="SELECT DISTINCT subdbid FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
        WHERE datname ~ '$temporary_databases'" </dev/null); do
        in_database "$database" sql <<'SQL'
SET session_replication_role = replica;
SELECT format('ALTER SUBSCRIPTION %1$I DISABLE; ALTER SUBSCRIPTION %1$I SET (slot_name = NONE); DROP SUBSCRIPTION %1$I', subname)
FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE datname = current_database() \gexec
SQL
    done
    sql --set=ON_ERROR_STOP=0 --set=temporary="$temporary_databases" >/dev/null <<'SQL'
SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname ~ :'temporary';
SELECT CASE WHEN datistemplate THEN format('ALTER DATABASE %I IS_TEMPLATE false', datname) END, format('DROP DATABASE %I', datname)
FROM pg_database WHERE datname ~ :'temporary' \gexec
SELECT format('DROP ROLE %I', rolname) FROM pg_roles WHERE shobj_description(oid, 'pg_authid') = 'swarm_new_' \gexec
SQL
}

# With this name, the sessions go on when the load is cancelled.
remove_temporary() (
    PGAPPNAME=swarm-cleanup drop_temporary
)

# The dump's POSTGRES_DB gets the name of this container's, unless the dump has a database of that name. Prints the OIDs.
rename_databases() {
    sql --set=main="$main" --set=loaded="$(cat "$work/loaded")" <<'SQL'
BEGIN;
CREATE TEMPORARY TABLE loaded AS
SELECT word[1] AS temporary, convert_from(decode(word[2], 'hex'), 'UTF8') AS name, word[3]::bool AS is_main, number
FROM regexp_matches(:'loaded', '^database (\w+) (\w+) (\w+)$', 'gn') WITH ORDINALITY line (word, number);
UPDATE loaded SET name = :'main' WHERE is_main AND :'main' NOT IN (SELECT name FROM loaded);
SELECT format('ALTER DATABASE %I RENAME TO swarm_old_%s', name, d.oid) FROM loaded JOIN pg_database d ON datname = name \gexec
SELECT format('ALTER DATABASE %I RENAME TO %I', temporary, name) FROM loaded \gexec
SELECT format('COMMENT ON ROLE %I IS NULL', rolname) FROM pg_roles WHERE shobj_description(oid, 'pg_authid') = 'swarm_new_' \gexec
COMMIT;
SELECT d.oid FROM loaded JOIN pg_database d ON datname = name ORDER BY number;
SQL
}

# A rename locks its database against new sessions, and waits five seconds for the others to end.
disconnect_clients() {
    sql >/dev/null 2>&1 <<'SQL'
SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datid IN (
    SELECT objid FROM pg_locks JOIN pg_stat_activity USING (pid)
    WHERE application_name = current_setting('application_name')
        AND classid = 'pg_database'::regclass AND mode = 'AccessExclusiveLock');
SQL
}

# Changes three statements of pg_dump, but no rows:
# - Its empty search path breaks constraints and indexes whose functions name other objects without their schema.
# - pg_cron refuses a database with a temporary name, so for one transaction, its setting seems to have that name.
# - TimescaleDB must be told of a restore.
adapt_dump() {
    LC_ALL=C sed "/ FROM stdin;\$/,/^\\\\\\.\$/b
        s/^\\(SELECT pg_catalog.set_config('search_path', '\\)\\(', false);\\)\$/\\1public\\2/
        s/^CREATE EXTENSION IF NOT EXISTS pg_cron WITH SCHEMA .*;\$/BEGIN; \
            ALTER FUNCTION pg_catalog.current_setting(text) RENAME TO swarm_setting; \
            CREATE FUNCTION pg_catalog.current_setting(text) RETURNS text LANGUAGE sql AS 'SELECT \
                CASE \$1 WHEN ''cron.database_name'' THEN current_database()::text ELSE swarm_setting(\$1) END'; & \
            DROP FUNCTION pg_catalog.current_setting(text); \
            ALTER FUNCTION pg_catalog.swarm_setting(text) RENAME TO current_setting; COMMIT;/
        s/^CREATE EXTENSION IF NOT EXISTS timescaledb WITH SCHEMA \\(.*\\);\$/& SELECT \\1.timescaledb_pre_restore();/" 2>/dev/null
}

# Also starts TimescaleDB's background jobs, which the rename of their database ends.
resume_timescaledb() {
    sql "$@" >/dev/null <<'SQL'
SELECT format('SELECT %s.timescaledb_post_restore()', extnamespace::regnamespace)
FROM pg_extension WHERE extname = 'timescaledb' \gexec
SQL
}

# Arguments: a command that passes the dump on, and an option of psql.
read_dump() {
    begin
    remove_temporary
    trap 'remove_temporary 2>/dev/null || true; rm -rf "$work"' EXIT
    trap 'exit 1' PIPE
    "${1:-cat}" | adapt_dump | sql --set=swarm_prefix=swarm_new_ --output=/dev/null ${2:+"$2"} >"$work/loaded" ||
        fail 'the database is unchanged'
    grep -qx 'end of the dump' "$work/loaded" || fail 'the dump is incomplete; the database is unchanged'
    grep '^database ' "$work/loaded" | while read -r _ database _; do
        resume_timescaledb --dbname="$database"
        sql --dbname="$database" --command=ANALYZE </dev/null
    done
    kill -0 "$caller"
    rename_databases >"$work/databases" &
    while kill -0 $! 2>/dev/null; do
        disconnect_clients || true
        sleep 0.1
    done
    wait $!
    while read -r database; do in_database "$database" resume_timescaledb; done <"$work/databases"
}

# Passes on a dump, and writes a query for each table of its Nth database to checks.N. Rows and texts may look like statements.
note_tables() {
    { tee /proc/self/fd/4 2>/dev/null | LC_ALL=C sed -n '/^SELECT pg_catalog.lowrite(/d; p; / FROM stdin;$/ { :row
            n; /^\\\.$/!b row
        }' | LC_ALL=C awk -v work="$work" -v apostrophe="'" '
        quote == "" && /^\\echo database / { close(file); file = work "/checks." ++number; print "" > file }
        quote == "" && /^SET client_encoding / { print > file }
        quote == "" && /^(--|\\)/ { next }
        {
            statement = (quote == "" ? "" : statement "\n") $0
            for (rest = $0; ; rest = substr(rest, after)) {
                if (quote != "") {
                    if (!index(rest, quote)) next
                    after = index(rest, quote) + length(quote); quote = ""
                } else if (match(rest, "[\"" apostrophe "]|[$][_A-Za-z]*[$]")) {
                    after = RSTART + RLENGTH; quote = substr(rest, RSTART, RLENGTH)
                } else break
            }
        }
        sub(/^CREATE (UNLOGGED |FOREIGN )?TABLE /, "", statement) && match(statement, /^("[^"]*"|[^" ])+/) {
            table = substr(statement, 1, RLENGTH); gsub(apostrophe, "&&", table)
            print "SELECT " apostrophe table apostrophe "::regclass::oid;" > file
        }'; } 4>&1 >/dev/null
}

check_dump() {
    read_dump note_tables --set=swarm_test=on
    number=0
    while [ -e "$work/checks.$((number + 1))" ]; do
        number=$((number + 1))
        database=$(sed -n "${number}p" "$work/databases")
        [ -n "$database" ] || fail "database $number of the dump is missing after the load"
        in_database "$database" sql <"$work/checks.$number"
    done >"$work/found"
    echo "$(counted $number database), $(counted "$(wc -l <"$work/found")" table)"
}

# The server is the container's first process. It inherits orphans, and restarts as after a crash if one is killed or exits with a
# status above 1. So the work runs outside of the group that the agent kills, and is cancelled by ending its sessions.
supervise() {
    caller=$1
    export PGAPPNAME="swarm-preset-$caller"
    trap '[ $? = 0 ] || exit 1' EXIT
    trap 'exit 1' PIPE
    connect
    exec 3<&0
    ("$2") <&3 &
    while kill -0 $! 2>/dev/null; do
        kill -0 "$caller" 2>/dev/null || sql --command="SELECT pg_terminate_backend(pid) FROM pg_stat_activity
            WHERE application_name = '$PGAPPNAME' AND pid <> pg_backend_pid()" >/dev/null 2>&1 || true
        sleep 0.2
    done
    wait $!
}

dump() {
    in_own_group "supervise $$ write_dump" || exit
}

load() {
    in_own_group "supervise $$ read_dump" || exit
}

verify() {
    in_own_group "supervise $$ check_dump" || exit
}
