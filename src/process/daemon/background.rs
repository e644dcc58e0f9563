//! `swarm daemon --background`: runs the daemon in its own session, and restarts it with backoff when it fails.
//!
//! ```text
//! swarm daemon --background ─▶ swarm daemon --supervise (setsid, log file) ─▶ swarm daemon ↻
//! ```
//!
//! This mode is for hosts without systemd. The supervisor exits when the daemon exits without error, and on SIGTERM,
//! which it forwards. It also exits if another daemon holds the state directory or another supervisor runs: a forgotten
//! second supervisor would restart a daemon that a user has stopped.
//!
//! The daemon needs a supervisor because it exits on any panic: a partly working manager is worse than a dead one.

use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail};
use nix::fcntl::{Flock, FlockArg};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use swarm_env::{Env, ExponentialBackoff};
use tokio::signal::unix::{SignalKind, signal};

use super::settings::Settings;

/// The interval between checks of whether another daemon or supervisor has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const RESTART_BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(POLL_INTERVAL, Duration::from_secs(10));
/// How long the daemon must run before its restart backoff is reset.
const BACKOFF_RESET_UPTIME: Duration = Duration::from_secs(60);
/// How long `--background` waits for a running daemon to stop before it refuses to start a new one.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long `--background` waits for the new daemon's socket, which the user's next command needs. The supervisor keeps trying
/// after that.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a supervisor waits for another supervisor or daemon to exit.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn log_path(settings: &Settings) -> PathBuf {
    settings.state_dir.join("daemon.log")
}

/// Starts the supervisor process, which runs and restarts the daemon, in the background and returns.
pub(super) async fn detach(settings: &Settings, env: &Env) -> anyhow::Result<()> {
    let started = env.clock.instant();
    // If the socket accepts no connection, the other daemon is still starting, and its supervisor refuses a second one.
    while UnixStream::connect(&settings.socket).is_ok() && is_state_dir_locked(settings) {
        // The other daemon may be stopping.
        if env.clock.instant().since(started) > STOP_TIMEOUT {
            let (dir, holder) = (&settings.state_dir, super::holder(&settings.state_dir));
            bail!(
                "a swarm daemon is already running with the state directory {}{holder}: stop it \
                 first",
                dir.display()
            );
        }
        env.clock.sleep(POLL_INTERVAL).await;
    }
    let log = open_log(&log_path(settings))?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args(args_with_flag_replaced("--background", Some("--supervise")));
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    command.current_dir("/").spawn().context("cannot start the daemon")?;
    let spawned = env.clock.instant();
    while UnixStream::connect(&settings.socket).is_err()
        && env.clock.instant().since(spawned) < LISTEN_TIMEOUT
    {
        env.clock.sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// The path of the file with the supervisor's process id.
pub(super) fn pid_path(settings: &Settings) -> PathBuf {
    settings.run_dir.join("daemon.pid")
}

/// Restarts the daemon until it exits without error, or until SIGTERM arrives.
pub(super) async fn supervise(settings: &Settings, env: &Env) -> anyhow::Result<()> {
    let path = pid_path(settings);
    super::harden::shared_dir(&settings.run_dir)
        .with_context(|| format!("cannot use {}", settings.run_dir.display()))?;
    let mut pid_file = lock_pid_file(&path, env).await?;
    let written = pid_file.set_len(0).and_then(|()| writeln!(pid_file, "{}", std::process::id()));
    written.with_context(|| format!("cannot write {}", path.display()))?;
    let outcome = restart(settings, env).await;
    // The file stays: a process that waits for its lock must not wait for a deleted file.
    if let Err(error) = pid_file.set_len(0) {
        tracing::debug!(%error, "cannot clear the supervisor's PID file");
    }
    outcome
}

/// Locks the supervisor's PID file, waiting for an older supervisor to exit.
async fn lock_pid_file(path: &Path, env: &Env) -> anyhow::Result<Flock<File>> {
    let started = env.clock.instant();
    loop {
        let file = OpenOptions::new().create(true).truncate(false).write(true).open(path);
        let file = file.with_context(|| format!("cannot write {}", path.display()))?;
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(pid_file) => return Ok(pid_file),
            Err(_) if env.clock.instant().since(started) < TAKEOVER_TIMEOUT => {}
            Err(_) => {
                bail!(
                    "another swarm daemon is running in the background; its PID is in {}",
                    path.display()
                )
            }
        }
        env.clock.sleep(POLL_INTERVAL).await;
    }
}

async fn restart(settings: &Settings, env: &Env) -> anyhow::Result<()> {
    // `setsid` fails only if this process is already a session leader, which is just as good.
    if let Err(error) = nix::unistd::setsid() {
        tracing::debug!(%error, "cannot create a new session with setsid");
    }
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut back_off = RESTART_BACKOFF;
    let mut locked_since = None;
    // The path is read once: after an update has replaced the file, the system returns a path that
    // does not exist.
    let program = std::env::current_exe().context("cannot find the path of this executable")?;
    loop {
        let started = env.clock.instant();
        let mut child = tokio::process::Command::new(&program)
            .args(args_with_flag_replaced("--supervise", None))
            .spawn()
            .context("cannot start the daemon")?;
        let pid = child.id().and_then(|pid| i32::try_from(pid).ok());
        let status = tokio::select! {
            status = child.wait() => status?,
            _ = terminate.recv() => return terminate_child(pid, &mut child).await,
            _ = interrupt.recv() => return terminate_child(pid, &mut child).await,
        };
        if status.success() {
            return Ok(());
        }
        let now = env.clock.instant();
        if now.since(started) > BACKOFF_RESET_UPTIME {
            back_off.reset();
        }
        locked_since = is_state_dir_locked(settings).then(|| locked_since.unwrap_or(now));
        if locked_since.is_some_and(|since| now.since(since) > TAKEOVER_TIMEOUT) {
            bail!(
                "another swarm daemon is using the state directory {}; stop it first",
                settings.state_dir.display()
            );
        }
        let pause = back_off.advance();
        tracing::error!(%status, pause_ms = pause.as_millis(), "the daemon failed; restarting it");
        tokio::select! {
            () = env.clock.sleep(pause) => {}
            _ = terminate.recv() => return Ok(()),
        }
    }
}

fn is_state_dir_locked(settings: &Settings) -> bool {
    let Ok(file) = File::open(settings.state_dir.join(super::LOCK_FILE)) else { return false };
    let locked = Flock::lock(file, FlockArg::LockExclusiveNonblock);
    locked.is_err_and(|(_, error)| error == nix::errno::Errno::EWOULDBLOCK)
}

async fn terminate_child(
    pid: Option<i32>,
    child: &mut tokio::process::Child,
) -> anyhow::Result<()> {
    if let Some(pid) = pid {
        kill(Pid::from_raw(pid), Signal::SIGTERM)?;
    }
    child.wait().await?;
    Ok(())
}

/// This process's arguments, with one flag replaced or removed.
fn args_with_flag_replaced(flag: &str, by: Option<&str>) -> Vec<String> {
    let arguments = std::env::args().skip(1).filter(|argument| argument != flag);
    arguments.chain(by.map(str::to_owned)).collect()
}

fn open_log(path: &Path) -> anyhow::Result<std::fs::File> {
    use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
    if let Some(dir) = path.parent() {
        let mut builder = std::fs::DirBuilder::new();
        builder
            .recursive(true)
            .mode(0o700)
            .create(dir)
            .with_context(|| format!("cannot create the state directory {}", dir.display()))?;
    }
    OpenOptions::new()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(path)
        .with_context(|| format!("cannot write the log {}", path.display()))
}
