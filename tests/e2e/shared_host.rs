//! Hosts on which administrators and other programs work, too.

mod clocks;
mod copies;
mod engine_restart;
mod firewall;
mod removals;
mod shortages;

use crate::lab::Lab;

/// Runs a shell command on a host; it must succeed.
fn sh(lab: &Lab, host: usize, line: &str) -> String {
    let line = format!("export DOCKER_HOST=unix:///run/docker.sock; {line}");
    let said = lab.exec(host, &["sh", "-ec", &line]);
    assert!(said.ok, "host {host}: {line}: {}\n{}", said.out, said.err);
    said.out
}

fn status(lab: &Lab) -> String {
    lab.try_swarm(1, &["status"]).out
}

/// Waits until the status report has all of these texts.
fn status_names(lab: &Lab, texts: &[&str]) {
    lab.until(&format!("the status has {texts:?}"), || {
        let status = status(lab).split_whitespace().collect::<Vec<_>>().join(" ");
        texts.iter().all(|it| status.contains(it))
    });
}

fn restart_engine(lab: &Lab, host: usize) {
    let before = sh(lab, host, "cat /run/lab-dockerd.pid");
    sh(
        lab,
        host,
        &format!("kill {before}; while kill -0 {before} 2>/dev/null; do sleep 0.1; done"),
    );
    lab.act(&["start", &host.to_string(), "dockerd"]);
    lab.until("the engine responds", || lab.try_docker(host, &["version"]).ok);
}

fn on(host: usize) -> String {
    format!("--constraint=node.hostname==host-{host}")
}
