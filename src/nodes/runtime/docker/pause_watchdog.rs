//! `swarm pause-watchdog`: a process that keeps one container paused for as long as the daemon sends heartbeats.
//!
//! ```text
//!   writes the record ─▶ pauses ─▶ reports ─▶ waits for end-of-file, silence or a signal ─▶ unpauses ─▶ removes the record
//! ```
//!
//! The watchdog makes both calls to the engine, so a daemon that dies at any moment leaves no pause behind. If both
//! processes die, the next daemon finds the record. The watchdog has its own process group, and systemd's
//! `KillMode=process` spares it. It is started from `/proc/self/exe`, so it is of the daemon's release.

use std::ffi::OsString;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream as StdUnixStream;
use std::path::Path;
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swarm_domain::NodeId;
use swarm_env::{AsyncTaskScope, Env, files, helper_process};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::process::Child;
use tokio::signal::unix::{SignalKind, signal};

use super::errors::Refusal;
use super::{Act, DockerRuntime, DockerRuntimeSettings, FAST_REQUEST_TIMEOUT};
use crate::{Error, TemporaryPause, TemporaryPauseStatus};

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// The time without a heartbeat after which the watchdog takes the daemon for hung.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the daemon waits for the watchdog's report, and for its exit. Each needs a few requests to the engine.
const WATCHDOG_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the watchdog tries to unpause the container, `UNPAUSE_RETRY_DELAY` apart.
const MAX_UNPAUSE_ATTEMPTS: u32 = 120;
const UNPAUSE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The outcome of the request to pause a container, which the watchdog sends to the daemon as a line of JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum PauseReport {
    Paused,
    /// A user has paused the container, so it stays paused.
    AlreadyPaused,
    NotRunning,
    Failed(String),
}

/// Runs the watchdog process. Its arguments are the engine's socket, the container's ID and the path of the record; its
/// standard input is a socket to the daemon.
pub fn run([socket, container, record]: [OsString; 3]) -> ExitCode {
    let work = async {
        let daemon = StdUnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
        let node = NodeId::default();
        let settings = DockerRuntimeSettings { socket: socket.into(), node, pull_record: None };
        let engine = super::start(settings, Env::system(), &AsyncTaskScope::root("watchdog"));
        let mut terminate = signal(SignalKind::terminate())?;
        let terminated = async {
            terminate.recv().await;
        };
        let container = container.to_string_lossy();
        engine.guard_pause(&container, Path::new(&record), registered(daemon)?, terminated).await
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.and_then(|runtime| runtime.block_on(work)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

fn registered(stream: StdUnixStream) -> io::Result<UnixStream> {
    stream.set_nonblocking(true)?;
    UnixStream::from_std(stream)
}

impl DockerRuntime {
    /// The watchdog's side of a temporary pause.
    async fn guard_pause(
        &self,
        container: &str,
        record: &Path,
        mut daemon: UnixStream,
        terminated: impl Future<Output = ()>,
    ) -> io::Result<()> {
        let report = match files::replace(record, container.as_bytes()) {
            Ok(()) => self.pause_with_retry(container).await,
            Err(error) => PauseReport::Failed(format!("{}: {error}", record.display())),
        };
        // The engine may carry out a request that has timed out.
        let may_have_paused =
            matches!(report, PauseReport::Paused | PauseReport::Failed(_)) && record.exists();
        if !may_have_paused {
            files::remove(record).ok();
        }
        let heartbeats = async {
            let line = serde_json::to_string(&report).unwrap_or_default() + "\n";
            daemon.write_all(line.as_bytes()).await.ok();
            while let Ok(Ok(_)) = self.env.clock.timeout(HEARTBEAT_TIMEOUT, daemon.read_u8()).await
            {
            }
        };
        tokio::select! {
            biased;
            () = terminated => {}
            () = heartbeats => {}
        }
        if !may_have_paused {
            return Ok(());
        }
        for _ in 0..MAX_UNPAUSE_ATTEMPTS {
            if self.end_temporary_pause(container).await.is_ok() {
                return files::remove(record);
            }
            self.env.clock.sleep(UNPAUSE_RETRY_DELAY).await;
        }
        Err(io::ErrorKind::TimedOut.into())
    }

    /// Engine 20.10 fails a pause now and then.
    async fn pause_with_retry(&self, id: &str) -> PauseReport {
        let first = self.pause_container(id).await;
        let PauseReport::Failed(_) = first else { return first };
        match self.pause_container(id).await {
            // The engine has carried out the first request after all.
            PauseReport::AlreadyPaused => PauseReport::Paused,
            second => second,
        }
    }

    async fn pause_container(&self, id: &str) -> PauseReport {
        let pause = |docker: bollard::Docker| async move { docker.pause_container(id).await };
        match self.call(Act::Stop, FAST_REQUEST_TIMEOUT, pause).await {
            Ok(()) => PauseReport::Paused,
            Err(error) if error.is(Refusal::AlreadyPaused) => PauseReport::AlreadyPaused,
            Err(error) if has_exited(&error) => PauseReport::NotRunning,
            Err(error) => PauseReport::Failed(error.to_string()),
        }
    }

    pub(super) async fn end_temporary_pause(&self, id: &str) -> Result<(), Error> {
        self.unpause_container(id)
            .await
            .or_else(|it| if has_exited(&it) { Ok(()) } else { Err(it) })
    }

    pub(super) async fn inspect_paused(&self, id: &str) -> Result<bool, Error> {
        let inspect =
            |docker: bollard::Docker| async move { docker.inspect_container(id, None).await };
        let found = self.call(Act::Query, FAST_REQUEST_TIMEOUT, inspect).await?;
        Ok(found.state.and_then(|state| state.paused).unwrap_or_default())
    }

    /// The daemon's side of a temporary pause: starts the watchdog, and returns when that has exited.
    pub(super) async fn pause_with_watchdog(&self, pause: &TemporaryPause) -> Result<(), Error> {
        let failed = |error| Error::Transient(format!("cannot run the pause watchdog: {error}"));
        let (mut process, watchdog) = self.start_watchdog(pause).map_err(failed)?;
        let held = self.send_heartbeats(watchdog, pause).await;
        if self.env.clock.timeout(WATCHDOG_TIMEOUT, process.wait()).await.is_err() {
            process.kill().await.map_err(failed)?;
        }
        held.map_err(failed)
    }

    fn start_watchdog(&self, pause: &TemporaryPause) -> io::Result<(Child, UnixStream)> {
        let (own, other) = StdUnixStream::pair()?;
        let process = helper_process::command("pause-watchdog")
            .arg(std::path::absolute(&self.settings.socket)?)
            .arg(&pause.container)
            .arg(std::path::absolute(&pause.record)?)
            .stdin(Stdio::from(OwnedFd::from(other)))
            .spawn()?;
        Ok((process, registered(own)?))
    }

    /// Publishes the watchdog's report, and sends heartbeats until the pause is no longer needed or the watchdog has gone.
    async fn send_heartbeats(
        &self,
        watchdog: UnixStream,
        pause: &TemporaryPause,
    ) -> io::Result<()> {
        let clock = &self.env.clock;
        let mut watchdog = BufReader::new(watchdog);
        let mut line = String::new();
        let read = clock.timeout(WATCHDOG_TIMEOUT, watchdog.read_line(&mut line)).await;
        if read.map_err(|_| io::ErrorKind::TimedOut)?? == 0 {
            return Err(io::Error::other("it has exited"));
        }
        pause.status.send_replace(match serde_json::from_str(&line)? {
            PauseReport::Paused | PauseReport::AlreadyPaused => TemporaryPauseStatus::Paused,
            PauseReport::NotRunning => TemporaryPauseStatus::NotRunning,
            PauseReport::Failed(text) => TemporaryPauseStatus::Failed(Error::Transient(text)),
        });
        loop {
            tokio::select! {
                biased;
                () = pause.status.closed() => return Ok(()),
                () = clock.sleep(HEARTBEAT_INTERVAL) => watchdog.write_u8(0).await?,
            }
        }
    }
}

fn has_exited(error: &Error) -> bool {
    *error == Error::Missing || error.is(Refusal::NotRunning)
}

#[cfg(test)]
mod tests;
