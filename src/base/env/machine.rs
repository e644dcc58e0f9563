//! The machine's cores, memory, name and file systems.

use std::fmt::Debug;
use std::io::{self, Read as _};
use std::net::{IpAddr, UdpSocket};
use std::num::NonZero;

/// Information about the machine that a process runs on.
pub trait HostInfo: Send + Sync + Debug {
    /// Number of threads that can run at the same time; at least 1.
    fn cores(&self) -> usize;

    /// The machine's host name; `None` if it cannot be read.
    fn hostname(&self) -> Option<String>;

    /// The machine's memory in bytes; `None` if it cannot be read.
    fn memory_bytes(&self) -> Option<i64>;

    /// The content of a file below `/proc` or `/sys`; `None` if the file does not exist, as on
    /// simulated machines.
    fn kernel_file(&self, _path: &str) -> Option<String> {
        None
    }

    /// Usable size and free space, in bytes, of the file system that contains a path; `None` on
    /// simulated machines.
    fn disk(&self, _path: &str) -> Option<(u64, u64)> {
        None
    }

    /// The numbers of all and of free inodes of the file system that contains a path; `None` if it has no such limit.
    fn inodes(&self, _path: &str) -> Option<(u64, u64)> {
        None
    }

    /// Whether the given IP address is currently assigned to a network interface of the machine.
    fn has_address(&self, _addr: IpAddr) -> bool {
        true
    }
}

/// The machine that runs this process.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemHostInfo;

impl HostInfo for SystemHostInfo {
    fn cores(&self) -> usize {
        std::thread::available_parallelism().map_or(1, NonZero::get)
    }

    fn hostname(&self) -> Option<String> {
        let name = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
        Some(name.trim().to_owned())
    }

    fn memory_bytes(&self) -> Option<i64> {
        let text = std::fs::read_to_string("/proc/meminfo").ok()?;
        let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
        let kib: i64 = line.trim().trim_end_matches("kB").trim().parse().ok()?;
        Some(kib * 1024)
    }

    fn kernel_file(&self, path: &str) -> Option<String> {
        // These files report no size, so an empty buffer would grow by many small reads.
        let mut text = String::with_capacity(4096);
        std::fs::File::open(path).ok()?.read_to_string(&mut text).ok()?;
        Some(text)
    }

    fn disk(&self, path: &str) -> Option<(u64, u64)> {
        let stats = nix::sys::statvfs::statvfs(path).ok()?;
        // The usable size excludes the blocks reserved for root, as in `df`.
        let taken = stats.blocks().saturating_sub(stats.blocks_free());
        let free = stats.blocks_available();
        let bytes = |blocks: u64| blocks.saturating_mul(stats.fragment_size());
        Some((bytes(taken.saturating_add(free)), bytes(free)))
    }

    fn inodes(&self, path: &str) -> Option<(u64, u64)> {
        let stats = nix::sys::statvfs::statvfs(path).ok()?;
        (stats.files() > 0).then(|| (stats.files(), stats.files_available()))
    }

    fn has_address(&self, addr: IpAddr) -> bool {
        // The kernel binds a socket only to an address of the machine (ip(7)), which costs less than
        // a list of all interfaces.
        let bound = UdpSocket::bind((addr, 0));
        !bound.is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_recognizes_its_own_addresses() {
        assert!(SystemHostInfo.has_address(IpAddr::from([127, 0, 0, 1])));
        // RFC 5737 keeps this address for documentation.
        assert!(!SystemHostInfo.has_address(IpAddr::from([192, 0, 2, 1])));
    }
}
