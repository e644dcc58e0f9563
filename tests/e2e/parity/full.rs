//! Runs the shell commands in `scripts/` against two clusters of a manager and a worker: one of this project, and one of
//! Docker Swarm. They use the stock client and Compose as people's scripts do.

use std::net::UdpSocket;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::{Step, comparable, differences, steps};
use crate::lab::{Lab, disk, image_tar, socket, state, tool};

const FUNCTIONS: &str = include_str!("scripts/functions.sh");
/// Each script begins and ends with a cluster that has no objects.
const SCRIPTS: [&str; 4] = [
    include_str!("scripts/objects.txt"),
    include_str!("scripts/again.txt"),
    include_str!("scripts/containers.txt"),
    include_str!("scripts/compose.txt"),
];

/// One of the two clusters.
struct Cluster {
    manager: usize,
    worker: usize,
    socket: fn(usize) -> PathBuf,
}

const OURS: Cluster = Cluster { manager: 1, worker: 3, socket };
const DOCKER: Cluster =
    Cluster { manager: 2, worker: 4, socket: |host| disk(host).join("sock/docker.sock") };

impl Cluster {
    /// Returns the output and the exit status of a shell command, in a comparable form.
    fn run(&self, programs: &Path, step: &Step) -> Vec<String> {
        let directory = state().join(format!("files-{}", self.manager));
        std::fs::create_dir_all(&directory).unwrap();
        let endpoint = |host| format!("unix://{}", (self.socket)(host).display());
        let mut shell = Command::new("timeout");
        shell
            .args(["120", "bash", "-c", &format!("{FUNCTIONS}\n{}", step.command)])
            .current_dir(directory);
        shell.env("PATH", format!("{}:/usr/bin:/bin", programs.display()));
        shell.env("DOCKER_CONFIG", state().join("no-config"));
        shell.env("FILES", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/parity/scripts"));
        shell.env("DOCKER_HOST", endpoint(self.manager)).env("WORKER_HOST", endpoint(self.worker));
        for (name, host) in [("MANAGER", self.manager), ("WORKER", self.worker)] {
            shell
                .env(name, format!("host-{host}"))
                .env(format!("{name}_IP"), format!("10.99.0.{host}"));
        }
        let said = shell.output().unwrap();
        let text = String::from_utf8_lossy(&[said.stdout, said.stderr].concat()).into_owned();
        let text = text.replace(&format!("host-{}", self.worker), "{worker}");
        let text = text.replace(&format!("10.99.0.{}", self.worker), "{worker ip}");
        let is_shown = step.is_shown || !said.status.success();
        let mut lines = if is_shown { comparable(&text, self.manager) } else { Vec::new() };
        lines.push(format!("exit status {}", said.status.code().unwrap_or(-1)));
        lines
    }
}

#[test]
fn scripts_of_the_stock_client_and_compose_match_docker_swarm() {
    let Some(compose) = tool("compose") else { return };
    // An engine with live restore refuses swarm mode.
    let lab = Lab::hosts_with(4, &[("LAB_DOCKERD", "")]);
    for host in 1..=4 {
        lab.act(&["load", &host.to_string(), image_tar().to_str().unwrap(), "busybox:latest"]);
    }
    let names = lab.in_network_namespace(4, || UdpSocket::bind("10.99.0.4:53").unwrap());
    names.set_read_timeout(Some(Duration::from_secs(600))).unwrap();
    std::thread::spawn(move || crate::hosts::serve_names(&names));
    let programs = tempfile::tempdir().unwrap();
    symlink(crate::clients::found().last().unwrap(), programs.path().join("docker")).unwrap();
    symlink(compose, programs.path().join("compose")).unwrap();
    let mut undocumented = Vec::new();
    for step in ["- form_cluster"].into_iter().chain(SCRIPTS).flat_map(steps) {
        let (ours, docker) = std::thread::scope(|scope| {
            let docker = scope.spawn(|| DOCKER.run(programs.path(), &step));
            (OURS.run(programs.path(), &step), docker.join().unwrap())
        });
        let found = differences(&docker, &ours);
        // A command that fails on both sides by mistake would compare nothing.
        let has_failed = docker.last().is_some_and(|it| it != "exit status 0");
        if found.is_empty() && has_failed == step.fails {
            continue;
        }
        let shown = if found.is_empty() { docker.join("\n") } else { found.join("\n") };
        println!("$ {}\n{shown}", step.command);
        if step.documented.is_empty() {
            undocumented.push(step.command);
        }
    }
    assert!(undocumented.is_empty(), "mend or document:\n{}", undocumented.join("\n"));
}
