//! Supervises `swarm dns-fallback`, the unprivileged process that answers queries while the daemon hangs or is down.
//!
//! The process runs while the node has tasks, and shares the server's sockets, so queries that the daemon has not read are
//! not lost. The daemon sends it lines of JSON: its settings, and then an update for each change of the zone and for each
//! ping. The next daemon kills the process and starts its own, so two releases never share this protocol.

mod process;

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream as StdStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swarm_env::helper_process::{self, HelperProcess, NOBODY};
use swarm_env::{Env, ExponentialBackoff, files};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::process::Child;

use super::server::DnsServerState;
use super::zone::Zone;
use super::zone::replica::ZoneUpdate;
pub use process::run_fallback;

const COMMAND: &str = "dns-fallback";
/// The name of the PID file, in the run directory.
const PID_FILE: &str = "dns-fallback.pid";
/// The minimum time between two updates, so that a burst of changes becomes one.
const UPDATE_INTERVAL: Duration = Duration::from_millis(50);
const MAX_RESTART_DELAY: Duration = Duration::from_secs(30);

/// What the daemon needs to run the fallback process.
#[derive(Clone, Debug)]
pub struct DnsFallbackSettings {
    /// The directory of the PID file, which the next daemon reads.
    pub run_dir: PathBuf,
    /// Records a PID in that directory such that a daemon of version 0.7 ends the process, whose port it needs.
    pub record_for_downgrade: fn(&Path, u32) -> io::Result<()>,
}

/// The first line that the fallback process receives.
#[derive(Debug, Serialize, Deserialize)]
struct ProcessSettings {
    upstreams: Option<Vec<SocketAddr>>,
    /// Without this file no daemon could find the process, so it exits and releases the port.
    pid_file: PathBuf,
}

/// The async task that starts, updates and stops the fallback process.
#[derive(Debug)]
pub(super) struct FallbackSupervisor {
    pub(super) settings: DnsFallbackSettings,
    pub(super) upstreams: Option<Vec<SocketAddr>>,
    pub(super) server: Arc<DnsServerState>,
    pub(super) udp: OwnedFd,
    pub(super) tcp: OwnedFd,
}

impl FallbackSupervisor {
    /// Keeps a process running while the node has tasks. The process outlives this future.
    pub(super) async fn run(self) {
        let env = &self.server.env;
        let mut back_off = ExponentialBackoff::new(Duration::from_millis(100), MAX_RESTART_DELAY);
        loop {
            while !self.server.zone.load().has_clients() {
                self.server.zone_changed.notified().await;
            }
            let began = env.clock.instant();
            let ended = self.run_process().await;
            if env.clock.instant().since(began) > MAX_RESTART_DELAY {
                back_off.reset();
            }
            if let Err(error) = ended {
                tracing::warn!(%error, "the DNS fallback process failed; restarting it");
                back_off.wait(env).await;
            }
        }
    }

    /// Runs one process until it fails or is no longer needed.
    async fn run_process(&self) -> io::Result<()> {
        let (ours, theirs) = StdStream::pair()?;
        ours.set_nonblocking(true)?;
        let mut control = UnixStream::from_std(ours)?;
        let pid_file = std::path::absolute(self.settings.run_dir.join(PID_FILE))?;
        let mut child = self.spawn(theirs)?;
        let process = HelperProcess(child.id().unwrap_or_default());
        let ended = self.send_updates(process, &mut control, pid_file.clone()).await;
        child.kill().await?;
        files::remove(&pid_file)?;
        ended
    }

    fn spawn(&self, control: StdStream) -> io::Result<Child> {
        let mut command = helper_process::command(COMMAND);
        // Version 0.7 signals a recorded process only if its last argument is `front`.
        command.arg("front").stdin(OwnedFd::from(control));
        command.stdout(self.udp.try_clone()?).stderr(self.tcp.try_clone()?);
        helper_process::run_as(&mut command, NOBODY);
        command.spawn()
    }

    async fn send_updates(
        &self,
        process: HelperProcess,
        control: &mut UnixStream,
        pid_file: PathBuf,
    ) -> io::Result<()> {
        process.record(&pid_file)?;
        (self.settings.record_for_downgrade)(&self.settings.run_dir, process.0)?;
        let settings = ProcessSettings { upstreams: self.upstreams.clone(), pid_file };
        control.write_all((serde_json::to_string(&settings)? + "\n").as_bytes()).await?;
        let clock = &*self.server.env.clock;
        let (mut sent, mut pings) = (Arc::new(Zone::default()), [0; 64]);
        let mut is_pinged = false;
        loop {
            let zone = self.server.zone.load_full();
            if !zone.has_clients() {
                return Ok(());
            }
            let update = ZoneUpdate::between(&sent, &zone);
            sent = zone;
            let has_changes = update != ZoneUpdate::default();
            if has_changes || is_pinged {
                let line = serde_json::to_string(&update)? + "\n";
                tokio::select! {
                    biased;
                    written = control.write_all(line.as_bytes()) => written?,
                    () = process.kill_when_hung(clock) => return Err(io::ErrorKind::TimedOut.into()),
                }
            }
            if has_changes {
                clock.sleep(UPDATE_INTERVAL).await;
            }
            is_pinged = tokio::select! {
                biased;
                read = control.read(&mut pings) => match read? {
                    0 => return Err(io::Error::other("it has exited")),
                    _ => true,
                },
                () = self.server.zone_changed.notified() => false,
            };
        }
    }
}

/// Ends the fallback process that an earlier DNS server has left, and waits until it has released the port.
pub async fn stop_fallback(run_dir: &Path, env: &Env) {
    let pid_file = run_dir.join(PID_FILE);
    if let Some(process) = HelperProcess::find(&pid_file, COMMAND) {
        process.kill();
        process.wait_for_exit(&*env.clock).await;
    }
    if let Err(error) = files::remove(&pid_file) {
        tracing::warn!(%error, "cannot remove the PID file of the DNS fallback process");
    }
}
