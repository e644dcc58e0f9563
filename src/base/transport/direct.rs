//! A direct tunnel between two nodes, without a manager in between, for transferring volume data and renewing volume leases.
//!
//! One node opens a listener for the other: on the management port if that is free, since firewalls allow it, otherwise
//! on any port. Both present their certificates, and each accepts only the node that it expects. If no connection can be
//! made, the managers relay the messages.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use nix::sys::socket::{setsockopt, sockopt};
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use rustls::pki_types::ServerName;
use swarm_domain::NodeId;
use swarm_domain::secret::Sensitive;
use swarm_env::{AsyncTaskScope, BufferPool, Env};
use swarm_identity::{Certificate, Credentials, TlsIdentityHandle, explain_handshake_error};
use swarm_wire::node::LineFrame;
use tokio::io::{
    AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader, BufWriter, ReadHalf,
    WriteHalf, split,
};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::channels::dial::connect_tcp;
use super::{DEFAULT_PORT, MAX_GRPC_MESSAGE_BYTES, TUNNEL_QUEUE_CAPACITY, Tunnel};

/// The timeout of the TCP connect, and of the TLS handshake, for a direct tunnel between two nodes. It is short, because
/// relaying through the managers is available at once as a fallback.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the temporary listener for a direct node-to-node tunnel waits for the expected node to connect.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(4);
/// How long, in seconds, the node at the other end of a direct tunnel may be unresponsive, or stalled by its disk, before
/// the connection times out.
const IDLE_TIMEOUT_SECS: u32 = 60;
/// The size of the read buffer; TLS alone would read 4 KiB at a time.
const READ_BUFFER_BYTES: usize = 256 << 10;
/// The size of the write buffer, which coalesces consecutive small frames.
const WRITE_BUFFER_BYTES: usize = 32 << 10;
/// Frames of at least this length are read into pooled buffers, of which `POOLED_BUFFERS` are kept.
const POOLED_FRAME_MIN_BYTES: usize = 256 << 10;
const POOLED_BUFFERS: usize = 16;
const DATA_FIELD_NUMBER: u32 = 2;

/// Opens and accepts direct tunnels to other nodes with this node's identity.
#[derive(Clone, Debug)]
pub struct DirectTunnelConnector {
    identity: TlsIdentityHandle,
    env: Env,
    scope: AsyncTaskScope,
}

/// A listener that accepts direct tunnels from specific nodes.
#[derive(Debug)]
pub struct TunnelListener {
    connector: DirectTunnelConnector,
    listener: TcpListener,
}

impl DirectTunnelConnector {
    /// Creates a connector for the node with this identity; `scope` owns the tunnels' async tasks.
    pub const fn new(identity: TlsIdentityHandle, env: Env, scope: AsyncTaskScope) -> Self {
        Self { identity, env, scope }
    }

    /// The node's certificates and private key, for another process of this node.
    pub fn identity_pem(&self) -> Sensitive {
        self.identity.current().pem.clone()
    }

    /// Creates a connector from the result of [`Self::identity_pem`].
    pub fn from_pem(pem: &str, env: Env, scope: AsyncTaskScope) -> Option<Self> {
        let identity = Credentials::from_file(pem)?.identity(&env.clock).ok()?;
        Some(Self::new(TlsIdentityHandle::new(identity), env, scope))
    }

    /// Opens a listener on an address of this node.
    pub async fn listen(&self, addr: IpAddr) -> io::Result<TunnelListener> {
        let listener = match TcpListener::bind((addr, DEFAULT_PORT)).await {
            Ok(listener) => listener,
            Err(_) => TcpListener::bind((addr, 0)).await?,
        };
        Ok(TunnelListener { connector: self.clone(), listener })
    }

    /// Opens a listener on a given port of this node.
    pub async fn listen_at(&self, addr: SocketAddr) -> io::Result<TunnelListener> {
        Ok(TunnelListener { connector: self.clone(), listener: TcpListener::bind(addr).await? })
    }

    /// Connects to the listener that another node has opened.
    pub async fn connect(&self, addr: SocketAddr, node: NodeId) -> io::Result<Tunnel> {
        let clock = &self.env.clock;
        let tcp = clock.timeout(CONNECT_TIMEOUT, connect_tcp(addr)).await;
        let tcp = configure_socket(tcp.map_err(timed_out)??)?;
        let config = Arc::clone(&self.identity.current().client);
        let name = ServerName::try_from(node.to_string()).map_err(io::Error::other)?;
        let tcp = BufReader::with_capacity(READ_BUFFER_BYTES, tcp);
        let handshake =
            clock.timeout(CONNECT_TIMEOUT, TlsConnector::from(config).connect(name, tcp));
        let tls = handshake.await.map_err(timed_out)?;
        Ok(self
            .start_tunnel(tls.map_err(|error| io::Error::other(explain_handshake_error(&error)))?))
    }

    fn start_tunnel<S>(&self, stream: S) -> Tunnel
    where
        S: AsyncRead + AsyncWrite + Send + 'static,
    {
        let (reader, writer) = split(stream);
        let (outgoing, frames) = mpsc::channel(TUNNEL_QUEUE_CAPACITY);
        let (incoming, received) = mpsc::channel(TUNNEL_QUEUE_CAPACITY);
        self.scope.spawn("direct tunnel writer", async move {
            if let Err(error) = write(writer, frames).await {
                tracing::debug!(%error, "a direct tunnel to another node failed");
            }
        });
        self.scope.spawn("direct tunnel reader", read(reader, incoming));
        Tunnel::new(outgoing, Box::pin(ReceiverStream::new(received)))
    }
}

impl TunnelListener {
    pub fn port(&self) -> io::Result<u16> {
        self.listener.local_addr().map(|addr| addr.port())
    }

    /// Waits a few seconds for a node to connect, and then closes the listener.
    pub async fn accept_from(self, node: NodeId) -> io::Result<Tunnel> {
        let accepted =
            self.connector.env.clock.timeout(ACCEPT_TIMEOUT, self.accept(|_| Some(node))).await;
        accepted.map_err(timed_out)?.map(|(_, tunnel)| tunnel)
    }

    /// Waits for the next node to connect. `expected` returns the node that may connect from an address; other addresses
    /// get no TLS handshake.
    pub async fn accept(
        &self,
        expected: impl Fn(IpAddr) -> Option<NodeId>,
    ) -> io::Result<(NodeId, Tunnel)> {
        let Self { connector, listener } = self;
        loop {
            let (tcp, addr) = listener.accept().await?;
            let Some(node) = expected(addr.ip()) else { continue };
            let config = Arc::clone(&connector.identity.current().server);
            let tcp = BufReader::with_capacity(READ_BUFFER_BYTES, configure_socket(tcp)?);
            let handshake =
                connector.env.clock.timeout(CONNECT_TIMEOUT, TlsAcceptor::from(config).accept(tcp));
            let Ok(Ok(tls)) = handshake.await else { continue };
            let presented = tls.get_ref().1.peer_certificates().and_then(|chain| chain.first());
            let presented = presented.and_then(|der| Certificate::from_der(der).ok());
            if presented.is_some_and(|it| it.identity.node == node) {
                return Ok((node, connector.start_tunnel(tls)));
            }
            tracing::warn!(%addr, "rejected a direct tunnel connection from an unexpected peer");
        }
    }
}

fn timed_out(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, error)
}

fn configure_socket(tcp: TcpStream) -> io::Result<TcpStream> {
    tcp.set_nodelay(true)?;
    setsockopt(&tcp, sockopt::KeepAlive, &true)?;
    setsockopt(&tcp, sockopt::TcpKeepIdle, &(IDLE_TIMEOUT_SECS / 4))?;
    setsockopt(&tcp, sockopt::TcpKeepInterval, &(IDLE_TIMEOUT_SECS / 4))?;
    setsockopt(&tcp, sockopt::TcpUserTimeout, &(IDLE_TIMEOUT_SECS * 1_000))?;
    Ok(tcp)
}

async fn write<S>(to: WriteHalf<S>, mut frames: mpsc::Receiver<LineFrame>) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Send,
{
    let mut to = BufWriter::with_capacity(WRITE_BUFFER_BYTES, to);
    loop {
        let frame = match frames.try_recv() {
            Ok(frame) => frame,
            Err(_) => {
                to.flush().await?;
                let Some(frame) = frames.recv().await else { return to.shutdown().await };
                frame
            }
        };
        let (head, data) = parts(frame)?;
        to.write_all(&head).await?;
        to.write_all(&data).await?;
    }
}

/// Encodes a tunnel frame as two buffers. The first holds the length prefix and all fields except the payload. The second
/// is the payload itself, which is not copied.
fn parts(mut frame: LineFrame) -> io::Result<(Vec<u8>, Bytes)> {
    let data = std::mem::take(&mut frame.data);
    let mut head = vec![0; 4];
    frame.encode(&mut head)?;
    if !data.is_empty() {
        encode_key(DATA_FIELD_NUMBER, WireType::LengthDelimited, &mut head);
        encode_varint(data.len() as u64, &mut head);
    }
    let length = u32::try_from(head.len() - 4 + data.len()).map_err(io::Error::other)?;
    head[..4].copy_from_slice(&length.to_be_bytes());
    Ok((head, data))
}

/// Reads frames until the connection ends or the receiver is dropped.
async fn read<S>(mut from: ReadHalf<S>, frames: mpsc::Sender<Result<LineFrame, Status>>)
where
    S: AsyncRead + AsyncWrite + Send,
{
    let buffers = BufferPool::new(POOLED_BUFFERS);
    loop {
        let frame = next(&mut from, &buffers).await;
        let frame = frame.map_err(|error| Status::unavailable(error.to_string()));
        let is_last = frame.is_err();
        if frames.send(frame).await.is_err() || is_last {
            return;
        }
    }
}

async fn next<S>(from: &mut ReadHalf<S>, buffers: &BufferPool) -> io::Result<LineFrame>
where
    S: AsyncRead + AsyncWrite + Send,
{
    let length = usize::try_from(from.read_u32().await?).map_err(io::Error::other)?;
    if length > MAX_GRPC_MESSAGE_BYTES {
        return Err(io::Error::other("a tunnel frame exceeds the maximum message size"));
    }
    let frame = if length < POOLED_FRAME_MIN_BYTES {
        let mut frame = BytesMut::zeroed(length);
        from.read_exact(&mut frame).await?;
        frame.freeze()
    } else {
        let mut frame = buffers.take(length);
        from.read_exact(&mut frame).await?;
        frame.freeze()
    };
    LineFrame::decode(frame).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use swarm_wire::node::LineHead;

    use super::*;

    #[tokio::test]
    async fn frames_arrive_as_they_were_sent() {
        let head = Some(LineHead { role: "x".to_owned(), ..LineHead::default() });
        let large = Bytes::from(
            (0..POOLED_FRAME_MIN_BYTES + 5)
                .map(|it| u8::try_from(it % 251).unwrap())
                .collect::<Vec<u8>>(),
        );
        let sent = vec![
            LineFrame { head, ..LineFrame::default() },
            LineFrame { data: Bytes::from("a few"), ..LineFrame::default() },
            LineFrame { data: large.clone(), ..LineFrame::default() },
            LineFrame { data: large.slice(1..), ..LineFrame::default() },
            LineFrame::default(),
            LineFrame { error: "why".to_owned(), ..LineFrame::default() },
            LineFrame { end: true, ..LineFrame::default() },
        ];
        for frame in &sent {
            let (head, data) = parts(frame.clone()).unwrap();
            let whole = [&head[4..], &data].concat();
            assert_eq!(LineFrame::decode(&whole[..]).unwrap(), *frame);
        }
        let (here, there) = tokio::io::duplex(9_999);
        let ((_, writer), (reader, _)) = (split(here), split(there));
        let (to, frames) = mpsc::channel(9);
        let (received, mut all) = mpsc::channel::<Result<LineFrame, Status>>(2);
        for frame in &sent {
            to.send(frame.clone()).await.unwrap();
        }
        drop(to);
        let check = async {
            for frame in &sent {
                assert_eq!(all.recv().await.unwrap().unwrap(), *frame);
            }
            assert!(all.recv().await.unwrap().is_err(), "the connection has ended");
        };
        let (written, (), ()) = tokio::join!(write(writer, frames), read(reader, received), check);
        written.unwrap();
    }
}
