//! The helper processes that outlive the daemon: starts and finds them, and tells a hung one from a busy one.
//!
//! | the daemon reaches it by | type | processes |
//! |---|---|---|
//! | a socket pair, so each daemon starts its own | [`HelperChild`] | reverse proxy, DNS fallback |
//! | a socket file, so the next daemon continues with it | [`HelperSupervisor`] | overlay helpers, lease watchdog, API relay |
//!
//! Both exchange lines of JSON ([`JsonChannel`]). The callers decide only when a process is needed, and what to tell it.
//!
//! If the state and run directories are removed from a node that has not left, the DNS fallback exits within a second, and the
//! lease watchdog within 30 s. The others may run until a reboot.
//!
//! The overlay helpers (the IPv6 proxy, the NAT relay and the userspace tunnel) are replaced about 1 s after an exit. One that
//! hangs is replaced after about 3 s if a signal has stopped it, and otherwise at the next full check of the network. Other
//! nodes can take 15 s to reconnect to a new tunnel or relay. The lease watchdog is replaced within 3 s.

mod channel;
mod child;
mod supervisor;

use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::net::UnixStream;
use tokio::process::Command;

pub use self::channel::{JsonChannel, JsonReceiver, control_socket, receive_command};
pub use self::child::{HelperChild, RestartDelay};
pub use self::supervisor::HelperSupervisor;
use crate::{Clock, files};

/// The interval at which a process that has not replied is observed.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(400);
/// The number of consecutive intervals without activity after which such a process hangs. They are counted, not timed,
/// so that a pause of the observer or of the whole host is one interval.
const INACTIVE_INTERVALS: u32 = 3;
/// How long a killed process may take to release its sockets and devices.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The user ID and group ID of `nobody`.
pub const NOBODY: u32 = 65_534;

/// Prepares the process `swarm NAME`, of the daemon's own version.
pub fn command(name: &str) -> Command {
    let mut command = detached("/proc/self/exe");
    command.arg(name);
    command
}

/// Prepares a process that inherits neither environment, working directory, standard streams nor process group.
pub fn detached(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env_clear().current_dir("/").process_group(0);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command
}

/// Lets a process run as another user and group, if this one is root.
fn run_as(command: &mut Command, id: u32) {
    if nix::unistd::geteuid().is_root() {
        command.uid(id).gid(id);
    }
}

/// A helper process, by its PID. It may be the child of an earlier daemon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HelperProcess(pub u32);

/// The fields of a thread's `stat` file that show its activity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ThreadStat {
    /// The state's letter in proc(5).
    state: char,
    cpu_ticks: u64,
}

impl HelperProcess {
    /// Returns the process that a PID file names, if it still runs `swarm COMMAND`.
    pub fn find(pid_file: &Path, command: &str) -> Option<Self> {
        let pid = std::fs::read_to_string(pid_file).ok()?.parse().ok()?;
        let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
        (line.split('\0').nth(1) == Some(command)).then_some(Self(pid))
    }

    /// Returns the process that listens on the other end of a connection.
    pub fn of_peer(stream: &UnixStream) -> Option<Self> {
        let pid = stream.peer_cred().ok()?.pid()?;
        u32::try_from(pid).ok().filter(|it| *it > 0).map(Self)
    }

    /// Writes the process's PID file.
    pub fn record(self, pid_file: &Path) -> io::Result<()> {
        files::replace(pid_file, self.0.to_string().as_bytes())
    }

    /// Whether the process has exited, or has been stopped by a signal. This check is cheap, and does not wake it.
    pub fn is_stopped(self) -> bool {
        let main = PathBuf::from(format!("/proc/{0}/task/{0}", self.0));
        // The read also fails if this process can open no more files.
        ThreadStat::read(&main)
            .map_or_else(|| !main.exists(), |it| matches!(it.state, 'T' | 'Z' | 'X'))
    }

    /// Kills the process once it has been inactive for over a second, and only then completes. The caller waits for a reply
    /// from the process meanwhile. One that computes, or waits for a processor or a disk, is busy and is never killed.
    pub async fn kill_when_hung(self, clock: &dyn Clock) {
        let (mut before, mut inactive) = (None, 0);
        while inactive < INACTIVE_INTERVALS {
            clock.sleep(SAMPLE_INTERVAL).await;
            let ticks = ticks_while_inactive(&self.threads());
            inactive = if ticks.is_some() && ticks == before { inactive + 1 } else { 0 };
            before = ticks;
        }
        tracing::warn!(pid = self.0, "a helper process does not respond; killing it");
        self.kill();
    }

    /// Sends SIGKILL, which also ends a stopped process. Returns whether the process was still there.
    pub fn kill(self) -> bool {
        i32::try_from(self.0)
            .is_ok_and(|pid| pid > 0 && kill(Pid::from_raw(pid), Signal::SIGKILL).is_ok())
    }

    /// Waits up to a second for all threads of the process to exit.
    pub async fn wait_for_exit(self, clock: &dyn Clock) {
        let deadline = clock.instant().after(EXIT_TIMEOUT);
        while self.threads().iter().any(|it| it.state != 'Z') && clock.instant() < deadline {
            clock.sleep(EXIT_POLL_INTERVAL).await;
        }
    }

    fn threads(self) -> Vec<ThreadStat> {
        let entries = std::fs::read_dir(format!("/proc/{}/task", self.0)).into_iter().flatten();
        entries.filter_map(|it| ThreadStat::read(&it.ok()?.path())).collect()
    }
}

impl ThreadStat {
    fn read(dir: &Path) -> Option<Self> {
        Self::parse(&std::fs::read_to_string(dir.join("stat")).ok()?)
    }

    fn parse(stat: &str) -> Option<Self> {
        let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
        let state = fields.next()?.chars().next()?;
        let times = fields.skip(10).take(2).map(|it| it.parse::<u64>().ok());
        Some(Self { state, cpu_ticks: times.sum::<Option<u64>>()? })
    }
}

/// Returns the CPU time of a process's threads; `None` if one is runnable or waits for a disk, or if none could be read.
fn ticks_while_inactive(threads: &[ThreadStat]) -> Option<u64> {
    let is_busy = threads.iter().any(|it| matches!(it.state, 'R' | 'D'));
    (!is_busy && !threads.is_empty()).then(|| threads.iter().map(|it| it.cpu_ticks).sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_waits_for_a_processor_or_a_disk_is_not_inactive() {
        let ticks = |states: &str| {
            let stat = |it| format!("42 (a) b) {it} 1 42 42 0 -1 4194560 100 0 0 0 250 50 7 7 20");
            let threads = states.chars().map(|it| ThreadStat::parse(&stat(it)).unwrap());
            ticks_while_inactive(&threads.collect::<Vec<_>>())
        };
        assert_eq!(["TT", "S"].map(ticks), [Some(600), Some(300)]);
        assert_eq!(["SR", "DS", ""].map(ticks), [None; 3]);
    }
}
