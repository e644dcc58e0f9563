//! Freezes, thaws and kills a container through its cgroup, for when the engine does not.
//!
//! A pause can freeze an `exec` that is just starting, such as a health check. Docker Engine 20.10 holds a lock until that has
//! started, and then answers no request about the container any more, not even one to unpause or kill it.
//!
//! A process that waits for a dead disk can be neither frozen nor ended. With `SIGKILL` pending it never runs again, which counts
//! as its end.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::cgroups::Cgroup;
use super::{cgroups_of, is_process_of};
use crate::PauseState;

/// The cgroup that freezes a container's processes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Freezer {
    V1(PathBuf),
    V2(PathBuf),
}

impl Freezer {
    /// Finds the cgroup without asking the engine. Returns `None` if no process of the container is visible.
    pub fn find(container: &str) -> Option<Self> {
        processes_of(container).next().map(|(_, freezer)| freezer)
    }

    /// Parses the text of `/proc/PID/cgroup`.
    fn parse(cgroups: &str, container: &str) -> Option<Self> {
        Some(match Cgroup::parse(cgroups, "freezer", container)? {
            Cgroup::V1(path) => Self::V1(path),
            Cgroup::V2(path) => Self::V2(path),
        })
    }

    /// The file that sets the state, and the text for `state` in it.
    fn setting(&self, state: PauseState) -> (PathBuf, &'static str) {
        match (self, state) {
            (Self::V1(path), PauseState::Paused) => (path.join("freezer.state"), "FROZEN"),
            (Self::V1(path), PauseState::Resumed) => (path.join("freezer.state"), "THAWED"),
            (Self::V2(path), PauseState::Paused) => (path.join("cgroup.freeze"), "1"),
            (Self::V2(path), PauseState::Resumed) => (path.join("cgroup.freeze"), "0"),
        }
    }

    pub fn is_frozen(&self) -> bool {
        let (file, frozen) = self.setting(PauseState::Paused);
        std::fs::read_to_string(file).is_ok_and(|it| it.trim() == frozen)
    }

    /// Returns whether the kernel has accepted the state.
    pub fn set(&self, state: PauseState) -> bool {
        let (file, text) = self.setting(state);
        std::fs::write(file, text).is_ok()
    }
}

#[derive(Clone, Debug)]
pub struct ContainerProcess {
    container: String,
    pid: i64,
}

impl ContainerProcess {
    /// Finds one without asking the engine. Its descendants do not count, since they may have other namespaces.
    pub fn find(container: &str) -> Option<Self> {
        let parent_of = |pid: i64| {
            let status = std::fs::read(format!("/proc/{pid}/status")).ok()?;
            let status = String::from_utf8_lossy(&status);
            status.lines().find_map(|it| it.strip_prefix("PPid:"))?.trim().parse().ok()
        };
        let mut all = processes_of(container).map(|(pid, _)| i64::from(pid.as_raw()));
        let pid =
            all.find(|pid| parent_of(*pid).is_some_and(|it| !is_process_of(it, container)))?;
        Some(Self { container: container.to_owned(), pid })
    }

    pub fn exists(&self) -> bool {
        is_process_of(self.pid, &self.container)
    }

    /// Opens the process's network namespace, unless that is the host's.
    pub fn own_network_namespace(&self) -> Option<File> {
        let namespace = File::open(format!("/proc/{}/ns/net", self.pid)).ok()?;
        let inode = namespace.metadata().ok()?.ino();
        let of = |process: &str| {
            std::fs::metadata(format!("/proc/{process}/ns/net")).map(|it| it.ino()).ok()
        };
        (of("self")? != inode && of("1") != Some(inode) && self.exists()).then_some(namespace)
    }
}

/// Kills the processes of a container. Frozen ones do not run again before they end.
pub fn kill_container(container: &str) {
    let mut found = None;
    for (pid, freezer) in processes_of(container) {
        // This fails if the process has ended meanwhile.
        kill(pid, Signal::SIGKILL).ok();
        found = Some(freezer);
    }
    // Under cgroup v1, a frozen process ends only once it is thawed.
    if let Some(freezer) = found {
        freezer.set(PauseState::Resumed);
    }
}

fn processes_of(container: &str) -> impl Iterator<Item = (Pid, Freezer)> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(move |entry| {
        let pid: i32 = entry.file_name().to_str()?.parse().ok()?;
        Some((Pid::from_raw(pid), Freezer::parse(&cgroups_of(pid.into()).ok()?, container)?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cgroup_is_that_of_the_whole_container_and_of_nothing_else() {
        let id = "db".repeat(32);
        let hybrid =
            format!("7:cpu,cpuacct:/docker/{id}\n6:freezer:/docker/{id}\n0::/docker/{id}\n");
        let v1 = Freezer::V1(format!("/sys/fs/cgroup/freezer/docker/{id}").into());
        assert_eq!(Freezer::parse(&hybrid, &id), Some(v1));
        let nested = format!("0::/system.slice/docker-{id}.scope/init.scope\n");
        let v2 = Freezer::V2(format!("/sys/fs/cgroup/system.slice/docker-{id}.scope").into());
        assert_eq!(Freezer::parse(&nested, &id), Some(v2));
        for other in ["", "db", &"ab".repeat(32)] {
            assert_eq!(Freezer::parse(&hybrid, other), None);
        }
    }
}
