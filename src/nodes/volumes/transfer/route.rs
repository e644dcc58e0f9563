//! Routes the frames of a volume transfer to the other node: over a direct connection if one can be established,
//! otherwise through the manager that coordinates the transfer.
//!
//! ```text
//!   target: listens, and sends its address ─▶ source: connects, and reports whether that worked
//! ```
//!
//! Frames that only the manager needs always go to the manager.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use swarm_domain::NodeId;
use swarm_env::BufferPool;
use swarm_transport::{Tunnel, TunnelError, TunnelReceiver, TunnelSender};
use swarm_wire::node::VolumeFrame;
use swarm_wire::node::volume_frame::Kind as Frame;
use tokio::sync::mpsc;

use crate::blocks::BlockHasher;
use crate::{VolumeManager, encoded};

/// How long the target node of a volume transfer waits for the source node to report whether the direct connection was
/// established.
const CONNECT_REPORT_TIMEOUT: Duration = Duration::from_secs(6);
/// Timeout for the target node's first message on the direct node-to-node connection of a volume transfer.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before a lost direct connection is reported, so that the other node's error, which names the cause, reaches the
/// manager first.
const ERROR_REPORT_DELAY: Duration = Duration::from_secs(2);

/// The connections of a volume transfer: the tunnel to the manager, and optionally a direct one to the other node.
#[derive(Debug)]
pub(crate) struct VolumeTransferPath {
    pub(crate) manager: Tunnel,
    pub(crate) direct: Option<Tunnel>,
    /// A protocol message of the volume transfer that was already read from the tunnel to the manager and still has to be
    /// handled.
    pub(crate) first_frame: Option<Bytes>,
    /// The hash function with which the source and target nodes of the volume transfer compare file blocks.
    pub(crate) hasher: BlockHasher,
}

impl VolumeTransferPath {
    /// Creates a volume transfer path that relays all messages through the manager, with no direct connection between the
    /// nodes.
    fn relayed(manager: Tunnel, first_frame: Option<Bytes>) -> Self {
        Self { manager, direct: None, first_frame, hasher: BlockHasher::Sha256 }
    }
}

fn decoded(data: &Bytes) -> VolumeFrame {
    VolumeFrame::decode(data.clone()).unwrap_or_default()
}

/// Encodes a message of a volume transfer; messages with file blocks use pooled buffers.
pub(crate) fn encode_pooled(buffers: &BufferPool, frame: Frame) -> Bytes {
    if !matches!(frame, Frame::Block(_)) {
        return encoded(frame);
    }
    let frame = VolumeFrame { kind: Some(frame), ..VolumeFrame::default() };
    let mut buffer = buffers.take(0);
    match frame.encode(buffer.as_vec()) {
        Ok(()) => buffer.freeze(),
        Err(_) => frame.encode_to_vec().into(),
    }
}

impl VolumeManager {
    /// Chooses how a volume transfer reaches the target node: directly if that node accepts a connection, otherwise
    /// through the manager.
    pub(crate) async fn route_to_target(
        &self,
        mut manager: Tunnel,
        peer: &[u8],
    ) -> Result<VolumeTransferPath, TunnelError> {
        let (Some(connector), Some(node)) = (self.link.direct(), NodeId::from_slice(peer)) else {
            return Ok(VolumeTransferPath::relayed(manager, None));
        };
        let first_frame = manager.from.next().await?;
        let VolumeFrame { kind, key } = first_frame.as_ref().map(decoded).unwrap_or_default();
        let Some(Frame::Door(door)) = kind else {
            return Ok(VolumeTransferPath::relayed(manager, first_frame));
        };
        let mut direct = match door.parse::<SocketAddr>() {
            Ok(door) => connector.connect(door, node).await.ok(),
            Err(_) => None,
        };
        if let Some(tunnel) = &mut direct {
            let greeted = self.env.clock.timeout(HANDSHAKE_TIMEOUT, tunnel.from.next()).await;
            direct = direct.filter(|_| matches!(greeted, Ok(Ok(Some(_)))));
        }
        tracing::debug!(door, direct = direct.is_some(), "chose the route of a volume transfer");
        let hasher = BlockHasher::negotiate(&key);
        let response = VolumeFrame { kind: Some(Frame::Joined(direct.is_some())), key };
        manager.to.send(response.encode_to_vec().into()).await?;
        Ok(VolumeTransferPath { manager, direct, first_frame: None, hasher })
    }

    /// Sets up the receiving side of a volume transfer, and listens for a direct connection from the source node.
    pub(crate) async fn route_from_source(
        &self,
        mut manager: Tunnel,
        peer: &[u8],
        hash_key: [u8; 32],
    ) -> Result<VolumeTransferPath, TunnelError> {
        let (Some(connector), Some(node)) = (self.link.direct(), NodeId::from_slice(peer)) else {
            return Ok(VolumeTransferPath::relayed(manager, None));
        };
        let addr = *self.inputs.addr.borrow();
        let door = connector.listen(addr).await.and_then(|door| Ok((door.port()?, door)));
        let Ok((port, door)) = door else {
            return Ok(VolumeTransferPath::relayed(manager, None));
        };
        let endpoint = SocketAddr::new(addr, port).to_string();
        let key = Bytes::copy_from_slice(&hash_key);
        let opened = VolumeFrame { kind: Some(Frame::Door(endpoint)), key: key.clone() };
        manager.to.send(opened.encode_to_vec().into()).await?;
        let admitted = async {
            let tunnel = door.accept_from(node).await.ok()?;
            tunnel.to.send(Bytes::new()).await.ok()?;
            Some(tunnel)
        };
        let (direct, response) = {
            let answered = self.env.clock.timeout(CONNECT_REPORT_TIMEOUT, manager.from.next());
            tokio::pin!(admitted, answered);
            tokio::select! {
                biased;
                direct = &mut admitted => (direct, answered.await),
                response = &mut answered => (None, response),
            }
        };
        let response = response.unwrap_or(Ok(None))?;
        let response = response.as_ref().map(decoded).unwrap_or_default();
        let is_joined = matches!(response.kind, Some(Frame::Joined(true)));
        // Earlier releases do not repeat the key.
        let hasher = BlockHasher::negotiate(if response.key == key { &key[..] } else { &[] });
        let direct = direct.filter(|_| is_joined);
        Ok(VolumeTransferPath { manager, direct, first_frame: None, hasher })
    }

    /// Forwards the messages of a volume transfer's direct node-to-node connection to the worker thread, until that
    /// connection ends.
    pub(crate) async fn receive_direct(
        &self,
        from: Option<TunnelReceiver>,
        manager: &TunnelSender,
        frames: mpsc::Sender<Frame>,
    ) -> Result<(), TunnelError> {
        let Some(mut from) = from else { return std::future::pending().await };
        loop {
            let received = from.next().await;
            let Ok(Some(data)) = received else {
                self.env.clock.sleep(ERROR_REPORT_DELAY).await;
                return received.map(drop);
            };
            let Some(frame) = decoded(&data).kind else { continue };
            if matches!(frame, Frame::Ready(_)) {
                // The manager waits for this frame, and the source must have received all frames before it.
                manager.send(data).await?;
            } else if frames.send(frame).await.is_err() {
                return Ok(());
            }
        }
    }

    /// Sends a message of a volume transfer, directly to the other node or to the manager. Returns its size.
    pub(crate) async fn send_routed(
        &self,
        manager: &TunnelSender,
        direct: Option<&TunnelSender>,
        buffers: &BufferPool,
        frame: Frame,
    ) -> Result<usize, TunnelError> {
        let is_for_manager = matches!(frame, Frame::Progress(_) | Frame::Passed(_));
        let data = encode_pooled(buffers, frame);
        let length = data.len();
        let sent = match direct.filter(|_| !is_for_manager) {
            Some(direct) => direct.send(data).await,
            None => return manager.send(data).await.map(|()| length),
        };
        if sent.is_err() {
            self.env.clock.sleep(ERROR_REPORT_DELAY).await;
        }
        sent.map(|()| length)
    }
}
