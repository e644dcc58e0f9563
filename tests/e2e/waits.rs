//! Commands say what they wait for, and do not wait for what cannot happen.

use crate::lab::{IMAGE, Lab, state};

const STACK: &str = "
services:
  db:
    image: swarm/test
    command: sh -c 'echo start >>/data/starts; exec sleep inf'
    stop_signal: KILL
    volumes: [data:/data]
    deploy:
      placement: {constraints: [node.role == worker]}
      update_config: {monitor: 100ms}
volumes:
  data:
";

#[test]
fn a_deleted_volume_is_forgotten_unless_it_vanished_under_its_service() {
    let lab = Lab::cluster(2, 1);
    let file = state().join("afresh.yml");
    std::fs::write(&file, STACK).unwrap();
    let deploy = ["stack", "deploy", "--resolve-image=never", "-c", file.to_str().unwrap(), "s"];
    let starts = || {
        let (id, _) = lab.containers(2, "s_db").remove(0);
        lab.docker(2, &["exec", &id, "cat", "/data/starts"]).lines().count()
    };
    lab.swarm(1, &deploy);
    for remove in [Lab::try_docker, Lab::try_stock] {
        lab.swarm(1, &["stack", "rm", "s"]);
        lab.until("the volume is deleted", || remove(&lab, 2, &["volume", "rm", "s_data"]).ok);
        lab.swarm(1, &deploy);
        assert_eq!(starts(), 1);
    }

    lab.swarm(1, &["service", "stop", "s_db"]);
    lab.until("the volume is deleted", || {
        lab.try_docker(2, &["container", "prune", "--force"]);
        lab.try_docker(2, &["volume", "rm", "s_data"]).ok
    });
    lab.until("the cluster knows", || lab.swarm(1, &["volume", "ls"]).contains("missing"));
    lab.swarm(1, &["stack", "rm", "s"]);
    let said = lab.try_swarm(1, &deploy);
    assert!(
        !said.ok && said.err.contains("its volume s_data is missing on host-2"),
        "{}",
        said.err
    );
    assert!(said.err.contains("swarm volume detach host-2/s_data"), "{}", said.err);
    assert_eq!(lab.containers(2, "s_db"), []);
    lab.swarm(1, &["volume", "detach", "--yes", "host-2/s_data"]);
    lab.swarm(1, &deploy);
    assert_eq!(starts(), 1);
}

#[test]
fn a_wait_that_only_an_operator_can_end_fails_with_the_remedy() {
    let lab = Lab::cluster(1, 1);
    let create = ["service", "create", "--no-resolve-image", "--stop-signal=KILL", "--name"];
    for (name, flag, remedy) in [
        (
            "ssd",
            "--constraint=node.labels.disk==ssd",
            "swarm node update --label-add disk=ssd host-1",
        ),
        ("big", "--reserve-memory=900G", "swarm service update --reserve-memory SIZE big"),
    ] {
        let said = lab.try_swarm(1, &[&create[..], &[name, flag, IMAGE, "sleep", "inf"]].concat());
        assert!(said.out.contains("waiting: no suitable node"), "{}", said.out);
        assert!(!said.ok && said.err.contains(remedy), "{}", said.err);
    }
    lab.swarm(1, &["node", "update", "--label-add", "disk=ssd", "host-1"]);
    lab.until("the service starts", || lab.replicas(1, "ssd") == "1/1");

    // A task that is stopping frees its port, however long it takes.
    let port = "--publish=mode=host,published=8080,target=80";
    lab.web(1, "old", 1, &[port, "--stop-grace-period=9s"]);
    let said = lab.try_swarm(1, &["service", "scale", "old=2"]);
    assert!(!said.ok && said.err.contains("publish a port other than 8080"), "{}", said.err);
    lab.swarm(1, &["service", "rm", "old"]);
    lab.web(1, "new", 1, &[port]);
}

/// Two services that take eight seconds to stop, one after the other.
const SLOW_STACK: &str = "
services:
  db: &slow
    image: swarm/test
    command: sleep inf
    stop_grace_period: 8s
    deploy:
      update_config: {monitor: 100ms}
  app:
    <<: *slow
    depends_on: [db]
";

#[test]
fn slow_steps_say_what_they_wait_for() {
    let lab = Lab::cluster(2, 1);
    let says = |host, arguments: &[&str], note: &str| {
        let said = lab.try_swarm(host, arguments);
        assert!(said.ok && format!("{}{}", said.out, said.err).contains(note), "{said:?}");
    };
    let file = state().join("slow.yml");
    std::fs::write(&file, SLOW_STACK).unwrap();
    let deploy = ["stack", "deploy", "--resolve-image=never", "-c", file.to_str().unwrap(), "s"];
    lab.swarm(1, &deploy);
    says(1, &["stack", "rm", "s"], "Waiting for the tasks of s_app to stop");

    let create = ["service", "create", "--no-resolve-image", "--name=slow", "--mode=global"];
    let rest = ["--stop-grace-period=8s", "--update-monitor=100ms", IMAGE, "sleep", "inf"];
    let create = [&create[..], &rest].concat();
    lab.swarm(1, &create);
    lab.swarm(1, &["service", "rm", "slow"]);
    says(1, &create, "the tasks of a removed service with that name must stop first");
    says(2, &["leave"], "Waiting for the tasks of this node to stop");

    let token = lab.swarm(1, &["join-token", "--quiet", "worker"]);
    lab.act(&["pause", "1"]);
    let said = lab.try_swarm(2, &["join", "--token", &token, "10.99.0.1:2377"]);
    assert!(!said.ok && said.err.contains("does not respond"), "{said:?}");
    lab.act(&["resume", "1"]);

    // The node that has left is still listed, as down.
    let said = lab.try_swarm(1, &["ca", "--rotate"]);
    assert!(said.out.contains("host-2 (down)"), "{said:?}");
    assert!(!said.ok && said.err.contains("swarm node rm --force"), "{said:?}");
}
