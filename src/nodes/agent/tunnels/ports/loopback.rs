//! Connects to a port on the loopback interface of a container, from within the container's network namespace.

use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use nix::sched::{CloneFlags, setns};
use swarm_runtime::Container;

/// Connects to `127.0.0.1`, or else `::1`, in a running container. Blocks for at most `timeout` per address.
pub(super) fn connect(
    container: &Container,
    port: u16,
    timeout: Duration,
) -> io::Result<TcpStream> {
    let namespace = network_namespace(container)?;
    // A thread cannot be reused once it has entered the namespace.
    let thread = std::thread::Builder::new().spawn(move || {
        setns(namespace, CloneFlags::CLONE_NEWNET)?;
        let connect =
            |host: IpAddr| TcpStream::connect_timeout(&SocketAddr::new(host, port), timeout);
        connect(Ipv4Addr::LOCALHOST.into())
            .or_else(|error| connect(Ipv6Addr::LOCALHOST.into()).map_err(|_| error))
    })?;
    let stream = thread.join().map_err(|_| {
        io::Error::other("the thread that connects to the container's loopback interface panicked")
    })??;
    stream.set_nonblocking(true)?;
    Ok(stream)
}

/// Opens the network namespace of a container's main process. The process ID may belong to another process: after the
/// container has exited, or if this daemon runs in a PID namespace of its own.
fn network_namespace(container: &Container) -> io::Result<File> {
    let process = format!("/proc/{}", container.pid);
    let namespace = File::open(format!("{process}/ns/net"))?;
    let is_container =
        std::fs::read_to_string(format!("{process}/cgroup"))?.contains(&container.id);
    let is_own = namespace.metadata()?.ino() == std::fs::metadata("/proc/self/ns/net")?.ino();
    if is_container && !is_own {
        return Ok(namespace);
    }
    Err(io::Error::other("the swarm daemon cannot see the container's processes"))
}
