//! The fallback process. Its standard input is a socket to the daemon; standard output and standard error are the DNS
//! server's sockets. It pings the daemon when it sees a query waiting, and reads queries only while the daemon is silent.

use std::io;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use swarm_env::helper_process::JsonChannel;
use swarm_env::{AsyncTaskScope, Env};
use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncWriteExt as _, Interest};
use tokio::net::unix::OwnedWriteHalf;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::watch;

use super::ProcessSettings;
use crate::engine_resolver::EngineResolvers;
use crate::server::{DnsServerState, serve_tcp, serve_udp};
use crate::zone::replica::ZoneReplica;

/// How long the daemon may take to reply to a ping.
const PING_TIMEOUT: Duration = Duration::from_millis(300);
/// How long the sockets are not watched after a reply, so that a stream of queries does not wake this process. Together with
/// [`PING_TIMEOUT`] it is the longest delay of a query, and less than any resolver's timeout.
const PING_PAUSE: Duration = Duration::from_millis(500);
/// How often a process without a daemon checks that its PID file exists.
const PID_FILE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The sockets and the records of the fallback process.
struct FallbackServer {
    udp: std::net::UdpSocket,
    tcp: OwnedFd,
    state: Arc<DnsServerState>,
    /// Marked as changed by each line from the daemon.
    replica: watch::Sender<ZoneReplica>,
}

/// Runs the DNS fallback process until it is killed, or has neither a daemon nor a PID file.
pub fn run_fallback() -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.and_then(|runtime| runtime.block_on(run())) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

async fn run() -> io::Result<()> {
    let udp = std::net::UdpSocket::from(io::stdout().as_fd().try_clone_to_owned()?);
    let tcp = io::stderr().as_fd().try_clone_to_owned()?;
    let port = udp.local_addr()?.port();
    let JsonChannel { mut receiver, writer: pings } = JsonChannel::from_stdin()?;
    let ProcessSettings { upstreams, pid_file } = receiver.receive().await?;
    let mut replica = ZoneReplica::default();
    replica.apply(receiver.receive().await?);
    // Entering a container's network namespace needs privileges.
    let engine_resolvers = EngineResolvers(watch::Sender::default().subscribe());
    let (env, scope) = (Env::system(), AsyncTaskScope::root("dns"));
    let state = Arc::new(DnsServerState::new(env, port, scope, upstreams, engine_resolvers));
    let server = FallbackServer { udp, tcp, state, replica: watch::Sender::new(replica) };
    let daemon_exit = async {
        while let Ok(update) = receiver.receive().await {
            server.replica.send_modify(|replica| replica.apply(update));
        }
    };
    tokio::select! {
        biased;
        () = daemon_exit => {}
        failed = server.stand_by(pings) => return failed,
    }
    let pid_file_removal = async {
        while pid_file.try_exists().unwrap_or(true) {
            server.state.env.clock.sleep(PID_FILE_POLL_INTERVAL).await;
        }
    };
    server.serve_until(pid_file_removal).await
}

impl FallbackServer {
    /// Answers queries whenever the daemon does not reply to a ping. Returns only with an error.
    async fn stand_by(&self, mut pings: OwnedWriteHalf) -> io::Result<()> {
        let clock = &self.state.env.clock;
        loop {
            tokio::select! {
                ready = readable(self.udp.as_fd()) => ready?,
                ready = readable(self.tcp.as_fd()) => ready?,
            }
            let mut replies = self.replica.subscribe();
            // The write fails if the daemon has exited, which the reader of its lines handles.
            pings.write_all(b"\n").await.ok();
            if clock.timeout(PING_TIMEOUT, replies.changed()).await.is_err() {
                self.serve_until(replies.changed()).await?;
            }
            clock.sleep(PING_PAUSE).await;
        }
    }

    /// Reads queries until a future completes. Those that have been read are still answered afterwards.
    async fn serve_until(&self, end: impl Future) -> io::Result<()> {
        self.state.zone.store(Arc::new(self.replica.borrow().zone()));
        let udp = Arc::new(UdpSocket::from_std(self.udp.try_clone()?)?);
        let tcp = TcpListener::from_std(self.tcp.try_clone()?.into())?;
        tokio::select! {
            _ = end => {}
            () = serve_udp(Arc::clone(&self.state), udp) => {}
            () = serve_tcp(Arc::clone(&self.state), tcp) => {}
        }
        Ok(())
    }
}

/// Completes when a datagram or a connection is waiting, and leaves it in the socket.
#[expect(deprecated, reason = "it is sound for a borrowed descriptor, which stays open")]
async fn readable(socket: BorrowedFd<'_>) -> io::Result<()> {
    AsyncFd::with_interest(socket, Interest::READABLE)?.readable().await.map(drop)
}
