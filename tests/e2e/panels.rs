//! What the installers of control panels do, and what their clients see while the daemon restarts.

use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Child, Stdio};

use crate::lab::{IMAGE, Lab, state};

const COUNTER: &str = "i=0; while :; do echo $((i += 1)); sleep 0.2; done";

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Starts a standalone container on host 1 that mounts the engine's socket, and returns the path of what it has got there.
fn mounted_socket(lab: &Lab) -> String {
    let run = words("run -d --name panel --stop-signal KILL -v /var/run/docker.sock:/d.sock");
    lab.stock(1, &[&run[..], &[IMAGE, "sh", "-c", COUNTER]].concat());
    lab.docker(1, &words("inspect -f /proc/{{.State.Pid}}/root/d.sock panel"))
}

#[test]
fn an_installer_creates_our_cluster_and_the_swarm_mode_of_an_engine_is_reported() {
    // The lab's default, live restore, excludes Docker's swarm mode.
    let lab = Lab::hosts_with(2, &[("LAB_DOCKERD", "--live-restore=false")]);
    let socket = mounted_socket(&lab);
    let installer = |line: &str| {
        let said = lab.exec(1, &words(&format!("docker -H unix://{socket} {line}")));
        assert!(said.ok, "{line}: {}", said.err);
        said.out
    };
    let init = "swarm init --advertise-addr 10.99.0.1";
    for (line, ours) in [(init, "active"), ("swarm leave --force", "inactive"), (init, "active")] {
        installer(line);
        let state = words("info -f {{.Swarm.LocalNodeState}}");
        assert_eq!([lab.stock(1, &state), lab.docker(1, &state)], [ours, "inactive"], "{line}");
    }
    let announced = |path: &str| {
        let said = lab
            .exec(1, &["curl", "-si", "--unix-socket", &socket, &format!("http://docker{path}")])
            .out;
        said.lines().filter(|it| it.starts_with("api-version")).collect::<String>()
    };
    assert_eq!(announced("/_ping"), announced("/images/json"));
    let token = installer("swarm join-token -q worker");
    let refused = lab.try_docker(2, &["swarm", "join", "--token", &token, "10.99.0.1:2377"]);
    assert!(!refused.ok && refused.err.contains("swarm node add"), "{}", refused.err);

    let follow_advice_of = |host: usize| {
        lab.docker(2, &words("swarm init --advertise-addr 10.99.0.2 --data-path-port 4799"));
        let status = || lab.try_swarm(host, &["status"]).out;
        let advice = lab.until_some("status names the engine's swarm mode", || {
            status().split('`').find(|it| it.starts_with("docker ")).map(str::to_owned)
        });
        assert!(lab.exec(2, &["sh", "-c", &advice]).ok, "{advice}");
        lab.until("the alarm ends", || !status().contains("swarm mode"));
    };
    follow_advice_of(2);
    lab.join(2, "worker");
    follow_advice_of(1);
}

/// A shell command that uses a socket, with all its output in a file.
struct Client {
    process: Child,
    output: PathBuf,
}

impl Client {
    fn start(lab: &Lab, (host, socket): (usize, &str), name: &str, script: &str) -> Self {
        let output = state().join(format!("{name}.out"));
        let file = File::create(&output).unwrap();
        let script = format!("export DOCKER_HOST=unix://{socket}; {script}");
        let mut command = lab.command(host, &["sh", "-c", &script]);
        command.stdin(Stdio::piped()).stdout(file.try_clone().unwrap()).stderr(file);
        Self { process: command.spawn().unwrap(), output }
    }

    fn send(&self, number: usize) {
        writeln!(self.process.stdin.as_ref().unwrap(), "{number}").unwrap();
    }

    /// Returns the number of lines so far, which must count up from 1.
    fn count(&self) -> usize {
        let text = std::fs::read_to_string(&self.output).unwrap();
        let lines: Vec<_> =
            text.split_inclusive('\n').filter_map(|it| it.strip_suffix('\n')).collect();
        for (line, number) in lines.iter().zip(1_usize..) {
            assert_eq!(
                line.trim_start_matches('n'),
                number.to_string(),
                "{}",
                self.output.display()
            );
        }
        lines.len()
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

fn check_restarts(lab: &Lab, managers: usize) {
    let socket = mounted_socket(lab);
    let create = words(
        "service create --name far --constraint node.hostname==host-2 --label swarm.api=viewer",
    );
    lab.swarm(1, &[&create[..], &[IMAGE, "sh", "-c", COUNTER]].concat());
    let start = |name: &str, script: &str| Client::start(lab, (1, &socket), name, script);
    let viewer = |name: &str, script: &str| {
        Client::start(lab, (2, "/run/swarm/api/viewer.sock"), name, script)
    };
    let poll = |check: &str| {
        format!("i=0; while {check}; do echo $((i += 1)); sleep 0.2; done; echo failed")
    };
    let continuous = [
        start("logs", "docker logs -f panel"),
        start("service-logs", "docker service logs -f --raw far"),
        start("info", &poll("[ $(docker info -f {{.Swarm.ControlAvailable}}) = true ]")),
        start("tail", &poll("docker service logs --tail 1 far >/dev/null")),
        viewer("viewer", &poll("docker service ls >/dev/null")),
    ];
    let events = "docker events --since 1h -f event=create";
    let configs = format!("{events} -f type=config --format {{{{.Actor.Attributes.name}}}}");
    let subscribers = [
        start("volumes", &format!("{events} -f type=volume --format {{{{.Actor.ID}}}}")),
        start("configs", &configs),
        viewer("viewer-configs", &configs),
    ];
    // With several managers, the cluster changes while the daemon is down. Otherwise the change waits for it.
    let script = "while read n; do echo x | docker config create n$n - >/dev/null && echo $n; done";
    let other = crate::lab::socket(2).display().to_string();
    let writer =
        Client::start(lab, if managers > 1 { (2, &other) } else { (1, &socket) }, "writer", script);
    let mut shells = [
        start("exec", "docker exec -i panel sh -c 'cat; exit 7'"),
        start("attach", &format!("docker run -i --rm {IMAGE} sh -c 'cat; exit 7'")),
    ];
    for (stop, round) in [None, Some("shutdown"), Some("kill")].into_iter().zip(1..) {
        if let Some(stop) = stop {
            lab.act(&[stop, "1", "daemon"]);
        }
        lab.docker(1, &["volume", "create", &format!("n{round}")]);
        if managers > 1 {
            lab.until("there is a leader", || lab.try_swarm(2, &["config", "ls"]).ok);
        }
        shells.iter().chain([&writer]).for_each(|it| it.send(round));
        lab.until("the shells respond", || shells.iter().all(|it| it.count() == round));
        lab.until("another manager makes the change", || managers == 1 || writer.count() == round);
        if stop.is_some() {
            lab.act(&["start", "1", "daemon"]);
        }
        lab.until("each event arrives", || {
            [&writer].into_iter().chain(&subscribers).all(|it| it.count() == round)
        });
        for client in &continuous {
            let before = client.count();
            lab.until("the output continues", || client.count() > before + 1);
        }
    }
    for shell in &mut shells {
        assert_eq!(shell.process.wait().unwrap().code(), Some(7));
    }
    let changes = start(
        "changes",
        "i=0; while echo x | docker secret create s$i - >/dev/null; do echo $((i += 1)); done",
    );
    lab.until("changes are made", || changes.count() > 0);
    lab.act(&["shutdown", "1", "daemon"]);
    let before = changes.count();
    lab.act(&["start", "1", "daemon"]);
    lab.until("no change fails or is made twice", || changes.count() > before + 1);
}

#[test]
fn clients_notice_no_restart_of_the_only_manager() {
    check_restarts(&Lab::cluster(2, 1), 1);
}

#[test]
fn clients_miss_no_change_that_other_managers_make_during_a_restart() {
    check_restarts(&Lab::cluster(3, 3), 3);
}
