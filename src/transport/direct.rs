//! A line between two nodes without a manager in between, for the bulk of a volume.
//!
//! One node opens a door for the other: the managers' port where it is free, since firewalls let it
//! through, else any port. Both show their certificates, and each accepts only the node that it
//! expects. Where no connection comes about, managers pass the messages on.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use nix::sys::socket::{setsockopt, sockopt};
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use rustls::pki_types::ServerName;
use tokio::io::{
    AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader, BufWriter, ReadHalf,
    WriteHalf, split,
};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::dial::to_node;
use super::{DEFAULT_PORT, LINE_QUEUE, Line, MAX_MESSAGE};
use crate::domain::NodeId;
use crate::env::{BufferPool, Env, Scope};
use crate::identity::{Certificate, SharedIdentity, explain};
use crate::wire::node::LineFrame;

/// The time limit of a connect, and of a handshake: the managers' way is there at once.
const STEP_LIMIT: Duration = Duration::from_secs(1);
/// How long a door stays open.
const DOOR_LIMIT: Duration = Duration::from_secs(4);
/// How long the other node may be silent, or its disk keep it from reading, in seconds.
const SILENCE: u32 = 60;
/// Bytes that are read at a time; TLS asks for 4 KiB.
const READ: usize = 256 << 10;
/// Small frames that follow each other go out together, up to so many bytes.
const WRITTEN: usize = 32 << 10;
/// Frames from this length on are read into buffers that are used again, and so many buffers are kept.
const LARGE: usize = 256 << 10;
const BUFFERS: usize = 16;
/// The number of a frame's data in its message.
const DATA: u32 = 2;

/// What a node needs to speak with another one.
#[derive(Clone, Debug)]
pub struct DirectLines {
    identity: SharedIdentity,
    env: Env,
    scope: Scope,
}

/// A port on which one other node is expected.
#[derive(Debug)]
pub struct Door {
    lines: DirectLines,
    listener: TcpListener,
}

impl DirectLines {
    /// Lines of the node with this identity; `scope` owns their routines.
    #[must_use]
    pub const fn new(identity: SharedIdentity, env: Env, scope: Scope) -> Self {
        Self { identity, env, scope }
    }

    /// Opens a door at an address of this node.
    ///
    /// # Errors
    /// When the address is not one of this machine.
    pub async fn open(&self, addr: IpAddr) -> io::Result<Door> {
        let listener = match TcpListener::bind((addr, DEFAULT_PORT)).await {
            Ok(listener) => listener,
            Err(_) => TcpListener::bind((addr, 0)).await?,
        };
        Ok(Door { lines: self.clone(), listener })
    }

    /// Goes to the door that another node has opened.
    ///
    /// # Errors
    /// When nobody or another node is there.
    pub async fn go(&self, door: SocketAddr, node: NodeId) -> io::Result<Line> {
        let clock = &self.env.clock;
        let tcp = clock.timeout(STEP_LIMIT, to_node(door)).await;
        let tcp = prepared(tcp.map_err(late)??)?;
        let config = Arc::clone(&self.identity.current().client);
        let name = ServerName::try_from(node.to_string()).map_err(io::Error::other)?;
        let tcp = BufReader::with_capacity(READ, tcp);
        let shaken = clock.timeout(STEP_LIMIT, TlsConnector::from(config).connect(name, tcp));
        let tls = shaken.await.map_err(late)?;
        Ok(self.line(tls.map_err(|error| io::Error::other(explain(&error)))?))
    }

    fn line<S>(&self, stream: S) -> Line
    where
        S: AsyncRead + AsyncWrite + Send + 'static,
    {
        let (reader, writer) = split(stream);
        let (outgoing, frames) = mpsc::channel(LINE_QUEUE);
        let (incoming, heard) = mpsc::channel(LINE_QUEUE);
        self.scope.spawn("direct line out", async move {
            if let Err(error) = write(writer, frames).await {
                tracing::debug!(%error, "a line to another node broke off");
            }
        });
        self.scope.spawn("direct line in", read(reader, incoming));
        Line::new(outgoing, Box::pin(ReceiverStream::new(heard)))
    }
}

impl Door {
    /// The port of the door.
    ///
    /// # Errors
    /// Never, as the port is open.
    pub fn port(&self) -> io::Result<u16> {
        self.listener.local_addr().map(|addr| addr.port())
    }

    /// Waits for a node, for a few seconds, and closes the door.
    ///
    /// # Errors
    /// When it does not come.
    pub async fn admit(self, node: NodeId) -> io::Result<Line> {
        let Self { lines, listener } = self;
        let clock = &lines.env.clock;
        let coming = async {
            loop {
                let (tcp, addr) = listener.accept().await?;
                let config = Arc::clone(&lines.identity.current().server);
                let tcp = BufReader::with_capacity(READ, prepared(tcp)?);
                let shaken = clock.timeout(STEP_LIMIT, TlsAcceptor::from(config).accept(tcp));
                let Ok(Ok(tls)) = shaken.await else { continue };
                let shown = tls.get_ref().1.peer_certificates().and_then(|chain| chain.first());
                let shown = shown.and_then(|der| Certificate::from_der(der).ok());
                if shown.is_some_and(|it| it.identity.node == node) {
                    return Ok(lines.line(tls));
                }
                tracing::warn!(%addr, "somebody else came to a door between two nodes");
            }
        };
        clock.timeout(DOOR_LIMIT, coming).await.map_err(late)?
    }
}

fn late(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, error)
}

fn prepared(tcp: TcpStream) -> io::Result<TcpStream> {
    tcp.set_nodelay(true)?;
    setsockopt(&tcp, sockopt::KeepAlive, &true)?;
    setsockopt(&tcp, sockopt::TcpKeepIdle, &(SILENCE / 4))?;
    setsockopt(&tcp, sockopt::TcpKeepInterval, &(SILENCE / 4))?;
    setsockopt(&tcp, sockopt::TcpUserTimeout, &(SILENCE * 1_000))?;
    Ok(tcp)
}

/// Writes each frame with its length before it.
async fn write<S>(to: WriteHalf<S>, mut frames: mpsc::Receiver<LineFrame>) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Send,
{
    let mut to = BufWriter::with_capacity(WRITTEN, to);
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

/// A frame as it is written: its length with all but the data, and the data, which is not copied.
fn parts(mut frame: LineFrame) -> io::Result<(Vec<u8>, Bytes)> {
    let data = std::mem::take(&mut frame.data);
    let mut head = vec![0; 4];
    frame.encode(&mut head)?;
    if !data.is_empty() {
        encode_key(DATA, WireType::LengthDelimited, &mut head);
        encode_varint(data.len() as u64, &mut head);
    }
    let length = u32::try_from(head.len() - 4 + data.len()).map_err(io::Error::other)?;
    head[..4].copy_from_slice(&length.to_be_bytes());
    Ok((head, data))
}

/// Reads frames until the connection ends or nobody wants them.
async fn read<S>(mut from: ReadHalf<S>, frames: mpsc::Sender<Result<LineFrame, Status>>)
where
    S: AsyncRead + AsyncWrite + Send,
{
    let buffers = BufferPool::new(BUFFERS);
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
    if length > MAX_MESSAGE {
        return Err(io::Error::other("a frame is too long"));
    }
    let frame = if length < LARGE {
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
    use super::*;
    use crate::wire::node::LineHead;

    #[tokio::test]
    async fn frames_arrive_as_they_were_sent() {
        let head = Some(LineHead { role: "x".to_owned(), ..LineHead::default() });
        let large = Bytes::from(
            (0..LARGE + 5).map(|it| u8::try_from(it % 251).unwrap()).collect::<Vec<u8>>(),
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
        let (heard, mut all) = mpsc::channel::<Result<LineFrame, Status>>(2);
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
        let (written, (), ()) = tokio::join!(write(writer, frames), read(reader, heard), check);
        written.unwrap();
    }
}
