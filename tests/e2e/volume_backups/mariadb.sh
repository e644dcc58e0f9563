# shellcheck shell=sh
# The clients of MariaDB in presets.rs. The user and root have the same password.
set -eu
MYSQL_PWD=$(cat /run/secrets/password)
export MYSQL_PWD
sql() { mysql -N --default-character-set=utf8mb4 -h 127.0.0.1 -u "$MARIADB_USER" "$@" "$MARIADB_DATABASE"; }
root() { mysql -N -u root -e "$1" "$MARIADB_DATABASE"; }
is_up() { sql -e 'DO 0'; }

# The server accepts 1 MB in a statement, and the upload is larger than that in a dump. The stack staging has no account `reports`.
fill() {
    sql <<'SQL'
CREATE TABLE items (id int AUTO_INCREMENT PRIMARY KEY, name text, data blob) CHARSET utf8mb4;
CREATE TABLE `order ``lines` (item int, FOREIGN KEY (item) REFERENCES items (id) ON DELETE CASCADE);
CREATE TRIGGER ordered AFTER INSERT ON items FOR EACH ROW INSERT INTO `order ``lines` VALUES (NEW.id);
CREATE FUNCTION twice (n int) RETURNS int DETERMINISTIC RETURN 2 * n;
CREATE VIEW total AS SELECT twice(count(*)) AS n FROM `order ``lines`;
CREATE EVENT yearly ON SCHEDULE EVERY 1 YEAR DO DO 0;
INSERT INTO items (name, data) VALUES ('ü🐘\n\0', 0x00ff), (repeat('x', 60000), NULL), ('third', '');
CREATE SEQUENCE numbers;
CREATE TABLE uploads (id int DEFAULT nextval(numbers), data longblob, size int AS (length(data)) STORED,
    kind int COMMENT ' REFERENCES `a`.`b`');
INSERT INTO uploads (data) VALUES (repeat(0xfe, 600000));
CREATE TABLE prices (price int) WITH SYSTEM VERSIONING;
INSERT INTO prices VALUES (1);
UPDATE prices SET price = 2;
CREATE VIEW `-it's
odd` AS SELECT 1 AS one;
SQL
    root "CREATE DATABASE \`other one\`; CREATE TABLE \`other one\`.notes (note text) ENGINE MyISAM;
        INSERT INTO \`other one\`.notes VALUES ('first');
        CREATE TABLE \`other one\`.kinds (id int PRIMARY KEY);
        ALTER TABLE uploads ADD FOREIGN KEY (kind) REFERENCES \`other one\`.kinds (id);
        CREATE USER reports; GRANT SELECT ON *.* TO reports;
        CREATE DEFINER = reports VIEW report1 AS SELECT id FROM items;
        CREATE DEFINER = reports VIEW report2 AS SELECT id FROM report1"
}

change() {
    sql -e "DELETE FROM items WHERE id < 3; INSERT INTO items () VALUES (); DROP EVENT yearly; DELETE HISTORY FROM prices;
        CREATE TABLE later (id int, FOREIGN KEY (id) REFERENCES items (id)); CREATE VIEW newer AS SELECT 1 AS one"
    root "INSERT INTO \`other one\`.notes VALUES ('next')"
}

# This leaves a broken view.
destroy() { root "SET foreign_key_checks = 0; DROP DATABASE \`other one\`; DROP TABLE \`order \`\`lines\`"; }

content() {
    sql <<'SQL'
SHOW FULL TABLES;
SELECT id, crc32(name), hex(data) FROM items;
SELECT n, @@read_only, @@max_allowed_packet FROM total;
SELECT id, crc32(data), size FROM uploads;
SELECT replace(column_default, database(), ''), column_comment FROM information_schema.columns
WHERE table_name = 'uploads' AND table_schema = database() ORDER BY ordinal_position;
SELECT price, row_start FROM prices FOR SYSTEM_TIME ALL ORDER BY 1;
SHOW CREATE TABLE `order ``lines`;
SELECT trigger_name FROM information_schema.triggers;
SELECT event_name FROM information_schema.events;
SQL
    root "SELECT * FROM \`other one\`.notes; SELECT unique_constraint_schema FROM information_schema.referential_constraints
        WHERE table_name = 'uploads' AND constraint_schema = database()"
}

# The last one fails only after the tables are in place.
damages() {
    printf '%s\n' 'head -c 30000 /tmp/dump' 'head -n -1 /tmp/dump' "sed 's/(3,/(2,/' /tmp/dump" "sed 's/count(0)/nothing/' /tmp/dump"
}

stalled() { sed '/ENABLE KEYS/a DO SLEEP(999);' /tmp/dump; }
is_stalled() { root 'SHOW PROCESSLIST' | grep 'SLEEP(999)'; }
hold() { while :; do sql -e 'BEGIN; SELECT id FROM items; DO SLEEP(998)' || true; done; }
is_held() { root 'SHOW PROCESSLIST' | grep 'SLEEP(998)'; }
leftovers() { root "SHOW DATABASES LIKE 'swarm%'"; }
