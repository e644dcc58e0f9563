//! Machines that are cloned, or put back to a snapshot.

use std::path::Path;
use std::process::Command;

use super::{on, status, status_names};
use crate::lab::{Lab, disk};

/// Replaces a directory with the copy of another.
fn copy(from: &Path, to: &Path) {
    let line = "mkdir -p \"$1\"; find \"$1\" -mindepth 1 -delete; cp -a \"$0/.\" \"$1\"";
    assert!(Command::new("sh").args(["-ec", line]).args([from, to]).status().unwrap().success());
}

#[test]
fn clones_are_refused_and_the_originals_keep_their_tasks() {
    let lab = Lab::cluster(4, 3);
    lab.web(1, "web", 4, &[]);
    lab.web(1, "db", 1, &[&on(4), "--mount=src=data,dst=/data"]);
    let nodes = || {
        let format = "--format={{.Description.Hostname}} {{.Status.Addr}} {{.Status.State}} {{json .ManagerStatus}}";
        lab.swarm(1, &["node", "inspect", format, "host-3", "host-4"])
    };
    let before = (lab.container_identities(4), nodes());
    lab.add(5, &[]);
    for original in [4, 3] {
        lab.act(&["kill", "5", "daemon"]);
        lab.act(&["pause", &original.to_string()]);
        copy(&disk(original).join("swarm"), &disk(5).join("swarm"));
        lab.act(&["resume", &original.to_string()]);
        lab.act(&["start", "5", "daemon"]);
        lab.until("the clone says so", || lab.try_swarm(5, &["status"]).out.contains("was cloned"));
        lab.until("it has followed its own address", || {
            lab.try_swarm(5, &["info", "--format={{.Swarm.NodeAddr}}"]).out == "10.99.0.5"
        });
        std::thread::sleep(std::time::Duration::from_secs(5));
        assert_eq!((lab.container_identities(4), nodes()), before, "clone of {original}");
        lab.swarm(5, &["leave", "--force"]);
    }
    lab.join(5, "worker");
    lab.until("all are ready", || lab.ready() == 5);
    assert_eq!((lab.container_identities(4), nodes()), before);
    assert!(status(&lab).contains("all is well"), "{}", status(&lab));
}

#[test]
fn worker_that_boots_with_another_address_is_no_clone() {
    let lab = Lab::cluster(2, 1);
    lab.web(1, "web", 1, &[&on(2), "--publish=8080:80", "--restart-delay=0s"]);
    lab.act(&["pause", "2"]);
    super::sh(
        &lab,
        2,
        "ip address del 10.99.0.2/24 dev eth0; ip address add 10.99.0.102/24 dev eth0",
    );
    lab.act(&["kill", "2", "daemon"]);
    lab.act(&["start", "2", "daemon"]);
    lab.until("the node has the new address", || {
        lab.swarm(1, &["node", "inspect", "--format={{.Status.Addr}}", "host-2"]) == "10.99.0.102"
    });
    lab.until("both serve", || {
        lab.ready() == 2 && [1, 102].iter().all(|it| crate::load::answers(*it, 8080))
    });
}

mod full {
    use super::*;

    #[test]
    fn only_manager_that_is_put_back_to_a_snapshot_stops_nothing_until_that_is_accepted() {
        let lab = Lab::cluster(3, 1);
        let swarm = |line: &str| lab.swarm(1, &line.split(' ').collect::<Vec<_>>());
        let (state, snapshot) = (disk(1).join("swarm"), disk(1).join("snapshot"));
        let restart = |meanwhile: &dyn Fn()| {
            lab.act(&["kill", "1", "daemon"]);
            meanwhile();
            lab.act(&["start", "1", "daemon"]);
            lab.until("it leads", || lab.try_swarm(1, &["service", "ls"]).ok);
        };
        let no_grace = "--stop-grace-period=0s";
        lab.web(1, "db", 1, &[&on(2), no_grace, "--once", "--mount=src=data,dst=/data"]);
        swarm("service update --constraint-rm node.hostname==host-2 db");
        restart(&|| copy(&state, &snapshot));
        lab.web(1, "later", 1, &[&on(2), no_grace, "--once", "--publish=8080:80"]);
        // A task that no other node could run would be exempt from fencing.
        swarm("service update --constraint-rm node.hostname==host-2 later");
        lab.web(1, "local", 1, &[&on(1), no_grace]);
        swarm("volume move data host-3");
        lab.until("the database has moved", || lab.writers(3, "db") == 1);
        let containers = || ["db", "later", "local"].map(|it| lab.all_containers(&[1, 2, 3], it));
        let before = containers();

        // The manager reaches a higher term than the workers have seen before they connect.
        lab.act(&["isolate", "1"]);
        restart(&|| copy(&snapshot, &state));
        restart(&|| lab.act(&["heal"]));
        status_names(&lab, &["the data of host-1 is out of date", "swarm recover --force"]);
        assert!(swarm("recover").contains("old state"));
        let refused = lab.try_swarm(1, &["service", "scale", "--detach", "db=0"]);
        assert!(!refused.ok && refused.err.contains("out of date"), "{}", refused.err);
        // Without acknowledged heartbeats, `later` would be stopped in this time.
        std::thread::sleep(std::time::Duration::from_secs(22));
        assert_eq!(containers(), before);
        assert!(crate::load::answers(3, 8080));

        swarm("recover --force");
        lab.until("the nodes follow", || containers().iter().all(Vec::is_empty));
        lab.until("the old copy is not used", || {
            swarm("service ps --no-trunc db").contains("newer data on host-3")
        });
        assert!(!status(&lab).contains("the data of host-1 is out of date"));
        lab.until("it is audited", || swarm("audit").contains("old state"));
    }
}
