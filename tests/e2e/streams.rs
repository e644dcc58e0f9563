//! Redirected output streams that are interrupted by the restart of a daemon that relays them.

use std::io::Read as _;
use std::process::{Child, Stdio};

use crate::lab::{CommandOutput, IMAGE, Lab};

/// Starts `swarm` on host 1, and returns once it has produced output. The command then blocks, since its output is not
/// read further.
fn begin(lab: &Lab, arguments: &[&str]) -> Child {
    let mut command = lab.command(1, &[&[crate::lab::program()], arguments].concat());
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let began = child.stdout.as_mut().unwrap().read_exact(&mut [0]);
    assert!(began.is_ok(), "{arguments:?}: {:?}", child.wait_with_output());
    child
}

/// Runs commands across the restart of a host's daemon. Their output is read again only after the restart, so their later
/// requests succeed.
fn all_fail(lab: &Lab, host: usize, signal: &str, commands: &[&[&str]]) {
    let running: Vec<Child> = commands.iter().map(|arguments| begin(lab, arguments)).collect();
    let pid = || lab.exec(host, &["cat", "/run/lab-swarm.pid"]).out;
    let before = pid();
    lab.exec(host, &["kill", signal, &before]);
    lab.until("the daemon is back", || {
        pid() != before && lab.try_swarm(1, &["exec", "far.1", "true"]).ok
    });
    for (arguments, child) in commands.iter().zip(running) {
        let said = CommandOutput::from(child.wait_with_output().unwrap());
        assert!(!said.ok && !said.err.is_empty(), "host {host}, {signal}: {arguments:?} succeeded");
    }
}

#[test]
fn stream_interrupted_by_a_restart_fails() {
    let lab = Lab::cluster(2, 1);
    for (name, host) in [("near", "node.hostname==host-1"), ("far", "node.hostname==host-2")] {
        let script = "truncate -s 1G /big; while :; do echo line; sleep 1; done";
        let create = ["service", "create", "--detach", "--name", name, "--constraint", host];
        lab.swarm(1, &[&create[..], &[IMAGE, "sh", "-c", script]].concat());
    }
    for task in ["near.1", "far.1"] {
        lab.until("the task runs", || lab.try_swarm(1, &["exec", task, "test", "-e", "/big"]).ok);
        let whole = lab.swarm(1, &["exec", task, "head", "-c", "3000000", "/big"]);
        assert_eq!(whole.len(), 3_000_000);
    }
    let dump: &[&str] = &["exec", "far.1", "cat", "/big"];
    // It comes last: older engines lock a container while they copy from it.
    let copy: &[&str] = &["cp", "far.1:/big", "-"];
    let attach: &[&str] = &["attach", "--no-stdin", "far.1"];
    all_fail(&lab, 2, "-TERM", &[dump, attach, copy]);
    let local_dump = &["exec", "near.1", "cat", "/big"];
    let logs = &["service", "logs", "--follow", "far"];
    let events = &["events", "--since", "1h", "--until", "9999999999"];
    all_fail(&lab, 1, "-TERM", &[dump, local_dump, attach, logs, events, copy]);
}
