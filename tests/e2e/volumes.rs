//! Volume operations: manual and scheduled backups to an object store, standby copies, sizes and removal.

pub(crate) mod databases;
mod etcd;
mod site;

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use crate::lab::{Lab, name, tool};

/// An S3-compatible server outside the cluster.
struct ObjectStore(Child);

impl Drop for ObjectStore {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

const ENDPOINT: &str = "http://10.99.0.254:9000";

impl ObjectStore {
    fn start(lab: &Lab, program: &str) -> Self {
        let switch = format!("{}-ul", name());
        let line = ["netns", "exec", &switch, program, "-H", "10.99.0.254", "-p", "9000"];
        let store = Self(Command::new("ip").args(line).spawn().unwrap());
        let bucket = format!("{ENDPOINT}/backups");
        lab.until("there is a bucket", || lab.outside(&["curl", "-sf", "-X", "PUT", &bucket]).ok);
        store
    }
}

fn status(lab: &Lab) -> String {
    lab.try_swarm(1, &["status"]).out
}

/// Waits for the next minute: no schedule is shorter.
fn next_minute(lab: &Lab) {
    let minute = || lab.exec(1, &["date", "+%M"]).out;
    let now = minute();
    lab.until("a minute begins", || minute() != now);
}

fn row(lab: &Lab, host: usize) -> String {
    let containers = lab.containers(host, "db");
    let Some((id, _)) = containers.first() else { return String::new() };
    lab.try_docker(host, &["exec", id, "cat", "/data/row"]).out
}

fn write(lab: &Lab, host: usize, text: &str) {
    let id = &lab.containers(host, "db")[0].0;
    lab.docker(host, &["exec", id, "sh", "-c", &format!("echo {text} >/data/row")]);
}

#[test]
fn volume_is_backed_up_to_an_object_store_and_copied_to_a_second_host() {
    let Some(moto) = tool("moto") else { return };
    let lab = Lab::cluster(2, 1);
    let store = ObjectStore::start(&lab, &moto);
    let keys = format!(
        "printf 'AWS_ACCESS_KEY_ID=a\\nAWS_SECRET_ACCESS_KEY=b\\nAWS_ENDPOINT_URL={ENDPOINT}\\n' | {} secret create keys -",
        crate::lab::program()
    );
    let made = lab.exec(1, &["sh", "-c", &keys]);
    assert!(made.ok, "{}", made.err);

    let labels = [
        "volume-label=swarm.backup.schedule=* * * * *",
        "volume-label=swarm.backup.timezone=Europe/Berlin",
        "volume-label=swarm.backup.to=s3://backups/planned",
        "volume-label=swarm.backup.credentials=keys",
        "volume-label=swarm.backup.keep=2",
    ];
    let mount = format!("source=db-data,target=/data,{}", labels.join(","));
    lab.web(1, "db", 1, &["--mount", &mount, "--constraint", "node.hostname==host-2"]);
    write(&lab, 2, "one");

    // A manual backup.
    let place = ["s3://backups/by-hand", "--credentials", "keys"];
    let file = lab.swarm(1, &[&["volume", "backup", "db-data", "--to"], &place[..]].concat());
    assert!(file.starts_with("s3://backups/by-hand/db-data-"), "{file}");
    write(&lab, 2, "two");
    lab.swarm(1, &[&["volume", "restore", "db-data", "--from"], &place[..]].concat());
    lab.until("the data is as it was", || row(&lab, 2) == "one");

    // Scheduled backups: the first runs at once, the next ones every minute, and two are retained.
    let planned = || {
        let list = format!("{ENDPOINT}/backups?list-type=2&prefix=planned/");
        lab.outside(&["curl", "-s", &list]).out.matches(".tar.zst</Key>").count()
    };
    lab.until("a planned backup is made", || planned() > 0);
    let last = || {
        let format = "{{.Backup.Last}}";
        lab.try_swarm(1, &["volume", "inspect", "host-2/db-data", "--format", format]).out
    };
    lab.until("it is told", || last().starts_with("20"));
    let first = last();
    next_minute(&lab);
    lab.until("the next one is made", || last() != first);
    assert!(!status(&lab).contains("volume-backup"));
    drop(store);
    next_minute(&lab);
    lab.until("a failure is an alarm", || status(&lab).contains("volume-backup of host-2/db-data"));

    // A standby copy, to which the service fails over when its host is lost.
    lab.swarm(1, &["volume", "copy", "--every", "1m", "host-2/db-data", "host-1"]);
    write(&lab, 2, "three");
    let refused = lab.try_swarm(1, &["volume", "rm", "host-2/db-data"]);
    assert!(refused.err.contains("in use by db"), "{}", refused.err);
    let copied = || {
        let folder = "/var/lib/docker/volumes/db-data/_data";
        // The second file says whether the copy is whole.
        lab.exec(1, &["sh", "-c", &format!("cat {folder}/row {folder}/.swarm-copy")]).out
    };
    next_minute(&lab);
    lab.until("the copy is up to date", || copied().starts_with("three\nA whole copy"));
    lab.act(&["stop", "2"]);
    lab.until("its host is lost", || lab.ready() == 1);
    let refused = lab.try_swarm(1, &["volume", "use", "host-1/db-data"]);
    assert!(refused.err.contains("--constraint-rm node.hostname==host-2 db"), "{}", refused.err);
    lab.swarm(
        1,
        &["service", "update", "--detach", "--constraint-rm", "node.hostname==host-2", "db"],
    );
    lab.swarm(1, &["volume", "use", "host-1/db-data"]);
    lab.until("it goes on with the copy", || row(&lab, 1) == "three");

    lab.swarm(1, &["service", "rm", "db"]);
    lab.until("all that is left over is removed", || {
        lab.swarm(1, &["volume", "prune", "--all", "--force"]);
        !lab.swarm(1, &["volume", "ls", "--quiet"]).contains("host-1/")
    });
}

#[test]
fn snapshot_restores_the_earlier_data() {
    let lab = Lab::cluster(1, 1);
    lab.web(1, "db", 1, &["--mount", "source=db-data,target=/data"]);
    write(&lab, 1, "one");
    let snapshot = ["volume", "snapshot", "db-data", "before"];
    assert_eq!(lab.swarm(1, &snapshot), "before");
    write(&lab, 1, "two");
    let again = lab.try_swarm(1, &snapshot);
    assert!(again.err.contains("choose another name"), "{}", again.err);
    lab.swarm(1, &["volume", "restore", "db-data", "--from", "before"]);
    lab.until("the first row is back", || row(&lab, 1) == "one");
}

#[test]
fn volume_move_resumes_after_its_manager_is_lost() {
    let lab = Lab::cluster(3, 3);
    let there = ["--constraint", "node.hostname==host-2", "--stop-grace-period", "4s"];
    lab.web(1, "db", 1, &[&there[..], &["--mount", "source=db-data,target=/data"]].concat());
    write(&lab, 2, "one");
    lab.swarm(1, &["service", "update", "--constraint-rm", "node.hostname==host-2", "db"]);
    let line = [crate::lab::program(), "volume", "move", "db-data", "host-3"];
    let mut moving = lab.command(1, &line).stderr(Stdio::piped()).spawn().unwrap();
    let mut steps = BufReader::new(moving.stderr.take().unwrap()).lines().map_while(Result::ok);
    assert!(steps.any(|line| line.contains("restarting")));
    lab.act(&["stop", "1"]);
    moving.wait().unwrap();
    lab.until("another manager goes on with it", || row(&lab, 3) == "one");
    assert!(lab.containers(2, "db").is_empty());
}
