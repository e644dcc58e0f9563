//! The engine of a host dies or hangs while tasks run.

use crate::lab::Lab;

fn status(lab: &Lab, host: &str) -> String {
    lab.swarm(1, &["node", "inspect", "--format", "{{json .Status}}", host])
}

/// Whether the list of nodes shows a host as degraded, and the node's status names the reason.
fn is_degraded(lab: &Lab, host: &str, because: &str) -> bool {
    let listed = lab.swarm(1, &["node", "ls", "--format", "{{.Hostname}} {{.Status}}"]);
    listed.contains(&format!("{host} Ready (degraded)")) && status(lab, host).contains(because)
}

fn is_healthy(lab: &Lab, host: &str) -> bool {
    let listed = lab.swarm(1, &["node", "ls", "--format", "{{.Hostname}} {{.Status}}"]);
    let well = format!("{host} Ready");
    listed.lines().any(|line| line == well) && !status(lab, host).contains("Message")
}

fn ps(lab: &Lab, service: &str) -> String {
    lab.swarm(1, &["service", "ps", "--no-trunc", service])
}

#[test]
fn node_is_degraded_while_its_engine_is_down() {
    let lab = Lab::cluster(2, 1);
    lab.web(1, "web", 4, &["--restart-delay", "1s"]);
    let (first, second) = (lab.containers(1, "web"), lab.containers(2, "web"));
    assert_eq!(second.len(), 2);
    lab.act(&["kill", "2", "dockerd"]);
    lab.until("the node says why", || is_degraded(&lab, "host-2", "no container engine at"));
    lab.until("so do its tasks", || ps(&lab, "web").contains("no container engine at"));
    // The commands on the host itself report the problem, too, and the swarm's own commands still
    // work.
    assert!(lab.try_swarm(2, &["info"]).out.contains("Swarm: active"));
    lab.web(1, "other", 2, &[]);
    assert_eq!(lab.containers(1, "other").len(), 2, "nothing is placed where no engine is");
    // A task that ends while its engine is away is replaced by the restart policy once the engine
    // is back; the other task is not touched.
    let (_, life) = &second[0];
    let pid = life.split(' ').next().unwrap();
    assert!(lab.exec(2, &["kill", "-9", pid]).ok);
    lab.act(&["start", "2", "dockerd"]);
    lab.until("the node is well", || is_healthy(&lab, "host-2"));
    lab.until("all run", || {
        let all = ps(&lab, "web");
        lab.replicas(1, "web") == "4/4" && !all.contains("no container engine at")
    });
    // The engine reports the exit code, or 255 if it does not know it, or the agent reports the end
    // if the engine started too late.
    let ends = ["exit (137)", "exit (255)", "ended while its engine was away"];
    let all = ps(&lab, "web");
    assert!(ends.iter().any(|end| all.contains(end)), "{all}");
    let after = lab.all_containers(&[1, 2], "web");
    assert!(!after.contains(&second[0]), "a dead container is not revived");
    for survivor in first.iter().chain(&second[1..]) {
        assert!(after.contains(survivor), "{survivor:?} was touched: {after:?}");
    }
}

#[test]
fn hung_engine_does_not_block_other_nodes() {
    let lab = Lab::cluster(2, 1);
    lab.web(1, "web", 4, &[]);
    let before = lab.all_containers(&[1, 2], "web");
    let addresses = lab.addresses(&[1, 2], "web");
    let signal = |name: &str| {
        let line = format!("kill -{name} $(cat /run/lab-dockerd.pid)");
        assert!(lab.exec(2, &["sh", "-c", &line]).ok);
    };
    signal("STOP");
    // The managers do not know of the hanging engine yet: some new tasks go to this host, and their
    // status names the reason for the delay.
    lab.swarm(1, &["service", "scale", "--detach", "web=6"]);
    let late = "the container engine has not responded for 10 s";
    lab.until("tasks say what they wait for", || ps(&lab, "web").contains(late));
    lab.until("so does the node", || is_degraded(&lab, "host-2", "no response within 10s"));
    assert!(lab.swarm(2, &["info"]).contains("Swarm: active"), "the daemon beside it answers");
    lab.web(1, "other", 2, &[]);
    assert_eq!(lab.containers(1, "other").len(), 2, "nothing is placed where the engine hangs");
    let resolved = lab.resolve(1, "web", "tasks.web");
    assert!(addresses.iter().all(|addr| resolved.contains(addr)), "names go on: {resolved:?}");
    signal("CONT");
    lab.until("the node is well", || is_healthy(&lab, "host-2"));
    lab.until("all run", || lab.replicas(1, "web") == "6/6" && !ps(&lab, "web").contains(late));
    let after = lab.all_containers(&[1, 2], "web");
    assert!(before.iter().all(|it| after.contains(it)), "no container was touched: {after:?}");
}

#[test]
fn containers_that_died_with_their_engine_are_replaced_while_it_is_down() {
    let lab = Lab::cluster(2, 1);
    lab.web(1, "web", 4, &[]);
    let lost = lab.containers(2, "web");
    assert_eq!(lost.len(), 2);
    lab.act(&["kill", "2", "dockerd"]);
    for (_, life) in &lost {
        let pid = life.split(' ').next().unwrap();
        assert!(lab.exec(2, &["kill", "-9", pid]).ok);
    }
    lab.until("all run elsewhere", || {
        lab.containers(1, "web").len() == 4 && lab.replicas(1, "web") == "4/4"
    });
    let all = ps(&lab, "web");
    assert!(all.contains("the container ended while its engine was away"), "{all}");
    lab.act(&["start", "2", "dockerd"]);
    lab.until("the node is well", || is_healthy(&lab, "host-2"));
    assert_eq!(lab.replicas(1, "web"), "4/4");
    assert_eq!(lab.containers(2, "web"), [], "what is dead is not revived");
}

#[test]
fn manually_started_task_container_leaves_exactly_one_running() {
    let lab = Lab::cluster(1, 1);
    lab.web(1, "web", 1, &["--restart-delay", "0s"]);
    let one = |what: &str| {
        lab.until_some(what, || match &lab.containers(1, "web")[..] {
            [(id, _)] if lab.replicas(1, "web") == "1/1" => Some(id.clone()),
            _ => None,
        })
    };
    let first = one("it runs");
    lab.docker(1, &["restart", "--time", "0", &first]);
    let second = one("one is left after a restart");
    lab.docker(1, &["kill", &second]);
    lab.until("it is replaced", || {
        lab.replicas(1, "web") == "1/1" && lab.containers(1, "web").iter().all(|it| it.0 != second)
    });
    let third = one("its successor runs");
    // The engine may refuse this start, because the task's files were deleted with the task.
    lab.try_docker(1, &["start", &second]);
    lab.until("what had ended does not run", || {
        lab.docker(1, &["inspect", "--format", "{{.State.Running}}", &second]) == "false"
    });
    assert_eq!(one("the successor is left"), third);
}

mod full {
    use super::*;

    #[test]
    fn tasks_that_have_ended_or_not_started_leave_an_engine_that_hangs() {
        let lab = Lab::cluster(2, 1);
        lab.web(1, "web", 2, &["--restart-delay=0s"]);
        let (_, life) = &lab.containers(2, "web")[0];
        let pid = life.split(' ').next().unwrap();
        let hang = format!("kill -STOP $(cat /run/lab-dockerd.pid); kill -9 {pid}");
        assert!(lab.exec(2, &["sh", "-c", &hang]).ok);
        lab.swarm(1, &["service", "scale", "--detach", "web=4"]);
        lab.until("the node says why", || is_degraded(&lab, "host-2", "engine"));
        lab.until("all run elsewhere", || lab.containers(1, "web").len() == 4);
        assert!(lab.exec(2, &["sh", "-c", "kill -CONT $(cat /run/lab-dockerd.pid)"]).ok);
        lab.until("the node is well", || is_healthy(&lab, "host-2"));
        lab.until("none runs twice", || lab.containers(2, "web").is_empty());
    }
}
