//! `scripts/lib/supervise.py`, which runs the stages of `test.sh`, the storm and the benchmarks.

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

use crate::lab::{CommandOutput, name, script, state};

/// Starts a lab with a paused container, and prints the process ID of that container.
const LAB_WITH_PAUSED_CONTAINER: &str = r#"
    set -e
    scripts/lab.sh hosts 1
    scripts/lab/make-image.sh | scripts/lab.sh load 1 /dev/stdin image >/dev/null
    docker() { scripts/lab.sh exec 1 docker "$@"; }
    docker run --detach --name paused --network none image sleep 2$$ >/dev/null
    until pid=$(pgrep -xf "sleep 2$$"); do sleep 0.1; done
    docker pause paused >/dev/null
    echo $pid
"#;

fn supervise(options: &[&str], shell_script: &str) -> Command {
    let mut command = script("lib/supervise.py");
    command.args(options).args(["bash", "-c", shell_script]);
    command.current_dir(env!("CARGO_MANIFEST_DIR"));
    command
}

fn run(options: &[&str], shell_script: &str) -> (Option<i32>, CommandOutput) {
    let output = supervise(options, shell_script).output().unwrap();
    (output.status.code(), output.into())
}

fn assert_exited(pid: &str) {
    let pid: u32 = pid.trim().parse().unwrap();
    assert!(!Path::new(&format!("/proc/{pid}")).exists(), "process {pid} still exists");
}

#[test]
fn a_command_that_leaves_nothing_keeps_its_status_and_output() {
    for status in [0, 3] {
        let (code, said) = run(&[], &format!("echo hello; sleep 0.3 & exit {status}"));
        assert_eq!((code, said.out.as_str(), said.err.as_str()), (Some(status), "hello", ""));
    }
}

#[test]
fn leftovers_fail_a_command_and_are_named_and_removed() {
    let directory = tempfile::tempdir().unwrap();
    let mount_point = directory.path().display();
    let more = format!("mount -t tmpfs left {mount_point}; setsid sleep 777 >/dev/null 2>&1 &");
    let (code, said) = run(&[], &format!("{LAB_WITH_PAUSED_CONTAINER}{more}"));
    assert_eq!(code, Some(123), "{said:?}");
    for leftover in [
        ": sleep 777".to_owned(),
        format!("process {}: sleep", said.out),
        format!("network namespace {}-h1", name()),
        format!("mount {mount_point}"),
        "frozen cgroup /sys/fs/cgroup/".to_owned(),
    ] {
        assert!(said.err.contains(&leftover), "{leftover}: {}", said.err);
    }
    assert_exited(&said.out);
    assert!(!state().exists());
    directory.close().unwrap();
}

#[test]
fn a_lab_is_removed_after_ctrl_c_and_after_its_caller_is_killed() {
    for signal in [Signal::SIGINT, Signal::SIGKILL] {
        // A command in the host loses its parent, and the host cannot exit until the supervisor has reaped it.
        let orphan = "scripts/lab.sh exec 1 setsid sh -c 'echo; exec sleep 1000'";
        let mut command = supervise(&[], &format!("{LAB_WITH_PAUSED_CONTAINER}{orphan}"));
        command.process_group(0).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut container = String::new();
        let mut output = BufReader::new(child.stdout.as_mut().unwrap());
        output.read_line(&mut container).unwrap();
        output.read_line(&mut String::new()).unwrap();
        killpg(Pid::from_raw(child.id().try_into().unwrap()), signal).unwrap();
        // The pipes stay open until the cleanup has ended.
        let said = CommandOutput::from(child.wait_with_output().unwrap());
        assert!(!said.ok && said.err.contains("interrupted"), "{signal}: {said:?}");
        assert_eq!(said.err.lines().count(), 1, "the cleanup reports no failure: {}", said.err);
        assert_exited(&container);
        assert!(!state().exists(), "{signal}");
    }
}

#[test]
fn a_command_is_stopped_at_its_time_limit() {
    let daemon = "setsid sleep 1000 & echo $!; sleep 1000";
    let (code, said) = run(&["--minutes", "0.05", "--advice", "Try less."], daemon);
    assert_eq!(code, Some(124), "{said:?}");
    assert!(said.err.contains("within the limit of 0.05 minutes. Try less."), "{}", said.err);
    assert_exited(&said.out);
}

#[test]
fn the_memory_limit_applies_to_all_processes_together() {
    let allocate = "setsid python3 -c 'import time; data = b\"x\" * (70 << 20); time.sleep(1000)'";
    let two = format!("{allocate} & echo $!; {allocate} & wait");
    let (code, said) = run(&["--memory-gib", "0.1", "--minutes", "1"], &two);
    assert_eq!(code, Some(125), "{said:?}");
    assert!(said.err.contains("the limit is 0.1 GiB. Largest processes: python3"), "{}", said.err);
    assert_exited(&said.out);
}

#[test]
fn scripts_refuse_wrong_sizes_and_limits_before_they_build() {
    for (file, argument, limit, expected) in [
        ("stages/storm.sh", "many", "8", "NODES: expected"),
        ("stages/storm.sh", "10", "8G", "MAX_GIB: expected"),
        ("stages/soak.sh", "long", "8", "MINUTES: expected"),
        ("test.sh", "lonng", "8", "unknown stage 'lonng'"),
        ("test.sh", "part", "8", "missing part"),
        ("bench.sh", "plann", "8", "found 'plann'"),
        ("bench.sh", "plan", "0", "MAX_GIB: expected"),
    ] {
        let output = script(file).arg(argument).env("MAX_GIB", limit).output().unwrap();
        let said = CommandOutput::from(output);
        assert!(!said.ok && said.err.contains(expected), "{file} {argument}: {said:?}");
    }
}
