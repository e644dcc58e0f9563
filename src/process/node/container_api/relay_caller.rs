//! Tells the daemon for which container the relay process forwards a connection.
//!
//! The kernel knows the client's process, and that process's cgroup has the container's ID. The relay process puts the ID into
//! the abstract address of its own end of the connection. So nothing that the client sends can change it, and a daemon or a
//! relay process of a release without this feature works with the other.

use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::path::Path;

use swarm_domain::text::hex;
use swarm_env::{Entropy, OsEntropy};
use tokio::net::{UnixSocket, UnixStream};

/// The beginning of the address, which the container's ID and a random suffix follow.
const ADDRESS_PREFIX: &str = "swarm/";
const ID_LENGTH: usize = 64;

#[derive(Clone, Debug)]
pub(super) struct RelayCaller {
    /// The ID of the client's container; `None` for a process of the host.
    container: Option<String>,
}

impl RelayCaller {
    /// Identifies the client of a connection that was just accepted. Fails if the process that connected has exited. Another
    /// process could use its connection without a name.
    pub(super) fn of(client: &UnixStream) -> io::Result<Self> {
        // A process outside of this PID namespace has the ID 0.
        let Some(pid) = client.peer_cred()?.pid().filter(|it| *it > 0) else {
            return Ok(Self { container: None });
        };
        let cgroups = std::fs::read_to_string(format!("/proc/{pid}/cgroup"))?;
        let container = container_in(&cgroups, &std::fs::read_to_string("/proc/self/cgroup")?);
        // Under cgroup v1, a zombie is in no cgroup. It has no command line either.
        if container.is_none() && std::fs::read(format!("/proc/{pid}/cmdline"))?.is_empty() {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(Self { container: container.map(str::to_owned) })
    }

    /// Connects to the daemon in this client's name.
    pub(super) async fn connect(&self, to: &Path) -> io::Result<UnixStream> {
        let socket = UnixSocket::new_stream()?;
        if let Some(id) = &self.container {
            let suffix = hex::encode(&<dyn Entropy>::id(&OsEntropy));
            socket.bind(format!("\0{ADDRESS_PREFIX}{id}/{suffix}"))?;
        }
        socket.connect(to).await
    }
}

/// Returns the ID of the container for which a relay process has opened a connection to the daemon.
pub(super) fn relayed_container(stream: &UnixStream) -> Option<String> {
    let addr = std::os::unix::net::SocketAddr::from(stream.peer_addr().ok()?);
    let name = std::str::from_utf8(addr.as_abstract_name()?).ok()?;
    container_in(name.strip_prefix(ADDRESS_PREFIX)?, "").map(str::to_owned)
}

/// Finds the container in the cgroups of a process. The host may itself be a container, and a container may create cgroups
/// below its own, so the first ID counts that is not in the host's cgroups.
fn container_in<'a>(cgroups: &'a str, of_host: &str) -> Option<&'a str> {
    cgroups
        .split(|it: char| !it.is_ascii_hexdigit())
        .find(|it| it.len() == ID_LENGTH && !of_host.contains(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_container_is_found_with_every_cgroup_driver() {
        let [host, own, other] = ["a", "b", "c"].map(|it| it.repeat(ID_LENGTH));
        let of_host = format!("0::/docker/{host}/init\n");
        for cgroups in [
            format!("0::/system.slice/docker-{own}.scope\n"),
            format!("5:rdma:/\n4:memory:/docker/{own}\n"),
            format!("0::/docker/{host}/docker/{own}\n"),
            format!("0::/docker/{own}/docker/{other}\n"),
        ] {
            assert_eq!(container_in(&cgroups, &of_host), Some(own.as_str()), "{cgroups}");
        }
        assert_eq!(container_in(&of_host, &of_host), None);
    }

    #[tokio::test]
    async fn the_daemon_learns_the_container_of_each_connection() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("daemon");
        let listener = tokio::net::UnixListener::bind(&path).unwrap();
        let (id, mut open) = (Some("b".repeat(ID_LENGTH)), Vec::new());
        for container in [id.clone(), None, id] {
            open.push(RelayCaller { container: container.clone() }.connect(&path).await.unwrap());
            assert_eq!(relayed_container(&listener.accept().await.unwrap().0), container);
        }
    }
}
