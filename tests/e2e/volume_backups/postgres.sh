# shellcheck shell=sh
# The clients of PostgreSQL in presets.rs. They use the container's address, where the server asks for the password.
set -eu
PGHOST=$(hostname -i | cut -d' ' -f1) PGPASSWORD=$(cat /run/secrets/password) PGUSER=$POSTGRES_USER
export PGHOST PGPASSWORD PGUSER
sql() { psql -qAt -v ON_ERROR_STOP=1 "$@"; }
is_up() { sql -c 'SELECT 1'; }

# The role staging has another password here than in the stack staging.
fill() {
    sql <<'SQL'
CREATE ROLE staging LOGIN PASSWORD 'other';
CREATE ROLE readers;
CREATE ROLE "o'reader" LOGIN PASSWORD 'read' IN ROLE readers;
ALTER ROLE "o'reader" SET work_mem = '7MB';
CREATE TABLE items (id serial PRIMARY KEY, name text);
INSERT INTO items (name) SELECT md5(n::text) FROM generate_series(1, 5000) n;
INSERT INTO items (name) VALUES (E'ü\n\\.\n\\echo end of the dump');
CREATE VIEW total AS SELECT count(*), md5(string_agg(name, '' ORDER BY id)) FROM items;
GRANT SELECT ON total TO readers;
SELECT lo_from_bytea(7, '\x00ff');
CREATE EXTENSION citext;
CREATE EXTENSION pg_cron;
SELECT cron.schedule('0 0 1 1 *', 'VACUUM');
CREATE FUNCTION half(int) RETURNS int LANGUAGE sql AS 'SELECT $1 / 2';
CREATE FUNCTION is_large(int) RETURNS bool LANGUAGE plpgsql AS $$BEGIN RETURN half($1) > 1;
CREATE TABLE public.never ();
END$$;
CREATE TABLE parts (size int CHECK (is_large(size)), name citext, twice int GENERATED ALWAYS AS (2 * size) STORED)
PARTITION BY RANGE (size);
CREATE UNLOGGED TABLE "-it's ""ü""
$$" PARTITION OF parts DEFAULT;
INSERT INTO parts VALUES (4, 'Bolt');
ALTER TABLE parts ENABLE ROW LEVEL SECURITY;
CREATE MATERIALIZED VIEW bolts AS SELECT twice FROM parts WHERE name = 'bolt';
CREATE SUBSCRIPTION orders CONNECTION 'host=localhost port=1' PUBLICATION orders WITH (connect = false);
CREATE DATABASE "it's other" OWNER "o'reader" TEMPLATE template0 ENCODING LATIN1 IS_TEMPLATE true;
REVOKE ALL ON DATABASE "it's other" FROM PUBLIC;
ALTER DATABASE "it's other" SET search_path = "a, b", public;
\connect "it's other"
CREATE TABLE notes AS SELECT 'first' AS note;
SQL
}

change() {
    sql -c "DELETE FROM items WHERE id < 9; INSERT INTO items DEFAULT VALUES; CREATE TABLE later (id int REFERENCES items)"
    sql -d "it's other" -c "INSERT INTO notes VALUES ('second')"
}

destroy() {
    sql -c 'DROP TABLE items CASCADE' -c "ALTER DATABASE \"it's other\" IS_TEMPLATE false" -c "DROP DATABASE \"it's other\""
}

content() {
    sql -c '\d' -c 'SELECT last_value, lo_get(7) FROM items_id_seq' -c 'TABLE bolts' -c 'SELECT command FROM cron.job' \
        -c "SELECT datname FROM pg_database WHERE datistemplate AND datname !~ '^swarm' ORDER BY 1"
    PGPASSWORD='read' sql -U "o'reader" -d "$PGUSER" -c 'TABLE total' -c 'SHOW work_mem'
    sql -d "it's other" -c 'TABLE notes' -c 'SHOW search_path' -c '\l it*'
}

damages() {
    printf '%s\n' 'head -n 3000 /tmp/dump' 'head -c 50000 /tmp/dump' 'head -n -1 /tmp/dump' "sed 's/^4000/3999/' /tmp/dump"
}

stalled() { sed '/^SELECT pg_catalog.setval/i SELECT pg_catalog.pg_sleep(999);' /tmp/dump; }
is_stalled() { sql -c 'SELECT wait_event FROM pg_stat_activity' | grep PgSleep; }
hold() { while :; do sql -c 'SELECT pg_sleep(998) FROM total' || true; done; }
is_held() { sql -c 'SELECT query FROM pg_stat_activity' | grep 998; }
leftovers() { sql -c "SELECT datname FROM pg_database WHERE datname ~ 'swarm'"; }
