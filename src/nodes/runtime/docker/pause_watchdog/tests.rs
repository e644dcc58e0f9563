//! Tests of the watchdog's side of a pause, against a mock engine with one container.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use swarm_domain::Timestamp;
use swarm_env::{Clock, Instant, SystemClock};
use tokio::net::UnixListener;
use tokio::sync::{oneshot, watch};

use super::*;

/// A clock on which the heartbeat timeout passes when the test says so, and no other time passes.
#[derive(Debug)]
struct ManualClock(watch::Receiver<bool>);

impl Clock for ManualClock {
    fn now(&self) -> Timestamp {
        SystemClock::new().now()
    }

    fn instant(&self) -> Instant {
        Instant::default()
    }

    fn sleep(&self, duration: Duration) -> std::pin::Pin<Box<dyn Future<Output = ()> + Send>> {
        let mut has_passed = self.0.clone();
        Box::pin(async move {
            has_passed.wait_for(|it| *it && duration == HEARTBEAT_TIMEOUT).await.unwrap();
        })
    }
}

#[derive(Clone, Copy, Debug)]
enum End {
    DaemonKilled,
    DaemonHangs,
    Terminated,
}

/// An error with which the engine responds to the first request to pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FirstPauseError {
    WithoutEffect,
    AfterPausing,
}

async fn serve_engine(
    listener: UnixListener,
    is_paused: Arc<AtomicBool>,
    mut error: Option<FirstPauseError>,
) {
    while let Ok((mut stream, _)) = listener.accept().await {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            assert!(stream.read_buf(&mut head).await.unwrap() > 0, "the request is cut off");
        }
        let head = String::from_utf8(head).unwrap();
        let (status, body) = if head.contains("/version") {
            ("200 OK", r#"{"ApiVersion": "1.41"}"#)
        } else if let Some(error) = error.take() {
            is_paused.store(error == FirstPauseError::AfterPausing, Ordering::SeqCst);
            ("500 Internal Server Error", r#"{"message": "Cannot pause container db"}"#)
        } else if is_paused.swap(head.contains("/db/pause"), Ordering::SeqCst)
            && head.contains("/db/pause")
        {
            ("409 Conflict", r#"{"message": "Container db is already paused"}"#)
        } else {
            ("204 No Content", "")
        };
        let response = format!("HTTP/1.1 {status}\r\nConnection: close\r\n\r\n{body}");
        stream.write_all(response.as_bytes()).await.unwrap();
    }
}

/// Lets a watchdog pause the container until the given end, and returns its report.
async fn guard(
    is_paused: &Arc<AtomicBool>,
    end: End,
    error: Option<FirstPauseError>,
) -> PauseReport {
    let (dir, scope) = (tempfile::tempdir().unwrap(), AsyncTaskScope::root("test"));
    let (socket, record) = (dir.path().join("docker.sock"), dir.path().join("paused-db"));
    scope.spawn(
        "engine",
        serve_engine(UnixListener::bind(&socket).unwrap(), Arc::clone(is_paused), error),
    );
    let (timeout, has_passed) = watch::channel(false);
    let env = Env { clock: Arc::new(ManualClock(has_passed)), ..Env::system() };
    let settings = DockerRuntimeSettings { socket, node: NodeId::default(), pull_record: None };
    let engine = crate::docker::start(settings, env, &scope);
    let ((daemon, own), (terminate, terminated)) =
        (UnixStream::pair().unwrap(), oneshot::channel());
    let (mut daemon, mut terminate) = (Some(BufReader::new(daemon)), Some(terminate));
    let act = async {
        let mut line = String::new();
        daemon.as_mut().unwrap().read_line(&mut line).await.unwrap();
        let report = serde_json::from_str(&line).unwrap();
        assert!(is_paused.load(Ordering::SeqCst));
        assert_eq!(record.exists(), report == PauseReport::Paused);
        match end {
            End::DaemonKilled => daemon = None,
            End::DaemonHangs => timeout.send(true).unwrap(),
            End::Terminated => terminate.take().unwrap().send(()).unwrap(),
        }
        report
    };
    let guarded = engine.guard_pause("db", &record, own, async { terminated.await.unwrap() });
    let (guarded, report) = tokio::join!(guarded, act);
    guarded.unwrap();
    assert!(!record.exists());
    report
}

#[tokio::test]
async fn a_container_is_unpaused_without_the_daemon() {
    for end in [End::DaemonKilled, End::DaemonHangs, End::Terminated] {
        let is_paused = Arc::new(AtomicBool::new(false));
        assert_eq!(guard(&is_paused, end, None).await, PauseReport::Paused);
        assert!(!is_paused.load(Ordering::SeqCst), "{end:?}");
    }
}

#[tokio::test]
async fn a_container_that_a_user_has_paused_stays_paused() {
    let is_paused = Arc::new(AtomicBool::new(true));
    assert_eq!(guard(&is_paused, End::DaemonKilled, None).await, PauseReport::AlreadyPaused);
    assert!(is_paused.load(Ordering::SeqCst));
}

#[tokio::test]
async fn a_failed_pause_is_tried_again_and_ends_like_any_other() {
    for error in [FirstPauseError::WithoutEffect, FirstPauseError::AfterPausing] {
        let is_paused = Arc::new(AtomicBool::new(false));
        assert_eq!(guard(&is_paused, End::DaemonKilled, Some(error)).await, PauseReport::Paused);
        assert!(!is_paused.load(Ordering::SeqCst), "{error:?}");
    }
}
