//! The port proxy process: opens a socket for each published port, and reports its listening ports to the daemon.

pub(crate) mod datagrams;
pub(super) mod streams;

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::resource::{Resource, getrlimit};
use nix::sys::socket::{
    AddressFamily, Backlog, SockFlag, SockType, SockaddrIn6, bind, getsockname, listen, setsockopt,
    socket, sockopt,
};
use swarm_domain::service::Protocol;
use swarm_env::helper_process::{control_socket, receive_command};
use swarm_env::{AsyncTaskScope, Env};
use tokio::sync::Semaphore;

use self::datagrams::UdpListener;
use super::{PortProxyCommand, PortProxyReply, ProxiedPort};

/// The maximum number of concurrent TCP connections, and of UDP flows; lower if the host allows few open files.
const MAX_CLIENTS: usize = 16_384;
/// The maximum number of connections that wait to be accepted.
const BACKLOG: i32 = 4096;
/// How often a port proxy process that has no more published ports checks whether its last client has disconnected.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct SharedState {
    pub(super) env: Env,
    /// Owns the async tasks that serve clients, which may outlive their listener.
    pub(super) scope: AsyncTaskScope,
    /// The permits for TCP connections (`streams`) and for UDP flows (`datagrams`).
    pub(super) streams: Arc<Semaphore>,
    pub(super) datagrams: Arc<Semaphore>,
    max_permits: usize,
}

struct PortListener {
    port: u16,
    scope: AsyncTaskScope,
}

/// Runs the port proxy process until it is no longer needed.
pub fn run() -> ExitCode {
    swarm_env::process::tune_for_proxy();
    let env = Env::system();
    let threads = env.machine.cores();
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build();
    match runtime.and_then(|runtime| runtime.block_on(serve(env))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

/// Applies the daemon's commands, and then waits for the remaining clients to finish.
async fn serve(env: Env) -> io::Result<()> {
    let control = control_socket()?;
    let shared = Arc::new(SharedState::new(env));
    let mut listeners = BTreeMap::new();
    let mut program = None;
    loop {
        let (command, mut stream) = tokio::select! {
            received = receive_command::<PortProxyCommand>(&control) => received?,
            () = shared.env.clock.sleep(DRAIN_POLL_INTERVAL), if listeners.is_empty() && program.is_some() => {
                if shared.is_empty() {
                    return Ok(());
                }
                continue;
            }
        };
        if *program.get_or_insert_with(|| command.program.clone()) != command.program {
            break;
        }
        match shared.apply_command(&mut listeners, &command) {
            Ok(()) => {
                let ports =
                    listeners.iter().map(|(published, listener)| (*published, listener.port));
                let reply = PortProxyReply { process: std::process::id(), ports: ports.collect() };
                drop(stream.send_line(&serde_json::to_string(&reply)?).await);
            }
            Err(error) => drop(stream.send_line(&error.to_string()).await),
        }
    }
    // The daemon now starts another process, to which nftables redirects new clients.
    drop(control);
    listeners.retain(|(protocol, _), _| *protocol != Protocol::Tcp);
    while !shared.is_empty() {
        shared.env.clock.sleep(DRAIN_POLL_INTERVAL).await;
    }
    Ok(())
}

impl SharedState {
    pub(super) fn new(env: Env) -> Self {
        let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(1024, |(now, _)| now);
        // A TCP connection needs two sockets, a UDP flow one.
        let max_permits = usize::try_from(files / 4).unwrap_or(MAX_CLIENTS).min(MAX_CLIENTS);
        let [streams, datagrams] = [(); 2].map(|()| Arc::new(Semaphore::new(max_permits)));
        Self { env, scope: AsyncTaskScope::root("port proxy"), streams, datagrams, max_permits }
    }

    /// Whether no client is connected.
    fn is_empty(&self) -> bool {
        let is_free = |of: &Semaphore| of.available_permits() == self.max_permits;
        is_free(&self.streams) && is_free(&self.datagrams)
    }

    /// Opens and closes listeners to match the published ports in the command. On an error, the listeners that were
    /// already opened stay open.
    fn apply_command(
        self: &Arc<Self>,
        listeners: &mut BTreeMap<ProxiedPort, PortListener>,
        command: &PortProxyCommand,
    ) -> io::Result<()> {
        listeners.retain(|published, _| command.ports.contains(published));
        for published in &command.ports {
            if !listeners.contains_key(published) {
                listeners.insert(*published, self.open(*published)?);
            }
        }
        Ok(())
    }

    fn open(self: &Arc<Self>, (protocol, published): ProxiedPort) -> io::Result<PortListener> {
        let (socket, port) = open(protocol)?;
        let (shared, scope) = (Arc::clone(self), self.scope.child("port"));
        if protocol == Protocol::Tcp {
            let listener = tokio::net::TcpListener::from_std(socket.into())?;
            scope.spawn("listen", streams::accept_loop(shared, listener, published));
        } else {
            let socket = tokio::net::UdpSocket::from_std(socket.into())?;
            let udp_listener = Arc::new(UdpListener::new(shared, socket, published));
            scope.spawn("receive", async move { udp_listener.serve().await });
        }
        Ok(PortListener { port, scope })
    }
}

impl Drop for PortListener {
    fn drop(&mut self) {
        self.scope.cancel();
    }
}

/// Opens an IPv6-only socket on an ephemeral port.
pub(super) fn open(protocol: Protocol) -> io::Result<(OwnedFd, u16)> {
    let is_stream = protocol == Protocol::Tcp;
    let kind = if is_stream { SockType::Stream } else { SockType::Datagram };
    let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
    let socket = socket(AddressFamily::Inet6, kind, flags, None)?;
    setsockopt(&socket, sockopt::Ipv6V6Only, &true)?;
    let any = std::net::SocketAddrV6::new(std::net::Ipv6Addr::UNSPECIFIED, 0, 0, 0);
    bind(socket.as_raw_fd(), &SockaddrIn6::from(any))?;
    if is_stream {
        listen(&socket, Backlog::new(BACKLOG)?)?;
    } else {
        setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?;
    }
    let port = getsockname::<SockaddrIn6>(socket.as_raw_fd())?.port();
    Ok((socket, port))
}
