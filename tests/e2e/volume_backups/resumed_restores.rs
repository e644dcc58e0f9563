//! A restore with the user's passphrase, which no manager stores, on a worker whose manager crashes.

use std::process::Stdio;

use crate::lab::{Lab, disk, program};

#[test]
fn a_worker_remembers_the_passphrase_or_the_volume_stays_as_it_was() {
    let lab = Lab::cluster(2, 1);
    let (directory, key) = (disk(2).join("backups"), disk(1).join("key"));
    std::fs::create_dir(&directory).unwrap();
    std::fs::write(&key, "correct horse\n").unwrap();
    let placed = ["--constraint", "node.role==worker", "--stop-grace-period", "0s"];
    lab.web(1, "db", 1, &[&placed[..], &["--mount", "source=data,target=/data"]].concat());
    let shell = |command: &str| {
        let (id, _) = lab.until_some("the container runs", || lab.containers(2, "db").pop());
        lab.docker(2, &["exec", &id, "sh", "-c", command])
    };
    shell("seq 3000000 >/data/rows; echo old >/data/version");
    let sealed = ["--passphrase-file", key.to_str().unwrap()];
    let backup = ["volume", "backup", "data", "--to", directory.to_str().unwrap()];
    let file = lab.swarm(1, &[&backup[..], &sealed].concat());

    for (crashing, result, version) in [(&["1"][..], "done", "old"), (&["1", "2"], "failed", "new")]
    {
        shell("echo new >/data/version");
        let mut restore =
            lab.command(1, &[program(), "volume", "restore", "data", "--from", &file]);
        let mut running = restore.args(sealed).stderr(Stdio::null()).spawn().unwrap();
        while !lab.exec(2, &["test", "-e", "/var/lib/docker/volumes/data/swarm-unpacking"]).ok {
            assert!(running.try_wait().unwrap().is_none(), "the restore has ended too early");
        }
        crashing.iter().for_each(|host| lab.act(&["kill", host, "daemon"]));
        assert!(!running.wait().unwrap().success());
        crashing.iter().for_each(|host| lab.act(&["start", host, "daemon"]));
        lab.until(&format!("the restore is {result}"), || {
            let audit = ["audit", "--what", "volume", "--action", "restore", "--result", result];
            lab.try_swarm(1, &audit).out.contains("data ")
        });
        assert_eq!(shell("cat /data/version; tail -n 1 /data/rows"), format!("{version}\n3000000"));
    }
}
