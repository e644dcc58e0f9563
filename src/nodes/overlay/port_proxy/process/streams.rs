//! Proxies the TCP connections of IPv6 clients.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::socket::{setsockopt, sockopt};
use tokio::io::copy_bidirectional_with_sizes;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::SharedState;
use crate::port_proxy::source_address_for;

/// How long a task may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// The idle time in seconds after which TCP keepalive probes are sent on both sides.
const KEEPALIVE_IDLE_SECS: u32 = 60;
/// The delay after `accept` fails, for example because of too many open files.
const ACCEPT_ERROR_DELAY: Duration = Duration::from_millis(100);
/// The size of the copy buffer in each direction.
const BUFFER_BYTES: usize = 16 << 10;

/// Accepts the clients of a published port forever. At the connection limit, they wait in the backlog.
pub(crate) async fn accept_loop(shared: Arc<SharedState>, listener: TcpListener, published: u16) {
    while let Ok(permit) = Arc::clone(&shared.streams).acquire_owned().await {
        let Ok((client, from)) = listener.accept().await else {
            shared.env.clock.sleep(ACCEPT_ERROR_DELAY).await;
            continue;
        };
        let to = Arc::clone(&shared);
        shared.scope.spawn("client", async move {
            // Connection errors are not logged: both sides have already seen them.
            drop(proxy_connection(&to, client, from.ip(), published).await);
            drop(permit);
        });
    }
}

/// Forwards a connection to the published port over IPv4. Half-closes are propagated, and a reset on one side resets the
/// other.
async fn proxy_connection(
    shared: &SharedState,
    mut client: TcpStream,
    from: IpAddr,
    published: u16,
) -> io::Result<()> {
    let ended = async {
        let connected = shared.env.clock.timeout(CONNECT_TIMEOUT, connect(from, published)).await;
        let mut task = connected.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        for side in [&client, &task] {
            side.set_nodelay(true)?;
            setsockopt(side, sockopt::KeepAlive, &true)?;
            setsockopt(side, sockopt::TcpKeepIdle, &KEEPALIVE_IDLE_SECS)?;
        }
        let copied =
            copy_bidirectional_with_sizes(&mut client, &mut task, BUFFER_BYTES, BUFFER_BYTES).await;
        if copied.is_err() {
            task.set_zero_linger()?;
        }
        copied
    };
    let ended: io::Result<_> = ended.await;
    if ended.is_err() {
        client.set_zero_linger()?;
    }
    ended.map(|_| ())
}

async fn connect(from: IpAddr, published: u16) -> io::Result<TcpStream> {
    let IpAddr::V6(from) = from else { return Err(io::ErrorKind::InvalidInput.into()) };
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::from((source_address_for(from), 0)))?;
    socket.connect(SocketAddr::from((crate::port_proxy::UPSTREAM_ADDRESS, published))).await
}
