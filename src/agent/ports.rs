//! Port forwarding: connections to ports of this node's tasks, for remote clients.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use nix::libc::linger;
use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::TcpStream;

use super::shared_state::SharedState;
use crate::domain::TaskId;
use crate::env::Env;
use crate::runtime::spec;
use crate::transport::{Tunnel, TunnelError};
use crate::wire::node::TaskPort;

/// How long a task may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Connects to a port of a task, at the task's address in its first network.
///
/// # Errors
/// The reason, as a message for users.
pub(super) async fn open(
    shared: &SharedState,
    env: &Env,
    wanted: &TaskPort,
) -> Result<TcpStream, String> {
    let port = u16::try_from(wanted.port).unwrap_or_default();
    let host = TaskId::from_slice(&wanted.task).and_then(|task| address(shared, task));
    let host =
        host.ok_or("the task has no address on this node: it is not attached to a swarm network")?;
    let addr = SocketAddr::new(host, port);
    match env.clock.timeout(CONNECT_TIMEOUT, TcpStream::connect(addr)).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused => {
            Err(format!("the task does not listen on port {port} of its network address"))
        }
        Ok(Err(error)) => Err(format!("cannot connect to port {port} of the task: {error}")),
        Err(_) => Err(format!("timed out connecting to port {port} of the task")),
    }
}

/// Relays a connection. If the tunnel or this process is lost, the task gets a TCP reset instead of a regular end of
/// stream.
///
/// # Errors
/// When either side aborts the connection.
pub(super) async fn relay(tunnel: Tunnel, mut port: TcpStream) -> Result<(), TunnelError> {
    let broken = |error: std::io::Error| TunnelError::Broken(error.to_string());
    port.set_zero_linger().map_err(broken)?;
    tunnel.join(&mut port).await?;
    let in_order = linger { l_onoff: 0, l_linger: 0 };
    setsockopt(&port, sockopt::Linger, &in_order).map_err(|errno| broken(errno.into()))
}

fn address(shared: &SharedState, task: TaskId) -> Option<IpAddr> {
    let set = shared.assignments.borrow();
    let task = set.task(task)?;
    spec::address(task, &set.spec(task.service, task.spec)?.spec)
}
