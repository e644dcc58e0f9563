//! The lab and the test engine remove their processes, whatever state these are in.

use std::io::{ErrorKind, Read as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::lab::{CommandOutput, IMAGE, Lab, name, state};

/// Starts a container and pauses it. Returns the directory of its process in `/proc`.
fn paused_container(lab: &Lab, host: usize) -> PathBuf {
    // The engine knows only the process ID within its host. The argument identifies the process on this machine.
    let seconds = format!("1{:07}{host}", std::process::id());
    let id = lab.docker(host, &["run", "--detach", "--network=none", IMAGE, "sleep", &seconds]);
    let find = || Command::new("pgrep").args(["-xf", &format!("sleep {seconds}")]).output();
    lab.until("the process runs", || find().unwrap().status.success());
    lab.docker(host, &["pause", &id]);
    Path::new("/proc").join(CommandOutput::from(find().unwrap()).out)
}

/// The cgroups of a lab host that exist, in any hierarchy.
fn cgroups(host: usize) -> Vec<PathBuf> {
    let root = PathBuf::from("/sys/fs/cgroup");
    let hierarchies = std::fs::read_dir(&root).unwrap().map(|it| it.unwrap().path());
    let cgroups = hierarchies.chain([root]).map(|it| it.join(format!("{}-h{host}", name())));
    cgroups.filter(|it| it.exists()).collect()
}

#[test]
fn paused_containers_die_with_their_host() {
    let lab = Lab::hosts(1);
    for command in [&["kill", "1"][..], &["stop", "1"], &["down"]] {
        let process = paused_container(&lab, 1);
        assert!(process.join("stat").exists() && !cgroups(1).is_empty());
        lab.act(command);
        assert!(!process.exists(), "{command:?}");
        assert_eq!(cgroups(1), Vec::<PathBuf>::new(), "{command:?}");
        if command != ["down"] {
            lab.act(&["start", "1"]);
        }
    }
    assert!(!state().exists());
}

#[test]
fn down_removes_a_paused_container_whose_host_was_killed_by_another_program() {
    let lab = Lab::hosts(1);
    let process = paused_container(&lab, 1);
    let pid = std::fs::read_to_string(crate::lab::disk(1).join("pid")).unwrap();
    let kill = format!("kill -9 $(ps -o ppid= -p {0}) {0}", pid.trim());
    Command::new("sh").args(["-c", &kill]).status().unwrap();
    lab.act(&["down"]);
    assert!(!process.exists());
}

#[test]
fn a_killed_host_closes_its_connections_and_a_stopped_one_does_not() {
    let lab = Lab::hosts(3);
    let connect = |host: usize| {
        let server = "busybox nc -ll -p 7000 -e sh -c 'echo; exec sleep 1000' >/dev/null 2>&1 &";
        assert!(lab.exec(host, &["sh", "-c", server]).ok);
        let mut stream = None;
        lab.until("the server listens", || {
            let address = format!("10.99.0.{host}:7000");
            stream = lab.in_network_namespace(1, || TcpStream::connect(address)).ok();
            stream.is_some()
        });
        let mut stream = stream.unwrap();
        stream.read_exact(&mut [0]).unwrap();
        stream.set_nonblocking(true).unwrap();
        stream
    };
    let is_open = |mut stream: &TcpStream| {
        stream.read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    };
    let (to_stopped, to_killed) = (connect(2), connect(3));
    lab.act(&["stop", "2"]);
    lab.act(&["kill", "3"]);
    lab.until("the killed host's connection is closed", || !is_open(&to_killed));
    assert!(is_open(&to_stopped));
}

#[test]
fn the_test_engine_removes_a_paused_container_after_its_own_crash() {
    let scratch = tempfile::tempdir_in("/var/tmp").unwrap();
    let script = r#"
        set -euo pipefail; . scripts/lib/common.sh
        crash() {
            export DOCKER_HOST=$SWARM_TEST_DOCKER
            docker pause "$(docker run --detach --name paused --network none busybox sleep 1000)"
            docker inspect --format '{{.State.Status}}' paused
            kill -KILL "$(cat "$SWARM_SCRATCH/engine/pid")"
        }
        with_engine crash"#;
    // The supervisor fails if a process, mount or frozen cgroup remains.
    let mut command = crate::lab::script("lib/supervise.py");
    command.args(["bash", "-c", script]).current_dir(env!("CARGO_MANIFEST_DIR"));
    let said = CommandOutput::from(command.env("SWARM_SCRATCH", scratch.path()).output().unwrap());
    assert!(said.ok && said.out.ends_with("paused"), "{said:?}");
    assert!(!scratch.path().join("engine").exists());
}

#[test]
fn a_process_that_survives_sigkill_is_named() {
    // Process 1 of a PID namespace ignores SIGKILL from within it.
    let script = ". scripts/lib/cleanup.sh; kill_processes owner echo 1";
    let mut command = Command::new("unshare");
    command.args(["--pid", "--fork", "--mount-proc", "bash", "-c", script]);
    command.current_dir(env!("CARGO_MANIFEST_DIR")).env("KILL_TIMEOUT_SECONDS", "1");
    let said = CommandOutput::from(command.output().unwrap());
    assert!(!said.ok && said.err.starts_with("owner: ") && said.err.contains("1 bash"), "{said:?}");
}
