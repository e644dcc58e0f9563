//! A tunnel: a bidirectional stream of messages between a manager and a node's agent.
//!
//! Each direction has its own flow control, so a slow reader slows the writer. Each direction ends with a final frame, so
//! a reader can distinguish a clean end from a broken connection.

use std::pin::Pin;

use bytes::{Bytes, BytesMut};
use swarm_wire::node::LineFrame;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio_stream::{Stream, StreamExt as _};
use tonic::Status;

/// The number of messages that are queued in each direction of a tunnel. It is small because messages may be large, and
/// HTTP/2 flow control buffers more.
pub const TUNNEL_QUEUE_CAPACITY: usize = 4;
/// The maximum number of bytes that one tunnel message carries when a byte stream is sent through the tunnel.
const MAX_CHUNK_BYTES: usize = 64 << 10;

pub type TunnelFrames = Pin<Box<dyn Stream<Item = Result<LineFrame, Status>> + Send>>;

/// The reason why a tunnel could not be opened or ended early.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TunnelError {
    /// The node is currently unreachable.
    #[error("{0}")]
    Unavailable(String),
    /// The other side aborted with this error message.
    #[error("{0}")]
    Refused(String),
    /// The connection ended before the final frame.
    #[error("the connection was lost: {0}")]
    Broken(String),
}

impl TunnelError {
    /// Adds to a tunnel error the name of the node that caused it.
    #[must_use]
    pub fn of_node(self, node: &str) -> Self {
        match self {
            Self::Refused(text) => Self::Refused(format!("node {node}: {text}")),
            Self::Unavailable(text) | Self::Broken(text) => {
                Self::Broken(format!("node {node}: {text}"))
            }
        }
    }
}

/// A bidirectional message stream to or from a node. Dropping it cancels the other side's work.
#[derive(Debug)]
pub struct Tunnel {
    /// The half of the tunnel that sends messages to the other side.
    pub to: TunnelSender,
    /// The half of the tunnel that receives messages from the other side.
    pub from: TunnelReceiver,
}

#[derive(Clone, Debug)]
pub struct TunnelSender(mpsc::Sender<LineFrame>);

#[derive(derive_more::Debug)]
#[debug("TunnelReceiver")]
pub struct TunnelReceiver(TunnelFrames);

impl TunnelSender {
    /// Sends a message; waits while the other side is slow.
    pub async fn send(&self, data: Bytes) -> Result<(), TunnelError> {
        self.frame(LineFrame { data, ..LineFrame::default() }).await
    }

    /// Sends the tunnel's final frame, which cleanly closes the sending direction.
    pub async fn end(&self) -> Result<(), TunnelError> {
        self.frame(LineFrame { end: true, ..LineFrame::default() }).await
    }

    /// Closes the tunnel's sending direction with an error message that is meant for users.
    pub async fn fail(&self, error: String) -> Result<(), TunnelError> {
        self.frame(LineFrame { error, ..LineFrame::default() }).await
    }

    async fn frame(&self, frame: LineFrame) -> Result<(), TunnelError> {
        let gone = |_| TunnelError::Broken("the other side has disconnected".to_owned());
        self.0.send(frame).await.map_err(gone)
    }
}

impl TunnelReceiver {
    /// Receives the next message; `None` after the other side's final frame.
    pub async fn next(&mut self) -> Result<Option<Bytes>, TunnelError> {
        match self.0.next().await {
            Some(Ok(frame)) if !frame.error.is_empty() => Err(TunnelError::Refused(frame.error)),
            Some(Ok(frame)) if frame.end => Ok(None),
            Some(Ok(frame)) => Ok(Some(frame.data)),
            Some(Err(status)) => Err(TunnelError::Broken(status.message().to_owned())),
            None => {
                Err(TunnelError::Broken("the other side closed the tunnel unexpectedly".to_owned()))
            }
        }
    }
}

impl Tunnel {
    /// Creates a tunnel that sends frames to a queue and receives them from a stream.
    pub fn new(to: mpsc::Sender<LineFrame>, from: TunnelFrames) -> Self {
        Self { to: TunnelSender(to), from: TunnelReceiver(from) }
    }

    /// Returns the underlying queue and stream, for relaying frames unchanged.
    pub fn into_frames(self) -> (mpsc::Sender<LineFrame>, TunnelFrames) {
        (self.to.0, self.from.0)
    }

    /// Copies data between the tunnel and a byte stream until both directions have ended.
    pub async fn join<S>(self, stream: S) -> Result<(), TunnelError>
    where
        S: AsyncRead + AsyncWrite + Send,
    {
        let broken = |error: std::io::Error| TunnelError::Broken(error.to_string());
        let (mut reader, mut writer) = tokio::io::split(stream);
        let Self { to, mut from } = self;
        let outwards = async {
            let mut buffer = BytesMut::new();
            loop {
                buffer.reserve(MAX_CHUNK_BYTES);
                match reader.read_buf(&mut buffer).await {
                    Ok(0) => return to.end().await,
                    Ok(_) => to.send(buffer.split().freeze()).await?,
                    Err(error) => return to.fail(error.to_string()).await,
                }
            }
        };
        let inwards = async {
            while let Some(data) = from.next().await? {
                writer.write_all(&data).await.map_err(broken)?;
                writer.flush().await.map_err(broken)?;
            }
            writer.shutdown().await.map_err(broken)
        };
        futures::future::try_join(outwards, inwards).await.map(drop)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use tokio_stream::wrappers::ReceiverStream;

    /// Creates both ends of an in-memory tunnel.
    pub(crate) fn pair() -> (Tunnel, Tunnel) {
        let (here, there) =
            (mpsc::channel(TUNNEL_QUEUE_CAPACITY), mpsc::channel(TUNNEL_QUEUE_CAPACITY));
        let end = |to, from| Tunnel::new(to, Box::pin(ReceiverStream::new(from).map(Ok)));
        (end(here.0, there.1), end(there.0, here.1))
    }

    #[tokio::test]
    async fn a_byte_stream_passes_whole_and_ends_in_both_directions() {
        let (near, far) = pair();
        let (mut client, near_end) = tokio::io::duplex(999);
        let (far_end, mut server) = tokio::io::duplex(999);
        let talk = async {
            let sent = vec![7; 300_000];
            let (mut reader, mut writer) = tokio::io::split(&mut client);
            let write = async {
                writer.write_all(&sent).await.unwrap();
                writer.shutdown().await.unwrap();
            };
            let mut echoed = Vec::new();
            let read = async { reader.read_to_end(&mut echoed).await.unwrap() };
            futures::future::join(write, read).await;
            assert_eq!(echoed, sent);
        };
        let echo = async {
            let (mut reader, mut writer) = tokio::io::split(&mut server);
            tokio::io::copy(&mut reader, &mut writer).await.unwrap();
            writer.shutdown().await.unwrap();
        };
        let (near, far, (), ()) = tokio::join!(near.join(near_end), far.join(far_end), talk, echo);
        assert_eq!((near, far), (Ok(()), Ok(())));
    }

    #[tokio::test]
    async fn clean_end_is_distinguished_from_a_broken_connection() {
        let (mut near, far) = pair();
        far.to.send(Bytes::from_static(b"x")).await.unwrap();
        far.to.end().await.unwrap();
        assert_eq!(near.from.next().await, Ok(Some(Bytes::from_static(b"x"))));
        assert_eq!(near.from.next().await, Ok(None));
        drop(far);
        assert!(matches!(near.from.next().await, Err(TunnelError::Broken(_))));
    }
}
