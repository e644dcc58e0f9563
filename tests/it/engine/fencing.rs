//! Pausing, resuming and killing a container while the engine hangs.

use std::process::{Child, Command, Stdio};

use swarm_runtime::{FenceAction, PauseState};

use super::*;

const PAUSE: FenceAction = FenceAction::Set(PauseState::Paused);
const RESUME: FenceAction = FenceAction::Set(PauseState::Resumed);

/// A shell script that runs beside a test, with the test's engine as `DOCKER_HOST`. It ends when its input does.
struct Script(Child);

impl Script {
    fn start(text: &str) -> Self {
        let host = std::env::var("SWARM_TEST_DOCKER").unwrap();
        let mut shell = Command::new("bash");
        shell.args(["-c", text]).env("DOCKER_HOST", host).stdin(Stdio::piped());
        Self(shell.stderr(Stdio::null()).spawn().unwrap())
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        self.0.wait().unwrap();
    }
}

/// Starts a container that keeps a processor busy, and returns its task, its ID and its process.
async fn start_busy(case: &Case) -> (TaskId, String, i64) {
    let plan = case.plan(&["sh", "-c", "while :; do :; done"], |_| {});
    let id = case.runtime.create(&plan).await.unwrap();
    case.runtime.start(plan.task.id).await.unwrap();
    (plan.task.id, id, case.runtime.inspect(plan.task.id).await.unwrap().pid)
}

/// Whether a process uses processor time.
async fn runs(case: &Case, pid: i64) -> bool {
    let ticks = || {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        stat.split(' ').skip(13).take(2).collect::<Vec<_>>().join(" ")
    };
    case.env.clock.sleep(Duration::from_millis(100)).await;
    let before = ticks();
    case.env.clock.sleep(Duration::from_millis(500)).await;
    ticks() != before
}

/// Applies an action as the agent does: until it succeeds.
async fn fence(case: &Case, task: TaskId, action: FenceAction) {
    let applied = async { while case.runtime.fence(task, action).await.is_err() {} };
    assert!(case.env.clock.timeout(TIMEOUT, applied).await.is_ok(), "{action:?} hangs");
}

#[tokio::test]
async fn a_pause_that_freezes_a_starting_exec_can_be_ended() {
    let Some(case) = engine(&Env::system()) else { return };
    let (task, id, pid) = start_busy(&case).await;
    let execs = format!("until read -t 0; do docker exec {id} true >/dev/null; done");
    let _execs = [Script::start(&execs), Script::start(&execs)];
    for last in [RESUME, RESUME, RESUME, FenceAction::Kill] {
        assert!(runs(&case, pid).await && !case.runtime.is_container_paused(&id).await.unwrap());
        fence(&case, task, PAUSE).await;
        // This request takes the container's lock, and waits for that of the exec.
        let inspected = case.runtime.inspect(task);
        case.env.clock.timeout(Duration::from_millis(200), inspected).await.ok();
        fence(&case, task, PAUSE).await;
        assert!(!runs(&case, pid).await && case.runtime.is_container_paused(&id).await.unwrap());
        fence(&case, task, last).await;
    }
    case.until(task, |it| matches!(it, ContainerPhase::Exited { .. })).await;
    case.runtime.remove(task).await.unwrap();
}

#[tokio::test]
async fn a_container_is_paused_while_the_whole_engine_is_suspended() {
    let Some(case) = engine(&Env::system()) else { return };
    let (task, id, pid) = start_busy(&case).await;
    let socket = std::env::var("SWARM_TEST_DOCKER").unwrap().replace("unix://", "");
    let stream = tokio::net::UnixStream::connect(socket).await.unwrap();
    let engine = stream.peer_cred().unwrap().pid().unwrap();
    assert!(engine > 1, "the engine is not the process that listens");
    drop(stream);
    let suspension = Script::start(&format!("kill -STOP {engine}; read; kill -CONT {engine}"));
    assert!(runs(&case, pid).await);
    fence(&case, task, PAUSE).await;
    assert!(!runs(&case, pid).await && case.runtime.is_container_paused(&id).await.unwrap());
    drop(suspension);
    assert!(!runs(&case, pid).await);
    fence(&case, task, RESUME).await;
    assert!(runs(&case, pid).await && !case.runtime.is_container_paused(&id).await.unwrap());
    case.runtime.remove(task).await.unwrap();
}
