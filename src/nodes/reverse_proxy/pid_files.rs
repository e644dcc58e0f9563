//! Records the proxy processes of this node, which outlive their daemon, and signals them. There may be several: one serves
//! new connections, and earlier ones finish theirs.

use std::io;
use std::path::Path;

use nix::fcntl::{Flock, FlockArg};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use swarm_env::files;

/// The file with the PID of the newest proxy process. Daemons of all releases write it and read it.
const NEWEST_PID_FILE: &str = "front.pid";
/// The file that lists all proxy processes, one per line: the PID, and after a space the signal that makes it drain.
const ALL_PIDS_FILE: &str = "proxy.pids";
/// The file that is locked while that list is changed.
const LOCK_FILE: &str = "proxy.lock";

/// A running proxy process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RecordedProxyProcess {
    pid: Pid,
    /// The signal that makes the process drain: SIGUSR1, or SIGTERM for a process of a release that SIGUSR1 would kill.
    handover_signal: Signal,
}

/// Adds a new proxy process to the PID files.
pub(super) fn record(run_dir: &Path, pid: u32) -> io::Result<()> {
    let lock = std::fs::File::create(run_dir.join(LOCK_FILE))?;
    let _lock = Flock::lock(lock, FlockArg::LockExclusive).map_err(|(_, error)| error)?;
    let earlier = running(run_dir).into_iter().filter(|it| !it.has_pid(pid));
    let mut lines: Vec<_> =
        earlier.map(|it| format!("{} {}", it.pid, it.handover_signal)).collect();
    lines.push(format!("{pid} {}", Signal::SIGUSR1));
    files::replace(&run_dir.join(ALL_PIDS_FILE), lines.join("\n").as_bytes())?;
    files::replace(&run_dir.join(NEWEST_PID_FILE), pid.to_string().as_bytes())
}

/// Tells all proxy processes except `successor` to finish their connections and exit.
pub(super) fn hand_over_to(run_dir: &Path, successor: Option<u32>) {
    for process in running(run_dir) {
        if successor.is_none_or(|pid| !process.has_pid(pid)) {
            process.send(process.handover_signal);
        }
    }
}

/// Tells all proxy processes to exit within their stop timeout.
pub(super) fn stop_all(run_dir: &Path) {
    running(run_dir).into_iter().for_each(|process| process.send(Signal::SIGTERM));
}

/// Stops the proxy processes of a node that has left the cluster.
pub fn stop_leftover_process(run_dir: &Path) {
    stop_all(run_dir);
    for name in [NEWEST_PID_FILE, ALL_PIDS_FILE, LOCK_FILE] {
        if let Err(error) = files::remove(&run_dir.join(name)) {
            tracing::warn!(%error, "cannot remove a PID file of the reverse proxy");
        }
    }
}

fn running(run_dir: &Path) -> Vec<RecordedProxyProcess> {
    let read = |name| std::fs::read_to_string(run_dir.join(name)).unwrap_or_default();
    let mut processes = parse(&read(ALL_PIDS_FILE), &read(NEWEST_PID_FILE));
    processes.retain(|it| {
        let command_line = std::fs::read(format!("/proc/{}/cmdline", it.pid));
        command_line.is_ok_and(|line| line.ends_with(b"/proc/self/exe\0front\0"))
    });
    processes
}

/// Parses the two PID files: the list of all proxy processes, and the PID of the newest one. A process that is only in
/// the `newest` file was started by an earlier release.
fn parse(all: &str, newest: &str) -> Vec<RecordedProxyProcess> {
    let process = |line: &str| {
        let (pid, signal) = line.split_once(' ')?;
        let (pid, handover_signal) = (Pid::from_raw(pid.parse().ok()?), signal.parse().ok()?);
        Some(RecordedProxyProcess { pid, handover_signal })
    };
    let mut processes: Vec<_> = all.lines().filter_map(process).collect();
    if let Ok(pid) = newest.trim().parse().map(Pid::from_raw)
        && processes.iter().all(|it| it.pid != pid)
    {
        processes.push(RecordedProxyProcess { pid, handover_signal: Signal::SIGTERM });
    }
    processes
}

impl RecordedProxyProcess {
    fn has_pid(self, pid: u32) -> bool {
        u32::try_from(self.pid.as_raw()) == Ok(pid)
    }

    fn send(self, signal: Signal) {
        // A stopped process handles the signal only once it continues.
        if let Err(error) = kill(self.pid, signal).and_then(|()| kill(self.pid, Signal::SIGCONT)) {
            tracing::debug!(%error, "cannot signal a reverse proxy process; it has probably exited");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_of_an_earlier_release_is_drained_with_sigterm() {
        let signals = |all, newest| {
            let processes = parse(all, newest).into_iter();
            processes.map(|it| (it.pid.as_raw(), it.handover_signal)).collect::<Vec<_>>()
        };
        assert_eq!(signals("", "7"), [(7, Signal::SIGTERM)]);
        let both = [(7, Signal::SIGTERM), (8, Signal::SIGUSR1)];
        assert_eq!(signals("7 SIGTERM\n8 SIGUSR1", "8"), both);
        assert_eq!(signals("8 SIGUSR1", "9"), [(8, Signal::SIGUSR1), (9, Signal::SIGTERM)]);
        assert_eq!(signals("nonsense", ""), []);
    }
}
