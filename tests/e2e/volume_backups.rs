//! Backups of a volume to a directory and their restore, for files and for an encrypted dump.

mod presets;
mod restore_tests;
mod resumed_restores;
mod upgrades;

use std::path::PathBuf;

use crate::lab::{Lab, disk};

/// A lab with the service `db`, which writes the volume `data`, and a directory for backups.
struct Database {
    lab: Lab,
    directory: PathBuf,
}

impl Database {
    fn start() -> Self {
        let (lab, directory) = (Lab::cluster(1, 1), disk(1).join("backups"));
        std::fs::create_dir(&directory).unwrap();
        let mount = format!(
            "source=data,target=/data,volume-label=swarm.backup.to={}",
            directory.display()
        );
        lab.web(1, "db", 1, &["--mount", &mount, "--env", "ROLE=db", "--stop-grace-period", "0s"]);
        Self { lab, directory }
    }

    fn shell(&self, command: &str) -> String {
        let containers = self.lab.containers(1, "db");
        let Some((id, _)) = containers.first() else { return String::new() };
        self.lab.try_docker(1, &["exec", id, "sh", "-c", command]).out
    }

    fn backup_line<'a>(&'a self, flags: &[&'a str]) -> Vec<&'a str> {
        [&["volume", "backup", "data", "--to", self.directory.to_str().unwrap()], flags].concat()
    }

    /// The error of a command that must fail.
    fn refusal(&self, line: &[&str]) -> String {
        let said = self.lab.try_swarm(1, line);
        assert!(!said.ok, "{line:?}: {}", said.out);
        said.err
    }

    /// Lists the entries next to the volume's data directory, except the records of its lineage and its last restore.
    fn beside_the_volume(&self) -> String {
        self.lab
            .exec(
                1,
                &[
                    "ls",
                    "--ignore=swarm-lineage",
                    "--ignore=swarm-last-restore",
                    "/var/lib/docker/volumes/data",
                ],
            )
            .out
    }
}

#[test]
fn files_are_restored_and_a_failed_backup_leaves_nothing() {
    let db = Database::start();
    db.shell("echo one >/data/row");
    let file = db.lab.swarm(1, &db.backup_line(&[]));
    let format = ["volume", "backups", "data", "--format", "{{.Kind}} {{.Node}} {{.Path}}"];
    assert_eq!(db.lab.swarm(1, &format), format!("files host-1 {file}"));

    let refused = db.refusal(&db.backup_line(&["--post", "exit 3", "--keep", "1"]));
    assert!(refused.contains("`exit 3` failed: exit status 3"), "{refused}");
    assert_eq!(db.beside_the_volume(), "_data");

    // Another volume of this name has begun empty, and has a newer backup.
    db.shell("echo two >/data/row");
    let empty = db.directory.join("data-2200-01-01T000000Z_host-2_new-00000000.tar.zst");
    std::fs::write(&empty, &std::fs::read(&file).unwrap()[..40]).unwrap();
    let running = db.lab.containers(1, "db");
    let refused = db.refusal(&["volume", "restore", "data"]);
    assert!(
        refused.contains(&format!("swarm volume restore host-1/data --from {file}")),
        "{refused}"
    );
    let refused = db.refusal(&["volume", "restore", "data", "--from", empty.to_str().unwrap()]);
    assert!(refused.contains("cannot be read"), "{refused}");
    assert_eq!((db.lab.containers(1, "db"), db.beside_the_volume()), (running, "_data".to_owned()));

    std::fs::remove_file(empty).unwrap();
    db.lab.swarm(1, &["volume", "restore", "data"]);
    db.lab.until("the first row is back", || db.shell("cat /data/row") == "one");

    // Simulates the leftovers of a crash in the middle of a backup.
    db.lab.act(&["kill", "1", "daemon"]);
    assert!(db.lab.exec(1, &["mkdir", "/var/lib/docker/volumes/data/swarm-copy"]).ok);
    db.lab.act(&["start", "1", "daemon"]);
    db.lab.until("the scratch copy is removed", || db.beside_the_volume() == "_data");
}

#[test]
fn encrypted_dump_is_restored_and_a_failed_dump_is_ignored() {
    let db = Database::start();
    db.lab.web(1, "reader", 1, &["--mount", "source=data,target=/data,readonly"]);
    let key = disk(1).join("key");
    std::fs::write(&key, "correct horse\n").unwrap();
    let sealed = ["--passphrase-file", key.to_str().unwrap()];
    let dump = ["--dump", "(echo $ROLE; seq 100000) | gzip"];
    let file = db.lab.swarm(1, &db.backup_line(&[&dump[..], &sealed].concat()));

    for (dump, reason) in [
        ("(echo half; exit 3) | gzip", "exit status 3"),
        ("sh -c 'false | gzip'", "the dump is empty"),
        ("echo half; sleep 987", "timeout of 5s"),
    ] {
        let refused =
            db.refusal(&db.backup_line(&["--dump", dump, "--keep", "1", "--timeout", "5s"]));
        assert!(refused.contains(reason), "{refused}");
    }
    db.lab.until("the hanging dump is killed", || db.shell("pidof sleep || echo none") == "none");
    assert_eq!(db.lab.swarm(1, &["volume", "backups", "data", "--quiet"]), file);
    assert_eq!(std::fs::read_dir(&db.directory).unwrap().count(), 1);

    let restore =
        |flags: &[&'static str]| [&["volume", "restore", "data"], flags, &sealed].concat();
    db.lab.swarm(1, &restore(&["--exec", "gunzip >/data/rows"]));
    assert_eq!(db.shell("sed -n '1p;$p' /data/rows"), "db\n100000");
    let mut download = db.lab.command(1, &[crate::lab::program()]);
    let written = download.args(restore(&["--stdout"])).output().unwrap();
    assert!(written.status.success());
    assert_eq!(written.stdout.len().to_string(), db.shell("gzip </data/rows | wc -c"));

    for (line, reason) in [
        (restore(&["--exec", "cat >/dev/null; exit 4"]), "exit status 4"),
        (restore(&["--exec", "true"]), "did not read"),
        (restore(&[]), "--exec"),
        (vec!["volume", "restore", "data", "--stdout"], "--passphrase-file"),
    ] {
        let refused = db.refusal(&line);
        assert!(refused.contains(reason), "{refused}");
    }
    let whole = std::fs::read(&file).unwrap();
    std::fs::write(&file, &whole[..whole.len() - 1]).unwrap();
    db.refusal(&restore(&["--exec", "touch /data/ran; cat"]));
    assert_eq!(db.shell("ls /data"), "rows");
}

#[test]
fn a_backup_waits_for_a_running_one_and_the_load_label_restores_it() {
    let db = Database::start();
    let running = db.lab.containers(1, "db");
    let mount = format!(
        "source=data,target=/data,volume-label=swarm.backup.to={},\
         volume-label=swarm.backup.dump=cat /data/row,volume-label=swarm.backup.load=cat >/data/row",
        db.directory.display()
    );
    db.lab.swarm(1, &["service", "update", "--no-resolve-image", "--mount-add", &mount, "db"]);
    // It takes longer than other operations wait for a volume's lock.
    let slow =
        db.backup_line(&["--dump", "echo one >/data/row; sleep 15; echo two >/data/row; echo old"]);
    let mut slow = db.lab.command(1, &[crate::lab::program()]).args(slow).spawn().unwrap();
    db.lab.until("the first backup runs", || !db.shell("cat /data/row").is_empty());
    db.lab.swarm(1, &["volume", "backup", "data"]);
    assert!(slow.wait().unwrap().success());

    db.shell("echo three >/data/row");
    db.lab.swarm(1, &["volume", "restore", "data"]);
    assert_eq!(
        (db.shell("cat /data/row"), db.lab.containers(1, "db")),
        ("two".to_owned(), running)
    );
}
