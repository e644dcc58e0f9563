//! The sockets of the DNS server: UDP and TCP, with limits on everything that clients can use up.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use hickory_server::proto::op::ResponseCode;
use swarm_env::{AsyncTaskScope, DnsResponseSource, Env, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Notify;

use super::answer::{DnsQueryDecision, Transport, decide, failure};
use super::engine_resolver::EngineResolvers;
use super::limits::{ConcurrencyLimit, RateLimiter};
use super::upstream::UpstreamForwarder;
use super::zone::Zone;

/// The most queries that wait for upstream servers, of all clients together.
const MAX_PENDING_FORWARDS: usize = 1024;
/// The most queries of one client that wait for upstream servers, so that one container cannot
/// block the others.
const MAX_PENDING_FORWARDS_PER_CLIENT: usize = 128;

/// The most open TCP connections, of all clients together.
const MAX_TCP_CONNECTIONS: usize = 512;
/// The most open TCP connections of one client: a resolver library has one or two.
const MAX_TCP_CONNECTIONS_PER_CLIENT: usize = 32;

/// How long a TCP connection may be idle.
const TCP_IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause after a socket error, which prevents a busy loop.
const SOCKET_ERROR_DELAY: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(super) struct DnsServerState {
    pub(super) env: Env,
    port: u16,
    scope: AsyncTaskScope,
    pub(super) zone: ArcSwap<Zone>,
    /// Wakes the supervisor of the fallback process.
    pub(super) zone_changed: Notify,
    upstream: UpstreamForwarder,
    engine_resolvers: EngineResolvers,
    limits: QueryLimits,
}

/// The limits on clients' pending queries, open connections and query rate.
#[derive(Debug)]
struct QueryLimits {
    forwards: ConcurrencyLimit,
    streams: ConcurrencyLimit,
    rate: RateLimiter,
}

impl Default for QueryLimits {
    fn default() -> Self {
        Self {
            forwards: ConcurrencyLimit::new(MAX_PENDING_FORWARDS, MAX_PENDING_FORWARDS_PER_CLIENT),
            streams: ConcurrencyLimit::new(MAX_TCP_CONNECTIONS, MAX_TCP_CONNECTIONS_PER_CLIENT),
            rate: RateLimiter::default(),
        }
    }
}

impl DnsServerState {
    /// Creates the state of a server with an empty zone.
    pub(super) fn new(
        env: Env,
        port: u16,
        scope: AsyncTaskScope,
        upstreams: Option<Vec<SocketAddr>>,
        engine_resolvers: EngineResolvers,
    ) -> Self {
        Self {
            upstream: UpstreamForwarder::new(env.clone(), upstreams),
            env,
            port,
            scope,
            zone: ArcSwap::default(),
            zone_changed: Notify::new(),
            engine_resolvers,
            limits: QueryLimits::default(),
        }
    }

    /// Whether the client's query rate permits another query now.
    fn admits(&self, client: IpAddr) -> bool {
        self.limits.rate.admits(client, self.env.clock.instant())
    }

    fn decide(&self, client: IpAddr, query: &[u8], transport: Transport) -> DnsQueryDecision {
        let began = self.env.clock.instant();
        let number = self.env.entropy.number();
        let decision = decide(&self.zone.load(), client, query, transport, number);
        match decision {
            DnsQueryDecision::Reply(_) => self.count(DnsResponseSource::Local, began),
            DnsQueryDecision::Ignore => self.count(DnsResponseSource::Ignored, began),
            DnsQueryDecision::Forward => {}
        }
        decision
    }

    async fn forward_datagram(&self, client: IpAddr, query: &[u8]) -> Option<Vec<u8>> {
        match self.engine_resolvers.query(&self.env, &self.scope, client, query).await {
            Some(reply) => Some(reply),
            None => self.forward(query, Transport::Udp).await,
        }
    }

    /// Forwards a query and returns the reply; SERVFAIL if no upstream server answers.
    async fn forward(&self, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let zone = self.zone.load_full();
        let began = self.env.clock.instant();
        match self.upstream.query(query, transport, |server| zone.is_own(server, self.port)).await {
            Some(reply) => {
                self.count(DnsResponseSource::Upstream, began);
                Some(reply)
            }
            None => {
                self.count(DnsResponseSource::Failed, began);
                fail(query)
            }
        }
    }

    /// Returns the SERVFAIL reply to a query that is not forwarded because the limit of pending upstream queries is
    /// reached.
    fn refuse(&self, query: &[u8]) -> Option<Vec<u8>> {
        self.count(DnsResponseSource::Failed, self.env.clock.instant());
        fail(query)
    }

    fn count(&self, named: DnsResponseSource, began: Instant) {
        self.env.metrics.dns.with_label(named).observe(self.env.clock.instant().since(began));
    }
}

/// The SERVFAIL reply to a query that no server can answer.
fn fail(query: &[u8]) -> Option<Vec<u8>> {
    match failure(query, ResponseCode::ServFail) {
        DnsQueryDecision::Reply(reply) => Some(reply),
        DnsQueryDecision::Forward | DnsQueryDecision::Ignore => None,
    }
}

/// Serves UDP queries for ever. Names of the cluster are answered at once; forwarded queries wait
/// in tasks of their own.
pub(super) async fn serve_udp(shared: Arc<DnsServerState>, socket: Arc<UdpSocket>) {
    let mut buffer = vec![0; usize::from(u16::MAX)];
    loop {
        let (length, client) = match socket.recv_from(&mut buffer).await {
            Ok(received) => received,
            Err(error) => {
                tracing::debug!(%error, "cannot receive a DNS query");
                shared.env.clock.sleep(SOCKET_ERROR_DELAY).await;
                continue;
            }
        };
        let query = &buffer[..length];
        // Excess queries get no reply: a refusal would cost as much as any other answer.
        if !shared.admits(client.ip()) {
            continue;
        }
        let reply = match shared.decide(client.ip(), query, Transport::Udp) {
            DnsQueryDecision::Reply(reply) => Some(reply),
            DnsQueryDecision::Ignore => None,
            DnsQueryDecision::Forward => match shared.limits.forwards.take(client.ip()) {
                None => shared.refuse(query),
                Some(permit) => {
                    let (socket, query) = (Arc::clone(&socket), query.to_vec());
                    let forwarder = Arc::clone(&shared);
                    shared.scope.spawn("dns forward", async move {
                        if let Some(reply) = forwarder.forward_datagram(client.ip(), &query).await {
                            send(&socket, &reply, client).await;
                        }
                        drop(permit);
                    });
                    None
                }
            },
        };
        if let Some(reply) = reply {
            send(&socket, &reply, client).await;
        }
    }
}

async fn send(socket: &UdpSocket, reply: &[u8], client: SocketAddr) {
    if let Err(error) = socket.send_to(reply, client).await {
        tracing::debug!(%client, %error, "cannot send a DNS reply");
    }
}

/// Accepts TCP connections for ever.
pub(super) async fn serve_tcp(shared: Arc<DnsServerState>, listener: TcpListener) {
    loop {
        match listener.accept().await {
            Ok((stream, client)) => {
                // Beyond the limit the connection is closed, which makes a client try again.
                if let Some(permit) = shared.limits.streams.take(client.ip()) {
                    let server = Arc::clone(&shared);
                    shared.scope.spawn("dns stream", async move {
                        if let Err(error) = serve_stream(&server, client.ip(), stream).await {
                            tracing::trace!(%client, %error, "a DNS connection over TCP ended");
                        }
                        drop(permit);
                    });
                }
            }
            Err(error) => {
                tracing::debug!(%error, "cannot accept a DNS connection");
                shared.env.clock.sleep(SOCKET_ERROR_DELAY).await;
            }
        }
    }
}

/// Serves one TCP connection, one message after the other, until it closes or is idle for too long.
async fn serve_stream(
    shared: &DnsServerState,
    client: IpAddr,
    mut stream: TcpStream,
) -> std::io::Result<()> {
    let clock = &shared.env.clock;
    let timed_out = |_| std::io::Error::from(std::io::ErrorKind::TimedOut);
    loop {
        let query =
            clock.timeout(TCP_IDLE_TIMEOUT, read(&mut stream)).await.map_err(timed_out)??;
        if !shared.admits(client) {
            return Ok(());
        }
        let reply = match shared.decide(client, &query, Transport::Tcp) {
            DnsQueryDecision::Reply(reply) => Some(reply),
            DnsQueryDecision::Ignore => None,
            DnsQueryDecision::Forward => match shared.limits.forwards.take(client) {
                None => shared.refuse(&query),
                Some(_permit) => shared.forward(&query, Transport::Tcp).await,
            },
        };
        let Some(reply) = reply else { return Ok(()) };
        let length = u16::try_from(reply.len()).map_err(std::io::Error::other)?;
        let bytes = [&length.to_be_bytes(), reply.as_slice()].concat();
        clock.timeout(TCP_IDLE_TIMEOUT, stream.write_all(&bytes)).await.map_err(timed_out)??;
    }
}

async fn read(stream: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let mut query = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut query).await?;
    Ok(query)
}
