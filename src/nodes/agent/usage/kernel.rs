//! Reads resource usage from files of the kernel: control groups of both versions, network
//! interfaces, and the machine.
//!
//! See cgroups(7), and `cgroup-v1` and `cgroup-v2.rst` in the kernel's `Documentation/admin-guide`.
//! `HostInfo` reads the files; this module parses them. Values that a kernel does not count are
//! zero.

use std::path::Path;

use swarm_domain::node::usage::{Disk, Usage};
use swarm_domain::task::ContainerStatus;
use swarm_env::HostInfo;

/// Nanoseconds per tick of `/proc/stat`: the kernel reports 100 ticks a second to user space.
const NANOS_PER_TICK: u64 = 10_000_000;
/// Name prefixes of virtual network interfaces. Their traffic is left out of the host's total, so that traffic which also
/// passes another interface is not counted twice.
const VIRTUAL_INTERFACE_PREFIXES: [&str; 9] =
    ["lo", "veth", "docker", "br", "virbr", "ov", "vx", "bond", "tun"];

/// Mounted hierarchies of control groups.
#[derive(Debug, Default)]
pub(super) struct CgroupMounts(Vec<CgroupMount>);

#[derive(Debug)]
struct CgroupMount {
    /// The path of the cgroup that is the root of this cgroup file system mount, relative to the root of the cgroup
    /// hierarchy.
    root: String,
    point: String,
    /// The options of a cgroup v1 mount, which name the hierarchy's controllers; `None` for cgroup v2.
    controllers: Option<String>,
}

/// The directory of a control group in the hierarchy of one controller.
#[derive(Clone, Debug, PartialEq, Eq)]
enum CgroupDirectory {
    V1(String),
    V2(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ContainerCgroups {
    /// The engine's id of the container, which names its control groups.
    id: String,
    pid: i64,
    cpu: Option<CgroupDirectory>,
    memory: Option<CgroupDirectory>,
    io: Option<CgroupDirectory>,
    pids: Option<CgroupDirectory>,
}

impl CgroupMounts {
    /// Parses the content of `/proc/self/mountinfo` to find the mounted cgroup hierarchies.
    pub(super) fn parse(text: &str) -> Self {
        let mount = |line: &str| {
            let (place, kind) = line.split_once(" - ")?;
            let mut place = place.split(' ').skip(3);
            let (root, point) = (place.next()?.to_owned(), place.next()?.to_owned());
            let mut kind = kind.split(' ');
            let controllers = match kind.next()? {
                "cgroup" => Some(kind.nth(1)?.to_owned()),
                "cgroup2" => None,
                _ => return None,
            };
            Some(CgroupMount { root, point, controllers })
        };
        Self(text.lines().filter_map(mount).collect())
    }

    /// The directory of a process's cgroup for one controller; `groups` is the content of `/proc/PID/cgroup`. If no
    /// cgroup v1 hierarchy has the controller, the v2 hierarchy is used.
    fn folder(&self, groups: &str, controller: &str) -> Option<CgroupDirectory> {
        let names = |list: &str| list.split(',').any(|name| name == controller);
        let mut lines = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let first = lines.clone().find(|(list, _)| names(list));
        let (list, group) = first.or_else(|| lines.find(|(list, _)| list.is_empty()))?;
        // A later mount hides earlier mounts at the same place.
        let mut mounts = self.0.iter().rev();
        let mount = mounts.find(|mount| match &mount.controllers {
            Some(options) => names(options),
            None => list.is_empty(),
        })?;
        let below = match mount.root.as_str() {
            "/" => group,
            root => group.strip_prefix(root)?,
        };
        let path = format!("{}{below}", mount.point);
        Some(if list.is_empty() { CgroupDirectory::V2(path) } else { CgroupDirectory::V1(path) })
    }

    /// Finds the cgroups of a container; `None` if its process does not exist. A different process that has the same PID,
    /// for example after a reboot, is detected because its cgroup name lacks the container's ID.
    pub(super) fn group(
        &self,
        machine: &dyn HostInfo,
        of: &ContainerStatus,
    ) -> Option<ContainerCgroups> {
        let pid = of.pid;
        let groups = machine.kernel_file(&format!("/proc/{pid}/cgroup"))?;
        if pid <= 0 || !groups.contains(&of.id) {
            return None;
        }
        Some(ContainerCgroups {
            id: of.id.clone(),
            pid,
            cpu: self.folder(&groups, "cpuacct"),
            memory: self.folder(&groups, "memory"),
            io: self.folder(&groups, "blkio"),
            pids: self.folder(&groups, "pids"),
        })
    }
}

impl CgroupDirectory {
    /// Derives another container's cgroup directory from this one, by replacing this container's ID (`own`) with the
    /// other's (`other`).
    fn sibling(&self, own: &str, other: &str) -> Option<Self> {
        let (Self::V1(path) | Self::V2(path)) = self;
        let (before, after) = path.rsplit_once(own)?;
        let path = format!("{before}{other}{}", after.split('/').next().unwrap_or_default());
        Some(match self {
            Self::V1(_) => Self::V1(path),
            Self::V2(_) => Self::V2(path),
        })
    }
}

impl ContainerCgroups {
    /// Returns the cgroups of another container of the same task, given that container's ID. A task's containers share a
    /// network namespace, whose traffic is counted only for the main container.
    fn sibling(&self, other: &str) -> Self {
        let folder = |it: &Option<CgroupDirectory>| it.as_ref()?.sibling(&self.id, other);
        Self {
            id: other.to_owned(),
            pid: 0,
            cpu: folder(&self.cpu),
            memory: folder(&self.memory),
            io: folder(&self.io),
            pids: folder(&self.pids),
        }
    }

    /// The total resource usage of a task's main container and its sidecar and init containers; `None` once the main
    /// container has exited.
    pub(super) fn usage_with(
        &self,
        machine: &dyn HostInfo,
        auxiliaries: &[String],
    ) -> Option<Usage> {
        let others = auxiliaries.iter().filter_map(|id| self.sibling(id).usage(machine));
        Some(others.fold(self.usage(machine)?, |sum, other| sum.plus(&other)))
    }

    pub(super) const fn pid(&self) -> i64 {
        self.pid
    }

    /// The usage of the container; `None` when it has ended.
    pub(super) fn usage(&self, machine: &dyn HostInfo) -> Option<Usage> {
        let read = |folder: &str, file: &str| machine.kernel_file(&format!("{folder}/{file}"));
        let cpu = match self.cpu.as_ref()? {
            CgroupDirectory::V1(folder) => number(&read(folder, "cpuacct.usage")?),
            CgroupDirectory::V2(folder) => 1_000 * value(&read(folder, "cpu.stat")?, "usage_usec"),
        };
        let (held, idle) = match &self.memory {
            Some(CgroupDirectory::V1(folder)) => (
                read(folder, "memory.usage_in_bytes"),
                read(folder, "memory.stat").map(|text| value(&text, "total_inactive_file")),
            ),
            Some(CgroupDirectory::V2(folder)) => (
                read(folder, "memory.current"),
                read(folder, "memory.stat").map(|text| value(&text, "inactive_file")),
            ),
            None => (None, None),
        };
        let held = held.map_or(0, |text| number(&text));
        let (reads, writes) = match &self.io {
            Some(CgroupDirectory::V1(folder)) => {
                let text = read(folder, "blkio.throttle.io_service_bytes").unwrap_or_default();
                (sum(&text, " Read "), sum(&text, " Write "))
            }
            Some(CgroupDirectory::V2(folder)) => {
                let text = read(folder, "io.stat").unwrap_or_default();
                (sum(&text, " rbytes="), sum(&text, " wbytes="))
            }
            None => (0, 0),
        };
        let pids = self.pids.as_ref().and_then(|folder| {
            let (CgroupDirectory::V1(folder) | CgroupDirectory::V2(folder)) = folder;
            read(folder, "pids.current")
        });
        let devices = machine.kernel_file(&format!("/proc/{}/net/dev", self.pid));
        let (received, sent) = network_bytes(&devices.unwrap_or_default(), |name| name != "lo");
        Some(Usage {
            nano_cpus: 0,
            cpu,
            memory: held.saturating_sub(idle.unwrap_or_default()),
            received,
            sent,
            read: reads,
            written: writes,
            pids: pids.map_or(0, |text| number(&text)),
        })
    }
}

/// The usage of the whole machine; `None` if the kernel does not report it.
pub(super) fn host(machine: &dyn HostInfo) -> Option<Usage> {
    let stat = machine.kernel_file("/proc/stat")?;
    let read = |path| machine.kernel_file(path).unwrap_or_default();
    let (memory, pages, devices) =
        (read("/proc/meminfo"), read("/proc/vmstat"), read("/proc/net/dev"));
    let is_outer =
        |name: &str| !VIRTUAL_INTERFACE_PREFIXES.iter().any(|inner| name.starts_with(inner));
    let (received, sent) = network_bytes(&devices, is_outer);
    Some(Usage {
        cpu: busy_ticks(&stat).saturating_mul(NANOS_PER_TICK),
        memory: 1024 * value(&memory, "MemTotal:").saturating_sub(value(&memory, "MemAvailable:")),
        received,
        sent,
        read: 1024 * value(&pages, "pgpgin"),
        written: 1024 * value(&pages, "pgpgout"),
        ..Usage::default()
    })
}

/// Returns the size and free space of the fullest file system that containers or the daemon write to. The candidates are
/// the file systems of the root directory, of `folder`, and of the engine's data directory, which is found through the
/// overlay mount of a running container.
pub(super) fn disk(machine: &dyn HostInfo, folder: &Path) -> Option<Disk> {
    let mounts = machine.kernel_file("/proc/self/mountinfo").unwrap_or_default();
    let layer = mounts.split_once("upperdir=").and_then(|(_, rest)| rest.split([',', '\n']).next());
    let places = ["/", folder.to_str().unwrap_or("/")].into_iter().chain(layer);
    let disks = places.filter_map(|place| machine.disk(place));
    disks.map(|(size, free)| Disk { size, free }).max_by_key(Disk::percent)
}

/// Returns the clock ticks for which all CPUs were busy: the sum of the first line of `/proc/stat`, without the `idle`
/// and `iowait` columns. The guest columns are also left out, because `user` and `nice` already include them.
fn busy_ticks(stat: &str) -> u64 {
    let fields = stat.lines().next().unwrap_or_default().split_whitespace().skip(1);
    let at_work = fields.take(8).enumerate().filter(|(place, _)| !matches!(place, 3 | 4));
    at_work.map(|(_, field)| number(field)).sum()
}

fn number(text: &str) -> u64 {
    text.trim().parse().unwrap_or_default()
}

/// Parses the number that follows the key `name` at the start of a line of a cgroup or `/proc` file.
fn value(text: &str, name: &str) -> u64 {
    let mut lines = text.lines().map(str::split_whitespace);
    let found = lines.find_map(|mut words| (words.next() == Some(name)).then(|| words.next())?);
    found.map_or(0, number)
}

/// Sums a counter over all lines of a kernel statistics file; in each line, the counter is the number after the text
/// `mark`.
fn sum(text: &str, mark: &str) -> u64 {
    let after = text.lines().filter_map(|line| line.split_once(mark));
    after.map(|(_, rest)| number(rest.split(' ').next().unwrap_or_default())).sum()
}

/// Bytes received and sent by interfaces, from `/proc/PID/net/dev`.
fn network_bytes(devices: &str, counts: impl Fn(&str) -> bool) -> (u64, u64) {
    let counted = devices.lines().filter_map(|line| line.split_once(':'));
    let counted = counted.filter(|(name, _)| counts(name.trim()));
    counted.fold((0, 0), |(received, sent), (_, numbers)| {
        let numbers: Vec<u64> = numbers.split_whitespace().map(number).collect();
        let field = |place: usize| numbers.get(place).copied().unwrap_or_default();
        (received + field(0), sent + field(8))
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(Debug)]
    struct Kernel(BTreeMap<&'static str, &'static str>);

    /// Parses a disk's size and free space from one line.
    fn pair(text: &str) -> Option<(u64, u64)> {
        let (size, free) = text.split_once(' ')?;
        Some((size.parse().ok()?, free.parse().ok()?))
    }

    impl HostInfo for Kernel {
        fn cores(&self) -> usize {
            1
        }
        fn hostname(&self) -> Option<String> {
            None
        }
        fn memory_bytes(&self) -> Option<i64> {
            None
        }
        fn kernel_file(&self, path: &str) -> Option<String> {
            self.0.get(path).map(|text| (*text).to_owned())
        }
        fn disk(&self, path: &str) -> Option<(u64, u64)> {
            pair(self.0.get(path)?)
        }
    }

    const DEVICES: &str = "Inter-|   Receive          |  Transmit\n face |bytes    packets errs drop fifo frame \
        compressed multicast|bytes    packets errs drop fifo colls carrier compressed\n    lo: 999 1 0 0 0 0 0 0 999 1 0 0 0 \
        0 0 0\n  eth0: 700 9 0 0 0 0 0 0 30 4 0 0 0 0 0 0\nveth12: 70 9 0 0 0 0 0 0 3 4 0 0 0 0 0 0\n";

    #[test]
    fn a_container_is_found_in_both_versions_of_control_groups() {
        let expected = Usage {
            nano_cpus: 0,
            cpu: 5_000_000,
            memory: 3_000,
            received: 770,
            sent: 33,
            read: 4_096,
            written: 512,
            pids: 3,
        };
        let first = Kernel(BTreeMap::from([
            (
                "/proc/7/cgroup",
                "4:memory:/docker/a\n3:blkio:/docker/a\n2:cpu,cpuacct:/docker/a\n1:pids:/docker/a\n0::/\n",
            ),
            ("/proc/7/net/dev", DEVICES),
            ("/cg/cpu,cpuacct/docker/a/cpuacct.usage", "5000000\n"),
            ("/cg/memory/a/memory.usage_in_bytes", "4000\n"),
            ("/cg/memory/a/memory.stat", "inactive_file 7\ntotal_inactive_file 1000\n"),
            (
                "/cg/blkio/docker/a/blkio.throttle.io_service_bytes",
                "8:0 Read 4000\n8:0 Write 512\n8:0 Total 4512\n8:16 Read 96\nTotal 4608\n",
            ),
            ("/cg/pids/docker/a/pids.current", "3\n"),
        ]));
        let mounts = CgroupMounts::parse(
            "24 23 0:30 / /sys rw shared:1 - sysfs sysfs rw\n\
             33 32 0:30 / /cg/cpu,cpuacct rw,relatime - cgroup cgroup rw,cpu,cpuacct\n\
             34 32 0:31 /docker /cg/memory rw,relatime - cgroup cgroup rw,memory\n\
             35 32 0:32 / /cg/blkio rw,relatime - cgroup cgroup rw,blkio\n\
             36 32 0:33 / /cg/pids rw,relatime - cgroup cgroup rw,pids\n\
             37 32 0:34 / /cg/unified rw,relatime - cgroup2 cgroup2 rw\n",
        );
        let at = |pid| ContainerStatus { id: "a".into(), pid, ..ContainerStatus::default() };
        let usage = mounts.group(&first, &at(7)).and_then(|group| group.usage(&first));
        assert_eq!(usage, Some(expected));
        let with =
            |kernel: &Kernel, mounts: &CgroupMounts, more: &[(&'static str, &'static str)]| {
                let mut kernel = Kernel(kernel.0.clone());
                kernel.0.extend(more.iter().copied());
                let auxiliaries = ["b".to_owned(), "ended".to_owned()];
                mounts.group(&kernel, &at(7)).unwrap().usage_with(&kernel, &auxiliaries).unwrap()
            };
        let both = Usage { cpu: 5_000_700, memory: 3_050, ..expected };
        let sibling = [
            ("/cg/cpu,cpuacct/docker/b/cpuacct.usage", "700\n"),
            ("/cg/memory/b/memory.usage_in_bytes", "50\n"),
        ];
        assert_eq!(with(&first, &mounts, &sibling), both);
        assert_eq!(mounts.group(&first, &at(8)), None, "no such process");
        let other = ContainerStatus { id: "other".to_owned(), ..at(7) };
        assert_eq!(mounts.group(&first, &other), None, "a process of something else");

        let second = Kernel(BTreeMap::from([
            ("/proc/7/cgroup", "0::/system.slice/docker-a.scope\n"),
            ("/proc/7/net/dev", DEVICES),
            ("/cg/system.slice/docker-a.scope/cpu.stat", "usage_usec 5000\nuser_usec 1\n"),
            ("/cg/system.slice/docker-a.scope/memory.current", "4000\n"),
            ("/cg/system.slice/docker-a.scope/memory.stat", "anon 3000\ninactive_file 1000\n"),
            ("/cg/system.slice/docker-a.scope/io.stat", "8:0 rbytes=4096 wbytes=512 rios=1\n"),
            ("/cg/system.slice/docker-a.scope/pids.current", "3\n"),
        ]));
        let mounts =
            CgroupMounts::parse("34 32 0:31 / /cg rw,nosuid shared:9 - cgroup2 cgroup2 rw\n");
        let usage = mounts.group(&second, &at(7)).and_then(|group| group.usage(&second));
        assert_eq!(usage, Some(expected));
        let sibling = [
            ("/cg/system.slice/docker-b.scope/cpu.stat", "usage_usec 2\n"),
            ("/cg/system.slice/docker-b.scope/memory.current", "50\n"),
        ];
        assert_eq!(with(&second, &mounts, &sibling), Usage { cpu: 5_002_000, ..both });
    }

    #[test]
    fn fullest_disk_is_reported() {
        let mut kernel = Kernel(BTreeMap::from([("/", "1000 500"), ("/var/lib/swarm", "100 60")]));
        let fullest = |kernel: &Kernel| disk(kernel, Path::new("/var/lib/swarm")).unwrap();
        assert_eq!(fullest(&kernel), Disk { size: 1000, free: 500 });
        let mounts = "41 31 0:43 / /data/overlay2/a/merged rw - overlay overlay \
            rw,lowerdir=/data/overlay2/b,upperdir=/data/overlay2/a/diff,workdir=/data/overlay2/a/work\n";
        kernel.0.extend([("/proc/self/mountinfo", mounts), ("/data/overlay2/a/diff", "300 1")]);
        assert_eq!(fullest(&kernel).percent(), 100);
        assert_eq!(disk(&Kernel(BTreeMap::new()), Path::new("/")), None);
    }

    #[test]
    fn host_usage_covers_cpus_memory_and_external_interfaces() {
        let kernel = Kernel(BTreeMap::from([
            ("/proc/stat", "cpu  100 10 50 9999 777 0 5 1 100 0\ncpu0 1 1 1 1 1 1 1 1 1 1\n"),
            ("/proc/meminfo", "MemTotal:  4000 kB\nMemFree: 10 kB\nMemAvailable:   3000 kB\n"),
            ("/proc/vmstat", "nr_free_pages 1\npgpgin 8\npgpgout 4\n"),
            ("/proc/net/dev", DEVICES),
        ]));
        let expected = Usage {
            cpu: 1_660_000_000,
            memory: 1_024_000,
            received: 700,
            sent: 30,
            read: 8_192,
            written: 4_096,
            ..Usage::default()
        };
        assert_eq!(host(&kernel), Some(expected));
        assert_eq!(host(&Kernel(BTreeMap::new())), None);
    }
}
