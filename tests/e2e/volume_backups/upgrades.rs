//! The commands of `docs/storage/database-upgrades.md` work as they are printed, with real servers of PostgreSQL 15 and 17.

use std::process::Stdio;

use crate::lab::{CommandOutput, Lab, disk, program, script, tool};

const PAGE: &str = include_str!("../../../docs/storage/database-upgrades.md");
const FILL: &str = "CREATE ROLE reader LOGIN PASSWORD 'x'; \
    CREATE TABLE items AS SELECT n AS id, md5(n::text) AS name FROM generate_series(1, 300000) n; \
    CREATE INDEX ON items (name); GRANT SELECT ON items TO reader";
const CONTENT: &str =
    "SET ROLE reader; SELECT count(*), md5(string_agg(name, '' ORDER BY id)) FROM items";

/// The page's code blocks of a language.
fn blocks(language: &str) -> Vec<&'static str> {
    PAGE.split("```").filter_map(|it| it.strip_prefix(language)?.strip_prefix('\n')).collect()
}

/// Imports an image with a script below `tests/e2e`.
fn import(file: &str, image: &str) {
    let made =
        CommandOutput::from(script(&format!("../tests/e2e/{file}")).arg(image).output().unwrap());
    assert!(made.ok, "{image}: {}", made.err);
}

fn write_stack_file(file: &str) {
    let file = file.replace("/mnt/backup", disk(1).join("backups").to_str().unwrap()).replace(
        "example/shop",
        "busybox:lab\n    command: [sleep, 1d]\n    stop_grace_period: 0s",
    );
    std::fs::write(disk(1).join("stack.yml"), file).unwrap();
}

/// A lab with the stack in the page's first file.
struct Shop(Lab);

impl Shop {
    fn start() -> Self {
        let shop = Self(Lab::cluster(1, 1));
        import("examples/images.sh", "postgres:15");
        import("examples/images.sh", "busybox:lab");
        std::fs::create_dir(disk(1).join("backups")).unwrap();
        write_stack_file(blocks("yaml")[0]);
        shop.run("swarm stack deploy -c stack.yml shop");
        shop.0.until("the database is up", || shop.try_sql("SELECT 1").ok);
        shop.sql(FILL);
        shop
    }

    /// Runs a command line with both of its outputs in `out`. The lab has no registry.
    fn try_run(&self, line: &str) -> CommandOutput {
        let line = line.replace("-c stack.yml", "--resolve-image never -c stack.yml");
        let line = format!("cd \"$1\" && \"$0\" {} 2>&1", line.strip_prefix("swarm ").unwrap());
        self.0.exec(1, &["sh", "-c", &line, program(), disk(1).to_str().unwrap()])
    }

    #[track_caller]
    fn run(&self, line: &str) -> String {
        let said = self.try_run(line);
        println!("# {line}\n{}", said.out);
        assert!(said.ok, "{line}: {}", said.out);
        said.out
    }

    /// Runs the commands of a block. The lines below a command must be in its output.
    fn paste(&self, block: &str) {
        for step in block.split("$ ").skip(1) {
            let (line, expected) = step.split_once('\n').unwrap();
            let output = self.run(line);
            assert!(expected.lines().all(|it| output.contains(it)), "{line}: {output}");
        }
    }

    /// The temporary server of a new database does not listen on TCP.
    fn try_sql(&self, sql: &str) -> CommandOutput {
        let container = self.0.containers(1, "shop_db").pop().unwrap_or_default().0;
        self.0.try_docker(
            1,
            &["exec", &container, "psql", "-qAt", "-h", "127.0.0.1", "-U", "postgres", "-c", sql],
        )
    }

    #[track_caller]
    fn sql(&self, sql: &str) -> String {
        let said = self.try_sql(sql);
        assert!(said.ok, "{sql}: {}", said.err);
        said.out
    }

    #[track_caller]
    fn assert_serves(&self, major: &str, content: &str) {
        assert_eq!((&self.sql("SHOW server_version")[..2], &*self.sql(CONTENT)), (major, content));
    }
}

#[test]
fn postgres_is_upgraded_from_15_to_17_as_the_manual_says() {
    let Some(shop) = tool("postgres-17").map(|_| Shop::start()) else { return };
    import("volume_backups/postgres-17.sh", "postgres:17");
    let (files, content) = (blocks("yaml"), shop.sql(CONTENT));
    let [dump, upgrade, go_back, remove] = blocks("console")[..] else {
        panic!("the page has changed")
    };

    write_stack_file(&files[0].replace("postgres:15", "postgres:17"));
    let plan = shop.run("swarm stack plan -c stack.yml shop");
    assert!(plan.contains("cannot open") && plan.contains("database-upgrades.md"), "{plan}");
    shop.run("swarm volume snapshot shop_db snapshot");
    let archive = shop.run("swarm volume backup shop_db --to \"$PWD\"");

    shop.paste(dump);
    write_stack_file(files[1]);
    shop.paste(upgrade);
    shop.assert_serves("17", &content);
    for source in ["snapshot", archive.lines().last().unwrap()] {
        let said = shop.try_run(&format!("swarm volume restore shop_db17 --from {source}"));
        assert!(!said.ok && said.out.contains("files of PostgreSQL 15"), "{}", said.out);
        shop.assert_serves("17", &content);
    }

    shop.paste(go_back);
    shop.assert_serves("15", &content);
    shop.run("swarm stack deploy -c stack.yml shop");
    shop.paste(remove);
    shop.assert_serves("17", &content);
    shop.0.until("the alarm ends", || !shop.try_run("swarm status").out.contains("data-unmounted"));
}

#[test]
fn a_restore_after_which_the_server_fails_says_why_and_how_to_go_back() {
    let shop = Shop::start();
    let (content, container) = (shop.sql(CONTENT), shop.0.containers(1, "shop_db").remove(0).0);
    let edit = |line: &str| {
        shop.0.docker(1, &["exec", &container, "sh", "-c", &format!("cd \"$PGDATA\" && {line}")]);
    };
    edit("echo 'no_such_setting = 1' >>postgresql.auto.conf");
    shop.run("swarm volume snapshot shop_db broken");
    edit(": >postgresql.auto.conf");
    let said = shop.try_run("swarm volume restore shop_db --from broken");
    println!("{}", said.out);
    assert!(
        !said.ok && said.out.contains("FATAL") && !said.out.contains("is restored"),
        "{}",
        said.out
    );
    shop.run(said.out.rsplit('`').nth(1).unwrap());
    shop.assert_serves("15", &content);
}

#[test]
fn a_restore_is_finished_after_a_crash_of_the_only_daemon() {
    let shop = Shop::start();
    let content = shop.sql(CONTENT);
    let archive = shop.run("swarm volume backup shop_db --to \"$PWD\"");
    shop.run("swarm volume backup shop_db");
    let is_loading = || shop.try_sql("SELECT datname FROM pg_database").out.contains("swarm_new_");
    let is_unpacking =
        || shop.0.exec(1, &["test", "-e", "/var/lib/docker/volumes/shop_db/swarm-unpacking"]).ok;
    let is_switching =
        || shop.0.exec(1, &["test", "-e", "/var/lib/docker/volumes/shop_db/swarm-restored"]).ok;
    let archive = archive.lines().last().unwrap();
    let moments: [(&str, &dyn Fn() -> bool); 3] =
        [("shop_db", &is_loading), (archive, &is_unpacking), (archive, &is_switching)];
    for (number, (source, has_come)) in moments.into_iter().enumerate() {
        shop.sql("DELETE FROM items WHERE id > 5");
        let mut restore =
            shop.0.command(1, &[program(), "volume", "restore", "shop_db", "--from", source]);
        let mut running = restore.stderr(Stdio::null()).spawn().unwrap();
        while !has_come() {
            assert!(running.try_wait().unwrap().is_none(), "restore {number} has ended too early");
        }
        shop.0.act(&["kill", "1", "daemon"]);
        assert!(!running.wait().unwrap().success());
        shop.0.act(&["start", "1", "daemon"]);
        shop.0.until(&format!("restore {number} is finished"), || {
            let log = shop.try_run("swarm audit --what volume --action restore --result done").out;
            log.matches("shop_db ").count() > number
        });
        shop.assert_serves("15", &content);
    }
}
