//! Kills a task when its lease expires while the daemon and the watchdog both hang or are gone.
//!
//! The kernel's packet deadline does not stop writes to a mount, and the kernel has no timer that kills another process's
//! container. So a shell sleeps until the deadline. It shares no executable, name or cgroup with the daemon, and outlives a
//! `pkill -9 -f swarm` and a `systemctl kill swarm`. The deadline is in a file, through which a later watchdog takes over.
//!
//! `F_SETSIG` is no alternative: a container's process 1 ignores a `SIGKILL` that comes from it.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::process::Stdio;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use swarm_env::{Env, Instant, files, helper_process};
use swarm_runtime::docker::is_container_id;
use tokio::process::Child;

use crate::fencing::leader_timeout::uptime;

const SCRIPT: &str = include_str!("kill_timer.sh");

#[derive(Debug)]
pub(super) struct KillTimer {
    file: PathBuf,
    shell: Option<Child>,
    state: TimerState,
}

#[derive(Debug, PartialEq, Eq)]
enum TimerState {
    /// An earlier watchdog may have set the timer.
    Unknown,
    Cancelled,
    Set(Instant, BTreeSet<String>),
}

impl KillTimer {
    pub(super) const fn new(file: PathBuf) -> Self {
        Self { file, shell: None, state: TimerState::Unknown }
    }

    /// Has the containers killed within 2 s after a deadline. After an error, no earlier deadline remains in force.
    pub(super) fn set(
        &mut self,
        containers: &BTreeSet<String>,
        deadline: Instant,
        env: &Env,
    ) -> io::Result<()> {
        let wanted = TimerState::Set(deadline, containers.clone());
        // A sleeping shell would not notice an earlier deadline.
        let is_earlier = matches!(self.state, TimerState::Set(known, _) if deadline < known);
        let is_running = self.shell.as_mut().is_some_and(|it| matches!(it.try_wait(), Ok(None)));
        if is_earlier || !is_running {
            self.shell = None;
        }
        if self.state == wanted && self.shell.is_some() {
            return Ok(());
        }
        self.state = wanted;
        self.write(containers, deadline, env).inspect_err(|_| self.cancel())
    }

    pub(super) fn cancel(&mut self) {
        if self.state != TimerState::Cancelled && files::remove(&self.file).is_ok() {
            self.state = TimerState::Cancelled;
        }
        if let Some(shell) = self.shell.take()
            && let Some(Ok(group)) = shell.id().map(i32::try_from)
        {
            killpg(Pid::from_raw(group), Signal::SIGKILL).ok();
        }
    }

    fn write(
        &mut self,
        containers: &BTreeSet<String>,
        deadline: Instant,
        env: &Env,
    ) -> io::Result<()> {
        let timeout = deadline.since(env.clock.instant());
        let now = uptime(env).ok_or_else(|| io::Error::other("cannot read /proc/uptime"))?;
        let deadline = now.saturating_add(timeout).as_secs().saturating_add(1);
        let shell = self.shell.take().map_or_else(|| self.spawn(), Ok)?;
        let shell = self.shell.insert(shell);
        let ids: Vec<_> =
            containers.iter().map(String::as_str).filter(|it| is_container_id(it)).collect();
        let line = format!("{} {deadline} {}\n", shell.id().unwrap_or_default(), ids.join(" "));
        // The file need not survive a reboot, so it is not synced.
        let temporary = self.file.with_extension("new");
        std::fs::write(&temporary, line)?;
        std::fs::rename(&temporary, &self.file)?;
        // A new shell first waits for the end of its input.
        shell.stdin = None;
        Ok(())
    }

    fn spawn(&self) -> io::Result<Child> {
        let mut command = helper_process::detached("/bin/sh");
        command.args(["-c", r#"eval "$SCRIPT""#, "lease-timer"]).stdin(Stdio::piped());
        command.env("SCRIPT", SCRIPT).env("DEADLINE_FILE", &self.file);
        let shell = command.envs(std::env::var_os("PATH").map(|it| ("PATH", it))).spawn()?;
        if let Some(pid) = shell.id() {
            leave_daemon_cgroup(pid);
        }
        Ok(shell)
    }
}

/// Moves a process to the root of the hierarchies by which systemd tracks, freezes and limits a unit, so that it survives
/// `systemctl kill swarm`. A host has only some of them, and a daemon in a container may write to none.
fn leave_daemon_cgroup(pid: u32) {
    for hierarchy in ["", "unified/", "systemd/", "freezer/", "pids/", "memory/"] {
        let procs = format!("/sys/fs/cgroup/{hierarchy}cgroup.procs");
        if let Ok(mut file) = std::fs::File::options().write(true).open(procs) {
            io::Write::write_all(&mut file, pid.to_string().as_bytes()).ok();
        }
    }
}
