//! Updates and drains of services that start new tasks first: no working container may be stopped
//! too early.

use crate::lab::{IMAGE, Lab};
use crate::probes;

/// Creates a service that starts new tasks first, and waits until it runs.
fn create(lab: &Lab, name: &str, replicas: &str) {
    let line = ["service", "create", "--name", name, "--replicas", replicas];
    let policy = ["--update-order", "start-first", "--update-monitor", "4s"];
    let stop = ["--stop-grace-period", "1s", IMAGE, "sleep", "100000"];
    lab.swarm(1, &[&line[..], &policy, &stop].concat());
}

#[test]
fn failed_update_and_drain_stop_no_healthy_task() {
    let lab = Lab::cluster(2, 1);
    probes::check_readiness_and_liveness(&lab);
    create(&lab, "app", "3");
    let before = lab.all_containers(&[1, 2], "app");
    assert_eq!(before.len(), 3);
    for (action, words) in [("pause", "update is paused"), ("rollback", "was rolled back")] {
        let script = "sh -c 'echo last words; sleep 1; exit 3'";
        let broken = ["--args", script, "--update-failure-action", action];
        let said = lab.try_swarm(1, &[&["service", "update"], &broken[..], &["app"]].concat());
        assert!(!said.ok, "{}", said.out);
        assert!(said.err.contains(words) && said.err.contains("exit status 3"), "{}", said.err);
        assert!(said.err.contains("  | last words"), "{}", said.err);
        lab.until("all old containers go on, and only they", || {
            let now = lab.all_containers(&[1, 2], "app");
            assert!(before.iter().all(|old| now.contains(old)), "{before:?} became {now:?}");
            now.len() == 3
        });
    }

    // All replicas run on one host, which is then drained.
    let second = lab.swarm(2, &["info", "--format", "{{.Swarm.NodeID}}"]);
    lab.swarm(1, &["node", "update", "--availability", "pause", &second]);
    create(&lab, "web", "2");
    lab.swarm(1, &["node", "update", "--availability", "active", &second]);
    assert_eq!(lab.containers(1, "web").len(), 2);
    lab.swarm(1, &["node", "update", "--availability", "drain", "--detach", "self"]);
    lab.until("the first host is empty", || {
        let left = lab.containers(1, "web").len();
        let running = left + lab.containers(2, "web").len();
        assert!(running >= 2, "only {running} run");
        left == 0
    });
    let said = lab.try_swarm(1, &["node", "drain", "--timeout", "1m", "self"]);
    assert!(said.ok && said.err.contains("is drained"), "{} {}", said.out, said.err);
    assert!(
        lab.container_identities(1).values().all(|life| life.pid == "0"),
        "something still runs there"
    );
}
