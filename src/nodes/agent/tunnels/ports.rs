//! Port forwarding: connections to ports of this node's tasks, for remote clients.

mod loopback;

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use nix::libc::linger;
use nix::sys::socket::{setsockopt, sockopt};
use swarm_domain::TaskId;
use swarm_env::{AsyncTaskScope, Env};
use swarm_runtime::{Runtime, spec};
use swarm_transport::{Tunnel, TunnelError};
use swarm_wire::node::TaskPort;
use tokio::net::TcpStream;

use crate::channels::TunnelInputs;

/// How long a task may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Connects to a port of a task: at the task's address in its first network, or else, if the manager permits it, on the
/// container's loopback interface.
pub(crate) async fn open(
    channels: &TunnelInputs,
    env: &Env,
    scope: &AsyncTaskScope,
    runtime: &dyn Runtime,
    wanted: &TaskPort,
) -> Result<TcpStream, String> {
    let port = u16::try_from(wanted.port).unwrap_or_default();
    let task = TaskId::from_slice(&wanted.task).ok_or("the manager has sent an invalid task ID")?;
    let host = address(channels, task);
    let failure = match host {
        Some(host) => match connect(env, SocketAddr::new(host, port)).await {
            Ok(stream) => return Ok(stream),
            Err(failure) => failure,
        },
        None => {
            "the task has no address on this node: it is not attached to a swarm network".to_owned()
        }
    };
    // A task in the host's network has no loopback interface of its own.
    if !wanted.loopback || host.is_some_and(|host| host.is_loopback()) {
        return Err(failure);
    }
    let container = runtime.inspect(task).await.map_err(|error| format!("{failure}: {error}"))?;
    let connected = scope.blocking(move || loopback::connect(&container, port, CONNECT_TIMEOUT));
    match connected.await.ok_or("the node's daemon is stopping")?.and_then(TcpStream::from_std) {
        Ok(stream) => Ok(stream),
        Err(error) if error.kind() == std::io::ErrorKind::ConnectionRefused => Err(format!(
            "the task does not listen on port {port} of its network address or its loopback interface"
        )),
        Err(error) => Err(format!("{failure}, and its loopback interface is unreachable: {error}")),
    }
}

async fn connect(env: &Env, addr: SocketAddr) -> Result<TcpStream, String> {
    let port = addr.port();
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
pub(crate) async fn relay(tunnel: Tunnel, mut port: TcpStream) -> Result<(), TunnelError> {
    let broken = |error: std::io::Error| TunnelError::Broken(error.to_string());
    port.set_zero_linger().map_err(broken)?;
    tunnel.join(&mut port).await?;
    let in_order = linger { l_onoff: 0, l_linger: 0 };
    setsockopt(&port, sockopt::Linger, &in_order).map_err(|errno| broken(errno.into()))
}

fn address(channels: &TunnelInputs, task: TaskId) -> Option<IpAddr> {
    let set = channels.assignments.set.borrow();
    let task = set.task(task)?;
    spec::address(task, &set.spec(task.service, task.spec)?.spec)
}
