//! Waits for the signals that stop the daemon, and detects whether the whole host is shutting down.

use std::path::Path;
use std::time::Duration;

use swarm_env::Env;
use swarm_node::ShutdownKind;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

/// A directory that exists only if systemd is the init process (sd_booted(3)).
const SYSTEMD: &str = "/run/systemd/system";
/// How long systemd may take to tell whether the host is shutting down. It is then busy stopping all other units.
const SYSTEMCTL_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits for the signal that stops the daemon.
///
/// # Errors
/// When a signal handler cannot be installed.
pub(super) async fn wait(env: &Env) -> anyhow::Result<ShutdownKind> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    Ok(query_systemd(env).await)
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
