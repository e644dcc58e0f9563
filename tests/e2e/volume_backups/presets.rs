//! Dumps of real databases by the presets. For each, a script beside this file has the functions that act as its clients.

use std::path::Path;
use std::process::Stdio;

use serde_json::{Value, json};

use crate::lab::{CommandOutput, Lab, disk, program, script};

/// A lab in which each stack has the service `db` with the volume `data`, and its own database name, user and password.
struct Databases {
    lab: Lab,
    preset: &'static str,
}

impl Databases {
    fn deploy(&self, stack: &str, labels: &Value) {
        let (password, file) = (disk(1).join("password"), disk(1).join("stack.yml"));
        std::fs::write(&password, format!("{stack} \"#\\$x\n")).unwrap();
        let secret = "/run/secrets/password";
        let mut db = match self.preset {
            "postgres" => json!({
                "command": ["-c", "shared_preload_libraries=pg_cron", "-c", format!("cron.database_name={stack}")],
                "environment": {"POSTGRES_USER": stack, "POSTGRES_PASSWORD_FILE": secret},
                "volumes": ["data:/var/lib/postgresql/data"],
            }),
            "mariadb" => json!({
                "command": ["mariadbd", "--max-allowed-packet=1M"],
                "environment": {
                    "MARIADB_USER": stack, "MARIADB_DATABASE": stack,
                    "MARIADB_PASSWORD_FILE": secret, "MARIADB_ROOT_PASSWORD_FILE": secret,
                },
                "volumes": ["data:/var/lib/mysql"],
            }),
            _ => json!({
                "command": ["redis-server", "--appendonly", "yes", "--requirepass", stack],
                "environment": {"REDIS_PASSWORD": stack},
                "volumes": ["data:/data"],
            }),
        };
        db["image"] = json!(format!("{}:lab", self.preset));
        db["secrets"] = json!(["password"]);
        let content = json!({
            "services": {"db": db},
            "volumes": {"data": {"labels": labels}},
            "secrets": {"password": {"file": password}},
        });
        std::fs::write(&file, content.to_string()).unwrap();
        self.swarm(&format!("stack deploy --resolve-image never -c {} {stack}", file.display()));
    }

    fn swarm(&self, line: &str) -> String {
        self.lab.swarm(1, &line.split(' ').collect::<Vec<_>>())
    }

    fn container(&self, stack: &str) -> String {
        self.lab
            .until_some("the container runs", || {
                self.lab.containers(1, &format!("{stack}_db")).pop()
            })
            .0
    }

    fn client_script(&self, call: &str) -> String {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/volume_backups");
        std::fs::read_to_string(folder.join(format!("{}.sh", self.preset))).unwrap() + call
    }

    fn try_client(&self, stack: &str, call: &str) -> CommandOutput {
        self.lab
            .try_docker(1, &["exec", &self.container(stack), "sh", "-c", &self.client_script(call)])
    }

    #[track_caller]
    fn client(&self, stack: &str, call: &str) -> String {
        let said = self.try_client(stack, call);
        assert!(said.ok, "{call} in {stack}: {}", said.err);
        said.out
    }

    /// Stores the output of a client's function as a well-formed backup, apart from the others.
    fn store(&self, call: &str) -> String {
        let (directory, dump) = (disk(1), self.client_script(call));
        self.lab.swarm(
            1,
            &[
                "volume",
                "backup",
                "shop_data",
                "--to",
                directory.to_str().unwrap(),
                "--dump",
                &dump,
            ],
        )
    }

    /// Tries damaged variants of the dump in the container's `/tmp/dump`.
    fn check_damaged_dumps(&self) {
        let before = self.client("shop", "content");
        for call in self.client("shop", "damages").lines() {
            let said = self.lab.try_swarm(
                1,
                &["volume", "restore", "shop_data", "--no-snapshot", "--from", &self.store(call)],
            );
            assert!(!said.ok && said.err.contains("database is unchanged"), "{call}: {}", said.err);
            assert_eq!(self.client("shop", "content"), before, "{call}");
        }
    }

    /// Ends a load that has read the first rows, by its timeout and by killing the server.
    fn check_interruptions(&self) {
        let (before, file) = (self.client("shop", "content"), self.store("stalled"));
        let mut load = self.lab.command(
            1,
            &[program(), "volume", "restore", "shop_data", "--no-snapshot", "--from", &file],
        );
        let mut running = load.stderr(Stdio::null()).spawn().unwrap();
        self.lab.until("the load stalls", || self.try_client("shop", "is_stalled").ok);
        self.crash("shop");
        assert!(!running.wait().unwrap().success());
        assert_eq!(self.client("shop", "content"), before);
        assert!(!load.args(["--timeout", "3s"]).status().unwrap().success());
        assert_eq!(self.client("shop", "content"), before);
    }

    fn crash(&self, stack: &str) {
        self.lab.docker(1, &["kill", &self.container(stack)]);
        self.lab.until("the database is back", || self.try_client(stack, "is_up").ok);
    }
}

fn check_preset(preset: &'static str) {
    let it = Databases { lab: Lab::cluster(1, 1), preset };
    let made = script("../tests/e2e/examples/images.sh").arg(format!("{preset}:lab")).output();
    let made = CommandOutput::from(made.unwrap());
    assert!(made.ok, "{}", made.err);
    let directory = disk(1).join("backups");
    std::fs::create_dir(&directory).unwrap();
    it.deploy("shop", &json!({}));
    it.lab.until("the database is up", || it.try_client("shop", "is_up").ok);
    it.client("shop", "fill");
    let (saved, container) = (it.client("shop", "content"), it.container("shop"));

    let labels = json!({
        "swarm.backup.schedule": "@yearly", "swarm.backup.to": directory, "swarm.backup.dump": preset,
    });
    it.deploy("shop", &labels);
    it.lab.until("the schedule applies", || !it.swarm("volume backups -q shop_data").is_empty());
    assert_eq!(it.container("shop"), container);
    let verified = || it.swarm("volume backups shop_data --format {{.Verified}}");
    it.lab.until("the backup is tested", || verified() != "checksum only");
    assert!(verified().starts_with("restored on"), "{}", it.lab.try_swarm(1, &["status"]).out);
    it.swarm("volume backup shop_data");

    it.client("shop", "change");
    let changed = it.client("shop", "content");
    assert_ne!(changed, saved);
    it.swarm("volume restore shop_data --exec cat>/tmp/dump");
    it.check_damaged_dumps();
    // An RDB file cannot make its reader wait.
    if preset != "redis" {
        it.check_interruptions();
    }

    let container = it.container("shop");
    it.lab.docker(1, &["exec", "--detach", &container, "sh", "-c", &it.client_script("hold")]);
    it.lab.until("a client is connected", || it.try_client("shop", "is_held").ok);
    let restored = it.lab.try_swarm(1, &["volume", "restore", "shop_data"]);
    assert!(restored.ok, "{}", restored.err);
    assert_eq!((it.client("shop", "content"), it.container("shop")), (saved.clone(), container));
    assert_eq!(it.client("shop", "leftovers"), "");
    let log = it.lab.try_docker(1, &["logs", &it.container("shop")]).err;
    assert!(!log.contains("reinitializing"), "the timeout has crashed PostgreSQL: {log}");

    let way_back = restored.err.lines().find_map(|it| it.split_once("restore with ")).unwrap().1;
    // With the schedule, the previous data would become the newest backup.
    it.deploy("shop", &json!({"swarm.backup.to": directory, "swarm.backup.dump": preset}));
    it.swarm(&format!("volume restore shop_data {way_back}"));
    it.lab.until("the previous data is back", || it.try_client("shop", "content").out == changed);

    // The restore waits for the new database's initialization.
    it.deploy("staging", &json!({}));
    it.swarm("volume restore staging_data --from shop_data");
    it.client("staging", "change; destroy");
    it.swarm("volume restore staging_data --from shop_data");
    it.crash("staging");
    assert_eq!(it.client("staging", "content"), saved);
}

#[test]
fn postgres_is_restored_completely_or_not_at_all() {
    check_preset("postgres");
}

#[test]
fn mariadb_is_restored_completely_or_not_at_all() {
    check_preset("mariadb");
}

#[test]
fn redis_is_restored_completely_or_not_at_all() {
    check_preset("redis");
}
