//! Reads the kernel's limits, and how much of them is used, from the files of proc(5).

use std::path::Path;

use swarm_health::nodes::shortage::{HostResource, HostResourceReading};

/// The number of memory cgroups that cgroup v1 supports.
const MAX_MEMORY_CGROUPS: u64 = 65_535;

/// Returns the readings for which the kernel has files. `mounts` is the content of `mountinfo`.
pub(super) fn readings(
    read: impl Fn(&str) -> Option<String>,
    mounts: &str,
) -> Vec<HostResourceReading> {
    // Returns the numbers of the first line that has a prefix.
    let numbers_in = |text: &str, prefix: &str| -> Option<Vec<u64>> {
        let line = text.lines().find_map(|line| line.trim_start().strip_prefix(prefix))?;
        Some(line.split([' ', '\t', '/']).filter_map(|it| it.parse().ok()).collect())
    };
    let numbers = |path: &str, prefix| numbers_in(&read(&format!("/proc/{path}"))?, prefix);
    let nth = |path, prefix, index: usize| numbers(path, prefix)?.get(index).copied();
    let sysctl = |name: &str| numbers(&format!("sys/{name}"), "")?.first().copied();
    let memory = || {
        let text = read("/proc/meminfo")?;
        let bytes = |key| Some(numbers_in(&text, key)?.first()? << 10);
        let limit = bytes("MemTotal:")? + bytes("SwapTotal:")?;
        Some((limit.saturating_sub(bytes("MemAvailable:")? + bytes("SwapFree:")?), limit))
    };
    let process_ids = sysctl("kernel/pid_max").min(sysctl("kernel/threads-max"));
    let conntrack = |name| sysctl(&format!("net/netfilter/nf_conntrack_{name}"));
    let pair = |numbers: Vec<u64>, used, limit| Some((*numbers.get(used)?, *numbers.get(limit)?));
    let cgroups = numbers("cgroups", "memory").filter(|it| it.first().is_some_and(|id| *id > 0));
    let used_and_limit = [
        (HostResource::Memory, memory()),
        // The load averages are no integers, so the second number is that of all threads.
        (HostResource::ProcessIds, nth("loadavg", "", 1).zip(process_ids)),
        (HostResource::OpenFiles, numbers("sys/fs/file-nr", "").and_then(|it| pair(it, 0, 2))),
        (HostResource::TrackedConnections, conntrack("count").zip(conntrack("max"))),
        (HostResource::KernelKeys, numbers("key-users", "0:").and_then(|it| pair(it, 3, 4))),
        (HostResource::Terminals, sysctl("kernel/pty/nr").zip(sysctl("kernel/pty/max"))),
        (HostResource::Mounts, mounts.lines().count().try_into().ok().zip(sysctl("fs/mount-max"))),
        (
            HostResource::MemoryCgroups,
            cgroups.and_then(|it| Some((*it.get(1)?, MAX_MEMORY_CGROUPS))),
        ),
    ];
    let reading = |(resource, amounts): (_, Option<(u64, u64)>)| {
        let (used, limit) = amounts?;
        Some(HostResourceReading { resource, limit, free: limit.saturating_sub(used) })
    };
    used_and_limit.into_iter().filter_map(reading).collect()
}

/// Whether the file system of a path is read-only as a whole. A read-only mount of it may be one in the daemon's namespace only.
pub(super) fn is_read_only(mounts: &str, path: &Path) -> bool {
    let containing = mounts.lines().filter_map(|line| {
        let point = line.split(' ').nth(4)?.replace("\\040", " ");
        path.starts_with(&point).then(|| (point.len(), line.rsplit(' ').next().unwrap_or_default()))
    });
    // Of several mounts at one point, the last hides the others.
    let options = containing.max_by_key(|(length, _)| *length).map_or("", |(_, it)| it);
    options.split(',').any(|it| matches!(it, "ro" | "emergency_ro"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_read_from_the_files_that_exist() {
        let read = |path: &str| {
            let text = match path.strip_prefix("/proc/")? {
                "meminfo" => {
                    "MemTotal: 1000 kB\nMemAvailable:  30 kB\nSwapTotal: 24 kB\nSwapFree: 2 kB"
                }
                "loadavg" => "0.20 0.18 12.00 3/32700 11206\n",
                "sys/kernel/pid_max" => "32768\n",
                "sys/kernel/threads-max" => "60000\n",
                "sys/fs/file-nr" => "990\t0\t1000\n",
                "key-users" => {
                    "  100:     1 1/1 1/200 9/20000\n    0:   205 204/204 198/200 3900/25000\n"
                }
                "cgroups" => "#subsys_name\thierarchy\tnum_cgroups\tenabled\nmemory\t0\t70000\t1\n",
                "sys/fs/mount-max" => "100\n",
                _ => return None,
            };
            Some(text.to_owned())
        };
        let found: Vec<_> =
            readings(read, "a\nb\n").into_iter().map(|it| (it.resource, it.free)).collect();
        let expected = [
            (HostResource::Memory, 32 << 10),
            (HostResource::ProcessIds, 68),
            (HostResource::OpenFiles, 10),
            (HostResource::KernelKeys, 2),
            (HostResource::Mounts, 98),
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn only_the_innermost_file_system_and_its_own_options_count() {
        let mounts = "1 0 8:1 / / rw - ext4 /dev/a ro,errors=remount-ro\n\
                      2 1 8:2 / /var ro shared:1 - ext4 /dev/b rw,errors=remount-ro\n\
                      3 2 8:3 / /var/my\\040data rw - ext4 /dev/c rw,emergency_ro";
        let found = ["/variable", "/var/lib", "/var/my data/x"]
            .map(|it| is_read_only(mounts, Path::new(it)));
        assert_eq!(found, [true, false, true]);
    }
}
