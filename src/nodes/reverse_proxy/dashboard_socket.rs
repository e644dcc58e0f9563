//! The socket through which the proxy process hands the dashboard's requests to the daemon, which forwards them to a
//! manager. The proxy has no node certificate, so it cannot connect to a manager itself.
//!
//! Each connection begins with a PROXY protocol header that names the client, and carries session cookies. Both ends
//! therefore check the process ID of their peer: no other process on the host can forge an address or pose as the daemon.
//!
//! The daemon opens a tunnel (`node/api_tunnel`), and the manager treats the connection as one to the remote API that is
//! limited to the dashboard's routes.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use swarm_env::Clock;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc;

use super::server::proxy_protocol;

/// The delay after a failed accept (out of file descriptors), which prevents a busy loop.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A connection from the proxy process that carries one request for the dashboard's host name.
#[derive(Debug)]
pub struct DashboardConnection(UnixStream);

impl DashboardConnection {
    /// Reads the address of the proxy's client, and returns it with the stream of HTTP that follows.
    pub async fn read_client(mut self) -> io::Result<(IpAddr, UnixStream)> {
        let client = proxy_protocol::read(&mut self.0).await?;
        let client = client.ok_or_else(|| io::Error::other("the proxy did not name its client"))?;
        Ok((client, self.0))
    }
}

/// The daemon's listener for the dashboard connections of one proxy process.
#[derive(Debug)]
pub(super) struct DashboardSocket {
    listener: UnixListener,
    /// An address in the abstract namespace, because the unprivileged proxy cannot open the daemon's directories.
    address: String,
    proxy_pid: Option<u32>,
}

impl DashboardSocket {
    /// Listens on an address that is derived from random bytes, for connections from the process with the given ID.
    pub(super) fn bind(random: [u8; 16], proxy_pid: Option<u32>) -> io::Result<Self> {
        let address = format!("\0swarm-dashboard-{:032x}", u128::from_be_bytes(random));
        Ok(Self { listener: UnixListener::bind(&address)?, address, proxy_pid })
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    /// Puts the proxy's connections into a queue, and closes those of other processes.
    pub(super) async fn accept_into(
        &self,
        queue: &mpsc::Sender<DashboardConnection>,
        clock: &dyn Clock,
    ) -> ! {
        loop {
            match self.listener.accept().await {
                Ok((stream, _)) if self.proxy_pid.is_some_and(|pid| is_peer(&stream, pid)) => {
                    // The queue closes only when the node's worker stops.
                    drop(queue.send(DashboardConnection(stream)).await);
                }
                Ok(_) => tracing::debug!("refused another process on the dashboard's socket"),
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a dashboard connection");
                    clock.sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }
}

/// Connects the proxy process to the socket of the daemon that started it, and sends a PROXY protocol header.
pub(super) async fn connect(address: &str, proxy_header: &[u8]) -> io::Result<UnixStream> {
    let mut stream = UnixStream::connect(address).await?;
    if !is_peer(&stream, std::os::unix::process::parent_id()) {
        return Err(io::Error::other(
            "a process other than the daemon holds the dashboard's socket",
        ));
    }
    stream.write_all(proxy_header).await?;
    Ok(stream)
}

fn is_peer(stream: &UnixStream, pid: u32) -> bool {
    let peer = stream.peer_cred().ok().and_then(|credentials| credentials.pid());
    peer.is_some_and(|peer| u32::try_from(peer) == Ok(pid))
}

#[cfg(test)]
mod tests {
    use swarm_env::Env;
    use tokio::io::AsyncReadExt as _;

    use super::*;

    /// Connects to a socket that expects the process `proxy_pid`; returns the client that the daemon's side sees, if any.
    async fn client_seen(proxy_pid: u32) -> Option<IpAddr> {
        let env = Env::system();
        let socket = DashboardSocket::bind(env.entropy.id(), Some(proxy_pid)).unwrap();
        let (queue, mut connections) = mpsc::channel(1);
        let mut stream = UnixStream::connect(socket.address()).await.unwrap();
        stream.write_all(b"PROXY TCP4 192.0.2.7 192.0.2.1 5000 443\r\n").await.unwrap();
        tokio::select! {
            never = socket.accept_into(&queue, &*env.clock) => match never {},
            accepted = connections.recv() => Some(accepted?.read_client().await.unwrap().0),
            _ = stream.read_u8() => None,
        }
    }

    #[tokio::test]
    async fn only_the_proxy_process_can_name_a_client() {
        assert_eq!(client_seen(std::process::id()).await, "192.0.2.7".parse().ok());
        assert_eq!(client_seen(std::process::id() + 1).await, None);
    }

    #[tokio::test]
    async fn proxy_sends_nothing_to_a_process_that_is_not_its_parent() {
        let socket = DashboardSocket::bind(Env::system().entropy.id(), None).unwrap();
        let error = connect(socket.address(), b"PROXY").await.unwrap_err();
        assert!(error.to_string().contains("other than the daemon"), "{error}");
    }
}
