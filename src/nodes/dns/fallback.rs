//! Supervises `swarm dns-fallback`, the unprivileged process that answers queries while the daemon hangs or is down.
//!
//! The process runs while the node has tasks, and shares the server's sockets, so queries that the daemon has not read are
//! not lost. The daemon sends it lines of JSON: its settings, and then an update for each change of the zone and for each
//! ping. The next daemon kills the process and starts its own, so two releases never share this protocol.
//!
//! It takes over within a second. A query that the daemon was answering then is lost, and the container's resolver repeats it
//! after 2 s. The fallback's answers are not counted in the metrics.
//!
//! The process pings the daemon only when it sees a query, so an idle node never wakes it.

mod process;

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swarm_env::helper_process::{HelperChild, HelperProcess, RestartDelay};
use swarm_env::{Env, files};

use super::server::DnsServerState;
use super::zone::Zone;
use super::zone::replica::ZoneUpdate;
pub use process::run_fallback;

const COMMAND: &str = "dns-fallback";
/// The name of the PID file, in the run directory.
const PID_FILE: &str = "dns-fallback.pid";
/// The minimum time between two updates, so that a burst of changes becomes one.
const UPDATE_INTERVAL: Duration = Duration::from_millis(50);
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
    /// The directory of the PID file, which the next daemon reads.
    pub(super) run_dir: PathBuf,
    pub(super) upstreams: Option<Vec<SocketAddr>>,
    pub(super) server: Arc<DnsServerState>,
    pub(super) udp: OwnedFd,
    pub(super) tcp: OwnedFd,
}

impl FallbackSupervisor {
    /// Keeps a process running while the node has tasks. The process outlives this future.
    pub(super) async fn run(self) {
        let env = &self.server.env;
        let mut delay = RestartDelay::default();
        loop {
            while !self.server.zone.load().has_clients() {
                self.server.zone_changed.notified().await;
            }
            let began = env.clock.instant();
            if let Err(error) = self.run_process().await {
                tracing::warn!(%error, "the DNS fallback process failed; restarting it");
                delay.wait(env, began).await;
            }
        }
    }

    /// Runs one process until it fails or is no longer needed.
    async fn run_process(&self) -> io::Result<()> {
        let pid_file = std::path::absolute(self.run_dir.join(PID_FILE))?;
        let sockets = [self.udp.try_clone()?, self.tcp.try_clone()?];
        let mut helper = HelperChild::start(COMMAND, sockets, &self.server.env)?;
        let ended = self.send_updates(&mut helper, pid_file.clone()).await;
        helper.child.kill().await?;
        files::remove(&pid_file)?;
        ended
    }

    async fn send_updates(&self, helper: &mut HelperChild, pid_file: PathBuf) -> io::Result<()> {
        helper.process().record(&pid_file)?;
        helper.send(&ProcessSettings { upstreams: self.upstreams.clone(), pid_file }).await?;
        let clock = &*self.server.env.clock;
        let mut sent = Arc::new(Zone::default());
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
                helper.send(&update).await?;
            }
            if has_changes {
                clock.sleep(UPDATE_INTERVAL).await;
            }
            is_pinged = tokio::select! {
                biased;
                ping = helper.channel.receiver.receive_line() => ping.map(|_| true)?,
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
