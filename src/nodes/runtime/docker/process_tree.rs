//! Kills a timed-out command in a container together with its descendants, without leaving zombies.
//!
//! If a shell and its child are killed together, the child passes to the container's first process, which rarely reaps
//! children that it did not start. So all processes are stopped, and then killed from the leaves up. Each parent continues
//! only until it has reaped its child.

use std::collections::BTreeSet;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use swarm_env::Clock;

/// How long to wait for a process to be suspended by SIGSTOP, or to reap a killed child, while a process tree is being
/// killed.
const STEP_TIMEOUT: Duration = Duration::from_millis(200);
/// How long the processes of a process tree are killed one by one. Any that remain after this time are killed together.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(2);

/// The fields of `/proc/PID/stat` that describe a process's state and relatives.
struct ProcessStatus {
    state: char,
    parent: Pid,
    session: Pid,
}

impl ProcessStatus {
    fn read(pid: Pid) -> Option<Self> {
        let stat = std::fs::read(format!("/proc/{pid}/stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        // The program's name comes first, in parentheses, and may contain any character.
        let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
        let state = fields.next()?.chars().next()?;
        let parent = Pid::from_raw(fields.next()?.parse().ok()?);
        let session = Pid::from_raw(fields.nth(1)?.parse().ok()?);
        Some(Self { state, parent, session })
    }
}

/// Returns the processes in the session that an exec'd command leads, including those that have outlived the command.
pub(super) fn session_members(leader: Pid) -> Vec<Pid> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let all = entries.filter_map(|it| it.file_name().to_str()?.parse().ok().map(Pid::from_raw));
    all.filter(|pid| {
        *pid == leader || ProcessStatus::read(*pid).is_some_and(|it| it.session == leader)
    })
    .collect()
}

/// Kills processes and all their descendants. Blocks the thread for at most a few seconds.
pub(super) fn kill_with_descendants(clock: &dyn Clock, processes: &[Pid]) {
    let deadline = clock.instant().after(TOTAL_TIMEOUT);
    let has_no_parent_here =
        |pid: &Pid| ProcessStatus::read(*pid).is_some_and(|it| !processes.contains(&it.parent));
    let roots: Vec<Pid> = processes.iter().copied().filter(has_no_parent_here).collect();
    let mut unreaped = BTreeSet::new();
    loop {
        let tree = stop_tree(clock, &roots);
        // Descendants come after their ancestors, so the last entry is a leaf.
        let leaf = tree.iter().rev().find(|(pid, _)| !unreaped.contains(pid));
        let Some(&(child, Some(parent))) = leaf.filter(|_| clock.instant() < deadline) else {
            // Without `/proc/PID/task/TID/children` in the kernel, the tree consists of its roots only.
            let left = processes.iter().copied().filter(|pid| {
                ProcessStatus::read(*pid).is_some_and(|it| processes.contains(&it.parent))
            });
            let all: Vec<Pid> = tree.iter().map(|(pid, _)| *pid).chain(left).collect();
            all.into_iter().for_each(|pid| signal(pid, Signal::SIGKILL));
            return;
        };
        signal(child, Signal::SIGKILL);
        signal(parent, Signal::SIGCONT);
        if !wait_until(clock, || kill(child, None).is_err()) {
            unreaped.insert(child);
        }
        signal(parent, Signal::SIGSTOP);
    }
}

/// Suspends processes and their descendants with SIGSTOP. Returns the suspended processes, ancestors first, each with its
/// parent if that was suspended too.
fn stop_tree(clock: &dyn Clock, roots: &[Pid]) -> Vec<(Pid, Option<Pid>)> {
    let mut tree: Vec<(Pid, Option<Pid>)> = roots.iter().map(|pid| (*pid, None)).collect();
    let deadline = clock.instant().after(TOTAL_TIMEOUT);
    let mut next = 0;
    while let Some((pid, _)) = tree.get(next).copied() {
        signal(pid, Signal::SIGSTOP);
        // A process that still runs may start another child. One in uninterruptible sleep (`D`) stops when it wakes.
        wait_until(clock, || {
            clock.instant() >= deadline
                || ProcessStatus::read(pid).is_none_or(|it| !matches!(it.state, 'R' | 'S'))
        });
        tree.extend(children(pid).into_iter().map(|child| (child, Some(pid))));
        next += 1;
    }
    tree
}

fn children(pid: Pid) -> Vec<Pid> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let lists = threads.filter_map(|it| std::fs::read_to_string(it.path().join("children")).ok());
    let list = lists.collect::<Vec<_>>().join(" ");
    list.split_whitespace().filter_map(|pid| pid.parse().ok().map(Pid::from_raw)).collect()
}

fn signal(pid: Pid, signal: Signal) {
    // This fails if the process has ended meanwhile.
    kill(pid, signal).ok();
}

/// Polls a condition, and returns whether it became true within [`STEP_TIMEOUT`]. It does not sleep between polls: a
/// shell that was resumed to reap a killed child must be suspended again before it starts its next command.
fn wait_until(clock: &dyn Clock, condition: impl Fn() -> bool) -> bool {
    let deadline = clock.instant().after(STEP_TIMEOUT);
    while !condition() {
        if clock.instant() >= deadline {
            return false;
        }
        std::hint::spin_loop();
    }
    true
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use swarm_env::Env;

    use super::*;

    #[test]
    fn descendants_are_reaped_by_their_parents_before_these_are_killed() {
        let clock = Env::system().clock;
        let script = "sleep 600 | sh -c 'setsid sleep 600; read never'; read never";
        let mut shell = Command::new("sh")
            .args(["-c", script])
            .stdin(std::process::Stdio::piped())
            .spawn()
            .unwrap();
        let root = Pid::from_raw(shell.id().try_into().unwrap());
        let descendants = || -> Vec<Pid> {
            children(root)
                .into_iter()
                .flat_map(|pid| children(pid).into_iter().chain([pid]))
                .collect()
        };
        assert!((0..100).any(|_| wait_until(&*clock, || descendants().len() == 3)));
        let before = descendants();
        assert_eq!(session_members(root), [root]);
        kill_with_descendants(&*clock, &[root]);
        let left: Vec<_> =
            before.into_iter().filter(|pid| ProcessStatus::read(*pid).is_some()).collect();
        assert_eq!(left, []);
        assert!(!shell.wait().unwrap().success());
    }
}
