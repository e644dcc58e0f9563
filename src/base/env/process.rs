//! This process: the kernel's data about it, for the metrics page, and its limits.

use std::time::Duration;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ProcessUsage {
    /// CPU time in user and kernel mode.
    pub cpu: Duration,
    /// Bytes of physical memory.
    pub resident: u64,
    /// Bytes of address space.
    pub virtual_memory: u64,
    pub threads: u64,
    /// Number of open file descriptors.
    pub open_fds: u64,
    /// The limit on the number of open file descriptors.
    pub max_fds: u64,
    /// Start time in seconds since 1970.
    pub started: u64,
}

/// A guard that kills a command's process group if it is dropped before the command ends.
#[derive(Debug)]
pub struct ProcessGroupGuard(Option<Pid>);

impl ProcessGroupGuard {
    /// Creates the guard for a child process that was started in a process group of its own.
    pub fn of(command: &tokio::process::Child) -> Self {
        Self(command.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw))
    }

    /// Disarms the guard after the command has ended, so that the rest of the group keeps running.
    pub fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for ProcessGroupGuard {
    fn drop(&mut self) {
        if let Some(pid) = self.0 {
            // The kill fails if the command has ended just now.
            killpg(pid, Signal::SIGKILL).ok();
        }
    }
}

/// Prepares a reverse proxy process: raises its open file limit to the hard limit, and makes the OOM killer choose it
/// before the node's daemon. Both may fail, and the proxy works without them.
pub fn tune_for_proxy() {
    std::fs::write("/proc/self/oom_score_adj", "500").ok();
    raise_open_file_limit();
}

/// Raises the limit on open files to the hard limit, if possible. Each connection takes one.
pub fn raise_open_file_limit() {
    if let Ok((_, most)) = getrlimit(Resource::RLIMIT_NOFILE) {
        setrlimit(Resource::RLIMIT_NOFILE, most, most).ok();
    }
}

/// The current usage of this process; `None` if the kernel's data cannot be read.
pub fn usage() -> Option<ProcessUsage> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    let boot = std::fs::read_to_string("/proc/stat").ok()?;
    let boot = boot.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()?;
    let limits = std::fs::read_to_string("/proc/self/limits").ok()?;
    use nix::unistd::SysconfVar;
    let (ticks, page) = (sysconf(SysconfVar::CLK_TCK)?, sysconf(SysconfVar::PAGE_SIZE)?);
    let usage = parse(&stat, ticks, page, boot)?;
    // The count includes the descriptor that reads the directory.
    let open_fds = std::fs::read_dir("/proc/self/fd").ok()?.count().saturating_sub(1);
    let max_fds = max_fds(&limits).unwrap_or_default();
    Some(ProcessUsage { open_fds: u64::try_from(open_fds).ok()?, max_fds, ..usage })
}

fn sysconf(name: nix::unistd::SysconfVar) -> Option<u64> {
    nix::unistd::sysconf(name).ok().flatten().and_then(|value| u64::try_from(value).ok())
}

/// Parses the content of `/proc/self/stat`. The fields begin after the last closing parenthesis, because the process name
/// before it may contain parentheses.
fn parse(stat: &str, ticks: u64, page: u64, boot: u64) -> Option<ProcessUsage> {
    let (_, rest) = stat.rsplit_once(')')?;
    let fields: Vec<&str> = rest.split_whitespace().collect();
    // proc(5) numbers the fields after the name from 3 (the state).
    let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
    let (used, started) = (field(14)? + field(15)?, field(22)?);
    let ticks = ticks.max(1);
    Some(ProcessUsage {
        cpu: Duration::from_millis(used.saturating_mul(1000) / ticks),
        threads: field(20)?,
        virtual_memory: field(23)?,
        resident: field(24)?.saturating_mul(page),
        started: boot + started / ticks,
        ..ProcessUsage::default()
    })
}

fn max_fds(limits: &str) -> Option<u64> {
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stat_line_is_parsed_whatever_the_process_name() {
        let stat = "42 (a) b)) S 1 42 42 0 -1 4194560 100 0 0 0 250 50 0 0 20 0 7 0 1000 8192000 \
                    300 18446744073709551615 1 1 0 0 0 0 0 0 0 0 0 0 17 1 0 0 0 0 0";
        let usage = parse(stat, 100, 4096, 1_000_000).unwrap();
        assert_eq!(usage.cpu, Duration::from_secs(3));
        assert_eq!((usage.threads, usage.resident), (7, 300 * 4096));
        assert_eq!((usage.virtual_memory, usage.started), (8_192_000, 1_000_010));
        assert_eq!(max_fds("Limit Soft Hard\nMax open files   1024   4096  files\n"), Some(1024));
    }

    #[test]
    fn usage_of_this_process_is_read() {
        let usage = usage().unwrap();
        assert!(usage.resident > 1 << 20 && usage.threads >= 1 && usage.open_fds >= 3, "{usage:?}");
        assert!(usage.max_fds >= usage.open_fds && usage.started > 1_500_000_000, "{usage:?}");
    }
}
