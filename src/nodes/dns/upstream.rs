//! Forwards queries for names outside of the cluster to the host's name servers.
//!
//! Messages pass unchanged, apart from their id: the client gets the name server's reply, of any
//! type and code. Nothing is cached, because the host's name server does that.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use swarm_env::{Env, Instant, ResolverConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

use super::answer::Transport;

/// How long to wait for one upstream name server before also querying the next. Even with three unresponsive servers, the
/// fourth is queried within one second, while a client waits for two seconds (`timeout:2` in the `resolv.conf` that
/// `agent` writes).
const HEDGE_DELAY: Duration = Duration::from_millis(300);

/// How long to wait for systemd's stub resolver before also querying a server behind it. Only the stub resolves all
/// names, such as those of a VPN.
const STUB_HEDGE_DELAY: Duration = Duration::from_millis(1500);

/// How long all name servers together may take: a client has given up by then (`timeout:2
/// attempts:2`).
const TOTAL_TIMEOUT: Duration = Duration::from_secs(4);

/// How long the list of name servers is used before it is read again.
const SERVER_LIST_TTL: Duration = Duration::from_secs(5);

/// The largest datagram accepted as a reply, in bytes: the most that clients can ask for (EDNS).
const MAX_REPLY_BYTES: usize = 4096;

/// The number of unrelated datagrams after which a query to a name server fails. Receiving so many instead of the reply
/// indicates a flood.
const MAX_UNRELATED_DATAGRAMS: usize = 64;

/// The upstream name servers to which this node forwards queries.
#[derive(Debug)]
pub(super) struct UpstreamForwarder {
    env: Env,
    fixed: Option<Vec<SocketAddr>>,
    /// The list of name servers and the time when it was read. The lock is never held for long.
    cache: Mutex<Option<(Instant, UpstreamNameServers)>>,
}

#[derive(Clone, Debug, Default)]
struct UpstreamNameServers {
    /// The host's configured name servers. The one that responded most recently is queried first.
    primary: Vec<SocketAddr>,
    /// The upstream name servers of systemd-resolved's stub resolver. They are queried only when none of the host's
    /// configured name servers responds.
    behind_stub: Vec<SocketAddr>,
}

impl UpstreamForwarder {
    pub(super) const fn new(env: Env, fixed: Option<Vec<SocketAddr>>) -> Self {
        Self { env, fixed, cache: Mutex::new(None) }
    }

    /// Sends a DNS query to the upstream name servers in turn, except those that `skip` identifies as this node's own DNS
    /// server. The next server is queried as soon as one fails or refuses, or in parallel if one is slow. Returns the
    /// first successful reply, a refusal only if no server gave a better reply, and `None` if no server responds.
    pub(super) async fn query(
        &self,
        query: &[u8],
        transport: Transport,
        skip: impl Fn(SocketAddr) -> bool,
    ) -> Option<Vec<u8>> {
        let clock = &self.env.clock;
        let end = clock.instant().after(TOTAL_TIMEOUT);
        let UpstreamNameServers { primary, behind_stub } = self.servers();
        let primary = primary.into_iter().map(|server| (server, HEDGE_DELAY));
        let servers =
            primary.chain(behind_stub.into_iter().map(|server| (server, STUB_HEDGE_DELAY)));
        let mut servers = servers.filter(|(server, _)| !skip(*server)).peekable();
        let (mut pending, mut refusal) = (FuturesUnordered::new(), None);
        loop {
            if let Some((server, _)) = servers.next() {
                pending.push(async move {
                    (server, exchange(&self.env, server, query, transport).await)
                });
            }
            let start = servers.peek().map(|(_, start)| *start);
            let limit = start.unwrap_or_else(|| end.since(clock.instant()));
            match clock.timeout(limit, pending.next()).await {
                Ok(None) => return refusal,
                Ok(Some((_, Ok(reply)))) if is_refusal(&reply) => {
                    refusal = Some(reply);
                }
                Ok(Some((server, Ok(reply)))) => {
                    self.prefer(server);
                    return Some(reply);
                }
                Ok(Some((server, Err(error)))) => {
                    self.env.metrics.dns_upstream_failures.inc();
                    tracing::debug!(%server, %error, "a query to an upstream name server failed");
                }
                Err(_) => {
                    self.env.metrics.dns_upstream_failures.inc();
                    tracing::debug!("an upstream name server timed out");
                    if start.is_none() {
                        return refusal;
                    }
                }
            }
        }
    }

    fn servers(&self) -> UpstreamNameServers {
        let now = self.env.clock.instant();
        let mut cache = self.cache.lock();
        match &*cache {
            Some((read, servers)) if now.since(*read) < SERVER_LIST_TTL => servers.clone(),
            _ => {
                let fixed = |primary| UpstreamNameServers { primary, behind_stub: Vec::new() };
                let servers = self.fixed.clone().map_or_else(read_files, fixed);
                *cache = Some((now, servers.clone()));
                servers
            }
        }
    }

    /// Moves a server that has responded to the front, so that an unresponsive server delays only one query. Rereading
    /// the list restores the host's order: the first server may have recovered, and may resolve names that the others do
    /// not.
    fn prefer(&self, server: SocketAddr) {
        let mut cache = self.cache.lock();
        if let Some((_, servers)) = &mut *cache {
            servers.primary.sort_by_key(|other| *other != server);
        }
    }
}

fn read_files() -> UpstreamNameServers {
    let primary = ResolverConfig::of_host().servers;
    let mut behind_stub = ResolverConfig::behind_stub().servers;
    behind_stub.retain(|server| !primary.contains(server));
    UpstreamNameServers { primary, behind_stub }
}

pub(super) fn host_servers() -> Vec<IpAddr> {
    let UpstreamNameServers { primary, behind_stub } = read_files();
    primary.iter().chain(&behind_stub).map(SocketAddr::ip).collect()
}

async fn exchange(
    env: &Env,
    server: SocketAddr,
    query: &[u8],
    transport: Transport,
) -> std::io::Result<Vec<u8>> {
    // The query gets a random id: a client must not choose the id that protects against forged
    // replies.
    let [high, low, ..] = env.entropy.number().to_be_bytes();
    let mut sent = query.to_vec();
    sent[..2].copy_from_slice(&[high, low]);
    let mut reply = match transport {
        Transport::Udp => exchange_udp(server, &sent).await?,
        Transport::Tcp => exchange_tcp(server, &sent).await?,
    };
    reply[..2].copy_from_slice(&query[..2]);
    Ok(reply)
}

pub(super) async fn exchange_udp(server: SocketAddr, sent: &[u8]) -> std::io::Result<Vec<u8>> {
    let any: IpAddr = match server {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    // Each query has its own port and a connected socket, which receives only this server's
    // datagrams.
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    exchange_on(&socket, sent).await
}

/// Whether a reply has the code SERVFAIL, NOTIMP or REFUSED.
pub(super) fn is_refusal(reply: &[u8]) -> bool {
    matches!(reply[3] & 0x0f, 2 | 4 | 5)
}

/// Sends a query on a connected socket, and returns the reply.
pub(super) async fn exchange_on(socket: &UdpSocket, sent: &[u8]) -> std::io::Result<Vec<u8>> {
    socket.send(sent).await?;
    let mut buffer = vec![0; MAX_REPLY_BYTES + 1];
    for _ in 0..MAX_UNRELATED_DATAGRAMS {
        let length = socket.recv(&mut buffer).await?;
        if length <= MAX_REPLY_BYTES && is_reply_to(sent, &buffer[..length]) {
            buffer.truncate(length);
            return Ok(buffer);
        }
    }
    Err(std::io::Error::other("received too many datagrams that do not match the DNS query"))
}

pub(super) async fn exchange_tcp(server: SocketAddr, sent: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    let length = u16::try_from(sent.len()).map_err(std::io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), sent].concat()).await?;
    let mut buffer = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut buffer).await?;
    if is_reply_to(sent, &buffer) {
        Ok(buffer)
    } else {
        Err(std::io::Error::other("the name server's response does not match the DNS query"))
    }
}

/// Whether a message is the reply to a query: same id, same question.
pub(super) fn is_reply_to(query: &[u8], reply: &[u8]) -> bool {
    let Some(question) = question(query) else { return false };
    let is_reply = reply.len() >= 12 && reply[2] & 0x80 != 0 && reply[..2] == query[..2];
    // A server that cannot read the query may leave the question out.
    let bare = is_reply && reply[4..6] == [0, 0];
    let same = reply.get(12..12 + question.len());
    is_reply && (bare || same.is_some_and(|same| same.eq_ignore_ascii_case(question)))
}

/// The bytes of the first question of a message.
fn question(message: &[u8]) -> Option<&[u8]> {
    let mut at = 12;
    loop {
        match usize::from(*message.get(at)?) {
            0 => return message.get(12..at + 5),
            length if length < 64 => at += length + 1,
            _ => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use swarm_domain::Timestamp;
    use swarm_env::Clock;

    use super::*;

    #[test]
    fn only_the_reply_to_the_query_counts() {
        let query = b"\x12\x34\x01\x00\0\x01\0\0\0\0\0\0\x03web\0\0\x01\0\x01".as_slice();
        let reply = b"\x12\x34\x81\x80\0\x01\0\0\0\0\0\0\x03WEB\0\0\x01\0\x01".as_slice();
        assert!(is_reply_to(query, reply));
        let changed = |at: usize, to: u8| {
            let mut other = reply.to_vec();
            other[at] = to;
            other
        };
        assert!(!is_reply_to(query, &changed(0, 0x13)), "another id");
        assert!(!is_reply_to(query, &changed(2, 0x01)), "a query");
        assert!(!is_reply_to(query, &changed(14, b'x')), "another name");
        assert!(!is_reply_to(query, &changed(18, 28)), "another type");
        assert!(!is_reply_to(query, &reply[..20]), "cut off");
    }

    /// A clock that tests set by hand: as many waits as `lapses` says end at once, and all others
    /// never.
    #[derive(Debug, Default)]
    struct ManualClock {
        lapses: AtomicU64,
        seconds: AtomicU64,
    }

    impl Clock for ManualClock {
        fn now(&self) -> Timestamp {
            Timestamp(0)
        }

        fn instant(&self) -> Instant {
            Instant(Duration::from_secs(self.seconds.load(Ordering::Relaxed)))
        }

        fn sleep(&self, _: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
            let less = |left: u64| left.checked_sub(1);
            match self.lapses.try_update(Ordering::Relaxed, Ordering::Relaxed, less) {
                Ok(_) => Box::pin(std::future::ready(())),
                Err(_) => Box::pin(std::future::pending()),
            }
        }
    }

    const QUERY: &[u8] = b"\x12\x34\x01\x00\0\x01\0\0\0\0\0\0\x03web\0\0\x01\0\x01";

    async fn name_server() -> (UdpSocket, SocketAddr) {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let addr = socket.local_addr().unwrap();
        (socket, addr)
    }

    /// Sends a query while each of `servers` answers one with its code; returns the code of the
    /// reply.
    async fn ask(upstream: &UpstreamForwarder, servers: &[(&UdpSocket, u8)]) -> Option<u8> {
        let serve = servers.iter().map(async |(server, code)| {
            let mut buffer = [0; 512];
            let (length, client) = server.recv_from(&mut buffer).await.unwrap();
            buffer[2] |= 0x80;
            buffer[3] = *code;
            server.send_to(&buffer[..length], client).await.unwrap();
        });
        let work = async {
            let pending = upstream.query(QUERY, Transport::Udp, |_| false);
            futures::future::join(pending, futures::future::join_all(serve)).await.0
        };
        let reply = Env::system().clock.timeout(Duration::from_secs(9), work).await;
        reply.expect("somebody is not asked, or is waited for").map(|reply| reply[3])
    }

    #[tokio::test]
    async fn unresponsive_server_delays_one_query_until_the_list_is_reread() {
        let ((silent, first), (good, second)) = (name_server().await, name_server().await);
        let clock = Arc::new(ManualClock::default());
        let env = Env { clock: Arc::<ManualClock>::clone(&clock), ..Env::system() };
        let upstream = UpstreamForwarder::new(env, Some(vec![first, second]));
        let pending = || {
            let mut buffer = [0; 512];
            std::iter::from_fn(|| silent.try_recv(&mut buffer).ok()).count()
        };
        // Only the hedge delay of the unresponsive server elapses: on this clock, the wait for both servers never ends.
        clock.lapses.store(1, Ordering::Relaxed);
        assert_eq!(ask(&upstream, &[(&good, 0)]).await, Some(0));
        assert_eq!(pending(), 1);
        for _ in 0..3 {
            assert_eq!(ask(&upstream, &[(&good, 3)]).await, Some(3), "NXDOMAIN is an answer");
        }
        assert_eq!(pending(), 0, "who answered last is asked first");
        clock.seconds.store(SERVER_LIST_TTL.as_secs(), Ordering::Relaxed);
        clock.lapses.store(1, Ordering::Relaxed);
        assert_eq!(ask(&upstream, &[(&good, 0)]).await, Some(0));
        assert_eq!(pending(), 1, "the order of the host counts again");
    }

    #[tokio::test]
    async fn servers_behind_the_stub_are_queried_only_if_it_does_not_respond() {
        let ((stub, first), (uplink, second)) = (name_server().await, name_server().await);
        let clock = Arc::new(ManualClock::default());
        let env = Env { clock: Arc::<ManualClock>::clone(&clock), ..Env::system() };
        let upstream = UpstreamForwarder::new(env, None);
        let servers = UpstreamNameServers { primary: vec![first], behind_stub: vec![second] };
        *upstream.cache.lock() = Some((Instant(Duration::ZERO), servers));
        clock.lapses.store(1, Ordering::Relaxed);
        assert_eq!(ask(&upstream, &[(&uplink, 3)]).await, Some(3));
        stub.recv(&mut [0; 512]).await.unwrap();
        assert_eq!(ask(&upstream, &[(&stub, 0)]).await, Some(0), "the stub is asked first again");
    }

    #[tokio::test]
    async fn refusal_falls_through_at_once_and_is_returned_as_a_last_resort() {
        let ((one, first), (two, second)) = (name_server().await, name_server().await);
        let env = Env { clock: Arc::new(ManualClock::default()), ..Env::system() };
        let upstream = UpstreamForwarder::new(env, Some(vec![first, second]));
        assert_eq!(ask(&upstream, &[(&one, 5), (&two, 2)]).await, Some(2));
        assert_eq!(ask(&upstream, &[(&one, 5), (&two, 0)]).await, Some(0));
    }
}
