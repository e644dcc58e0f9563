//! Has the kernel drop all packets of a container from a given time on, whatever becomes of the process that asked for it.
//!
//! ```text
//!   table inet swarm {
//!       set lease { type nf_proto; flags timeout; elements = { ipv4 timeout 10s, ipv6 timeout 10s } }
//!       chain lease { type filter hook output priority 0; policy drop; meta nfproto @lease accept }
//!   }
//! ```
//!
//! The table is in the container's own network namespace. So it applies to open connections and to clients on the same host, a
//! reload of the host's firewall leaves it alone, and it ends with the container.

use std::fs::File;
use std::io;
use std::time::Duration;

use nix::sched::{CloneFlags, setns};

use super::kernel::nfnetlink::NetfilterSocket;
use super::rules::lease_batches;

/// The deadline for the packets of one network namespace. All calls block briefly.
#[derive(Debug)]
pub struct PacketDeadline {
    /// `None` after an error, which closes the socket.
    socket: Option<NetfilterSocket>,
    has_table: bool,
}

impl PacketDeadline {
    /// Fails when this process may not enter the namespace, or the kernel has no nftables.
    pub fn open(namespace: File) -> io::Result<Self> {
        // A socket stays in the namespace in which it was opened.
        let thread = std::thread::Builder::new().spawn(move || {
            setns(namespace, CloneFlags::CLONE_NEWNET)?;
            let mut socket = NetfilterSocket::default();
            socket.generation().map(|_| socket)
        })?;
        let socket = thread.join().map_err(|_| io::Error::other("a thread has panicked"))??;
        Ok(Self { socket: Some(socket), has_table: false })
    }

    /// Sets the time for which packets still pass; `None` lifts the limit. Fails when the kernel refuses the change. The
    /// namespace must then be opened again.
    pub fn set(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        let mut socket = self.socket.take().ok_or(io::ErrorKind::NotConnected)?;
        socket.commit(&match timeout {
            Some(timeout) if self.has_table => lease_batches::renewal(timeout),
            Some(timeout) => lease_batches::creation(timeout),
            None => lease_batches::removal(),
        })?;
        *self = Self { socket: Some(socket), has_table: timeout.is_some() };
        Ok(())
    }
}
