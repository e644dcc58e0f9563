//! Nodes test dumps by restoring them into throwaway servers: PostgreSQL with its preset, and a file with commands of its own.

use std::path::PathBuf;
use std::process::Stdio;

use serde_json::{Value, json};

use crate::lab::{CommandOutput, Lab, disk, program, script};

/// A lab with the stack `shop`, whose service `db` has the volume `shop_data`.
struct Shop {
    lab: Lab,
    directory: PathBuf,
}

impl Shop {
    fn new() -> Self {
        let (lab, directory) = (Lab::cluster(1, 1), disk(1).join("backups"));
        std::fs::create_dir(&directory).unwrap();
        Self { lab, directory }
    }

    fn try_deploy(&self, db: &Value, mut labels: Value) -> CommandOutput {
        labels["swarm.backup.to"] = json!(self.directory);
        let content =
            json!({"services": {"db": db}, "volumes": {"data": {"labels": labels}, "other": {}}});
        let file = disk(1).join("stack.yml");
        std::fs::write(&file, content.to_string()).unwrap();
        self.try_swarm(&format!(
            "stack deploy --detach=false --resolve-image never -c {} shop",
            file.display()
        ))
    }

    #[track_caller]
    fn deploy(&self, db: &Value, labels: Value) {
        let said = self.try_deploy(db, labels);
        assert!(said.ok, "{}", said.err);
    }

    fn try_swarm(&self, line: &str) -> CommandOutput {
        self.lab.try_swarm(1, &line.split(' ').collect::<Vec<_>>())
    }

    /// Runs a command, and checks its success and a text in its output.
    #[track_caller]
    fn expect(&self, line: &str, wanted: Result<&str, &str>) -> String {
        let said = self.try_swarm(line);
        let (Ok(text) | Err(text)) = wanted;
        let output = format!("{}\n{}", said.out, said.err);
        assert!(said.ok == wanted.is_ok() && output.contains(text), "{line}: {output}");
        said.out
    }

    fn exec(&self, command: &[&str]) -> CommandOutput {
        let (id, _) =
            self.lab.until_some("the container runs", || self.lab.containers(1, "shop_db").pop());
        self.lab.try_docker(1, &[&["exec", &id], command].concat())
    }

    fn sql(&self, text: &str) -> CommandOutput {
        self.exec(&["psql", "-h", "127.0.0.1", "-U", "postgres", "-Atc", text])
    }

    /// The first word of what is known about each backup, the newest first.
    fn listed(&self) -> Vec<String> {
        let lines = self.try_swarm("volume backups shop_data --format {{.Verified}}").out;
        lines.lines().map(|it| it.split(' ').next().unwrap().to_owned()).collect()
    }

    fn has_alarm(&self) -> bool {
        self.try_swarm("status").out.contains("failed a restore test")
    }

    fn throwaways(&self) -> String {
        self.lab.docker(1, &["ps", "-aq", "--filter", "label=swarm.container.throwaway"])
    }

    /// Linux has this setting since 5.15.
    fn has_idle_server(&self) -> bool {
        let idle =
            "cd /sys/fs/cgroup; [ ! -d cpu ] || cd cpu; [ ! -e cpu.idle ] || grep -x 1 cpu.idle";
        self.lab.try_docker(1, &["exec", &self.throwaways(), "sh", "-c", idle]).ok
    }

    fn assert_nothing_is_left(&self) {
        let volumes = self.lab.docker(1, &["volume", "ls", "-q"]);
        assert!(
            self.throwaways().is_empty() && volumes.lines().all(|it| it.starts_with("shop_")),
            "{volumes}"
        );
    }
}

#[test]
fn a_dump_that_postgres_cannot_load_is_found_and_the_last_good_one_is_kept() {
    let shop = Shop::new();
    let made = CommandOutput::from(
        script("../tests/e2e/examples/images.sh").arg("postgres:lab").output().unwrap(),
    );
    assert!(made.ok, "{}", made.err);
    // The throwaway server must not reach the live one through the shared socket.
    let mut db = json!({
        "image": "postgres:lab", "environment": {"POSTGRES_PASSWORD": "secret"},
        "volumes": ["data:/var/lib/postgresql/data", "other:/run/postgresql"],
    });
    shop.deploy(&db, json!({}));
    let tables = "CREATE FUNCTION is_valid(int) RETURNS bool RETURN true; CREATE TABLE orders (n int CHECK (is_valid(n)))";
    shop.lab.until("the database is up", || shop.sql(tables).ok);
    let key = disk(1).join("key");
    std::fs::write(&key, "correct horse battery\n").unwrap();
    let labels = json!({
        "swarm.backup.schedule": "@yearly", "swarm.backup.dump": "postgres", "swarm.backup.passphrase-file": key,
    });
    shop.deploy(&db, labels.clone());
    shop.lab.until("the first backup is tested", || shop.listed() == ["restored"]);

    assert!(shop.sql("INSERT INTO orders VALUES (1)").ok);
    shop.expect("volume verify shop_data", Ok("1 database, 1 table"));
    assert_eq!(shop.sql("SELECT n FROM orders").out, "1");
    let backup = format!("volume backup shop_data --keep 1 --passphrase-file {}", key.display());
    assert!(shop.sql("CREATE OR REPLACE FUNCTION is_valid(int) RETURNS bool RETURN false").ok);
    shop.expect(&backup, Ok("written; verified by its checksum only"));
    assert_eq!(shop.listed(), ["checksum", "restored"]);

    let (container, _) = shop.lab.containers(1, "shop_db").pop().unwrap();
    let layer = shop.lab.docker(1, &["create", "postgres:lab"]);
    shop.lab.docker(1, &["commit", &layer, "postgres:next"]);
    shop.lab.docker(1, &["rm", "--volumes", &layer]);
    db["image"] = json!("postgres:next");
    shop.deploy(&db, labels.clone());
    assert_ne!(shop.lab.containers(1, "shop_db")[0].0, container);
    shop.expect(&backup, Err("violates check constraint"));
    assert_eq!(shop.listed(), ["restore", "restored"]);
    shop.lab.until("the failure is an alarm", || shop.has_alarm());
    assert!(shop.try_swarm("status").out.contains("violates check constraint"));
    let leaked = shop.lab.exec(1, &["grep", "-rl", "orders", shop.directory.to_str().unwrap()]);
    assert_eq!(leaked.out, "", "the location has the plain text of an encrypted backup");

    let mut off = labels.clone();
    off["swarm.backup.verify"] = json!("off");
    assert!(shop.try_deploy(&db, off.clone()).err.contains("expected true or false"));
    off["swarm.backup.verify"] = json!("false");
    shop.deploy(&db, off);
    shop.lab.until("the label ends the alarm", || !shop.has_alarm());
    shop.deploy(&db, labels);
    shop.lab.act(&["kill", "1", "daemon"]);
    shop.lab.act(&["start", "1", "daemon"]);
    shop.lab.until("the alarm outlives the daemon", || shop.has_alarm());

    assert!(shop.sql("CREATE OR REPLACE FUNCTION is_valid(int) RETURNS bool RETURN true").ok);
    let file = shop.expect(&backup, Ok("written; restored on"));
    assert_eq!(std::fs::read_dir(&shop.directory).unwrap().count(), 2, "one backup and its result");
    shop.lab.until("a backup that passes ends the alarm", || !shop.has_alarm());
    std::fs::write(&key, "another passphrase\n").unwrap();
    shop.expect("volume verify shop_data", Err("passphrase is wrong"));
    assert_eq!(shop.listed(), ["restored"], "{file}");
    // The decryption fails as it does for a wrong passphrase.
    std::fs::write(&key, "correct horse battery\n").unwrap();
    let mut content = std::fs::read(&file).unwrap();
    content[100] ^= 1;
    std::fs::write(&file, content).unwrap();
    shop.expect("volume verify shop_data", Err("it is damaged"));
    assert_eq!(shop.listed(), ["restore"]);
    shop.assert_nothing_is_left();
}

#[test]
fn a_test_that_cannot_run_says_why_and_leaves_nothing() {
    let shop = Shop::new();
    let service = |command: &str| {
        json!({
            "image": crate::lab::IMAGE, "entrypoint": ["sh", "-c", command], "stop_grace_period": "0s",
            "volumes": ["data:/data", "other:/other"], "deploy": {"resources": {"limits": {"memory": "32M"}}},
        })
    };
    let labels =
        |load: &str| json!({"swarm.backup.dump": "cat /data/rows", "swarm.backup.load": load});
    // The server opens its port only after it has initialized its volume.
    let db = service("sleep 2; touch /data/ready; httpd -f");
    shop.deploy(
        &db,
        labels(
            "test -e /data/ready && test ! -e /data/rows && ! touch /other/x && cat >/data/rows",
        ),
    );
    shop.lab.until("the server is up", || {
        shop.exec(&["sh", "-c", "seq 9999 >/data/rows; test -e /data/ready"]).ok
    });
    let file = shop.expect("volume backup shop_data", Ok("written; restored on"));
    shop.expect("volume verify shop_other --from /nowhere", Err("/nowhere"));
    shop.expect(
        &format!("volume verify shop_other --from {file}"),
        Err("is not named like a backup"),
    );

    shop.deploy(&db, labels("dd if=/dev/zero of=/dev/null bs=200M count=1"));
    shop.expect("volume backup shop_data", Ok("ran out of memory"));
    shop.expect("volume verify shop_data", Err("ran out of memory"));
    shop.deploy(
        &service("test -e /data/ready || { echo no licence; exit 3; }; httpd -f"),
        labels("wc"),
    );
    shop.expect("volume backup shop_data", Ok("exited with status 3: no licence"));
    shop.lab.until("the list says why", || {
        shop.try_swarm("volume backups shop_data").err.contains("no licence")
    });
    assert_eq!(
        (shop.listed(), shop.has_alarm()),
        (["checksum", "checksum", "restored"].map(String::from).to_vec(), false)
    );

    shop.deploy(&db, labels("sleep 999"));
    for (fault, reason) in [("container", "container stopped"), ("daemon", "daemon stopped")] {
        let mut verify = shop.lab.command(1, &[program(), "volume", "verify", "shop_data"]);
        let mut running = verify.stderr(Stdio::null()).spawn().unwrap();
        shop.lab.until("the test runs at idle priority", || shop.has_idle_server());
        shop.expect("volume backup shop_data", Ok("checksum only"));
        if fault == "daemon" {
            shop.lab.act(&["kill", "1", "daemon"]);
            shop.lab.act(&["start", "1", "daemon"]);
        } else {
            shop.expect("service update --force --detach=false shop_db", Ok(""));
        }
        assert!(!running.wait().unwrap().success());
        shop.lab.until("the list says why", || {
            shop.try_swarm("volume backups shop_data").err.contains(reason)
        });
        shop.lab.until("the server is removed", || shop.throwaways().is_empty());
    }

    // A new volume would be on this small disk.
    let small = "cd /var/lib/docker && mkdir disk && mount -t tmpfs -o size=100M tmpfs disk && mkdir disk/shop_data \
        && mount --bind volumes/shop_data disk/shop_data && mount --rbind disk volumes";
    assert!(shop.lab.exec(1, &["sh", "-c", small]).ok);
    shop.expect("volume verify shop_data", Err("MB free, and the test needs"));
    assert!(shop.lab.exec(1, &["umount", "--lazy", "/var/lib/docker/volumes"]).ok);

    let mut content = std::fs::read(&file).unwrap();
    content.truncate(content.len() - 1);
    std::fs::write(&file, content).unwrap();
    shop.expect(&format!("volume verify shop_data --from {file}"), Err("cannot be read"));
    assert_eq!(shop.listed().last().unwrap(), "restore");
    shop.assert_nothing_is_left();
}
