//! Waits for the signals that stop the daemon, detects whether the whole host is shutting down, and makes systemd wait then.
//!
//! A shutdown waits until each task has stopped or used up its grace period, dependents first. systemd forces it after 30
//! minutes. The deadline of a fenced task still applies: if its dependents take over 20 s to stop, it loses some of its grace
//! period.

use std::path::Path;
use std::time::Duration;

use sd_notify::NotifyState;
use swarm_env::Env;
use swarm_node::ShutdownKind;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

/// A directory that exists only if systemd is the init process (sd_booted(3)).
const SYSTEMD: &str = "/run/systemd/system";
/// How long systemd may take to tell whether the host is shutting down. It is then busy stopping all other units.
const SYSTEMCTL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long systemd waits for the daemon after each request for more time.
const STOP_EXTENSION: Duration = Duration::from_secs(60);

pub(super) async fn wait(env: &Env) -> anyhow::Result<ShutdownKind> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    Ok(query_systemd(env).await)
}

/// Keeps systemd from killing the daemon at the unit's `TimeoutStopSec`, because no fixed limit covers every grace period.
/// A daemon that hangs asks no more.
pub(super) async fn extend_stop_timeout(env: Env) {
    let micros = STOP_EXTENSION.as_micros().try_into().unwrap_or(u32::MAX);
    loop {
        if let Err(error) = sd_notify::notify(&[NotifyState::ExtendTimeoutUsec(micros)]) {
            tracing::warn!(%error, "cannot ask systemd for the time to stop the tasks");
        }
        env.clock.tick(STOP_EXTENSION / 4).await;
    }
}

/// Queries systemd, which alone can distinguish stopping a service from shutting down the host. Without systemd, the host
/// is assumed to keep running.
async fn query_systemd(env: &Env) -> ShutdownKind {
    if !Path::new(SYSTEMD).is_dir() {
        return ShutdownKind::DaemonOnly;
    }
    let mut systemctl = Command::new("systemctl");
    systemctl.arg("is-system-running").kill_on_drop(true);
    match env.clock.timeout(SYSTEMCTL_TIMEOUT, systemctl.output()).await {
        Ok(Ok(output)) if output.stdout.trim_ascii() == b"stopping" => ShutdownKind::WholeHost,
        Ok(Ok(_)) => ShutdownKind::DaemonOnly,
        Ok(Err(_)) | Err(_) => {
            tracing::warn!("cannot query systemd for whether the host is shutting down");
            ShutdownKind::DaemonOnly
        }
    }
}
