//! The agent's link to the managers, as a trait: gRPC in production, messages over a simulated
//! network in tests.

use std::fmt::Debug;
use std::net::SocketAddr;

use async_trait::async_trait;
use swarm_domain::node::advice::NODE_REMOVED;
use swarm_wire::node::{AgentMessage, LineFrame, LogMessage, ManagerMessage};
use tokio::sync::mpsc;

use super::{DirectTunnelConnector, Tunnel};

/// The agent's end of its session with a manager: a queue of outgoing and a queue of incoming messages. The session ends
/// when `outgoing` is dropped, when `incoming` ends, or with the first error in `incoming`; the agent then opens another
/// session, to any manager.
#[derive(Debug)]
pub struct AgentSessionStreams {
    /// The bounded queue of messages to the manager. The first message must be `Hello`.
    pub outgoing: mpsc::Sender<AgentMessage>,
    /// The bounded queue of messages from the manager, so a slow reader slows down the manager's sends. An error is
    /// always the last item.
    pub incoming: mpsc::Receiver<Result<ManagerMessage, LinkError>>,
}

#[async_trait]
pub trait ManagerLink: Send + Sync + Debug {
    /// Connects to a manager and opens a session, without waiting for the manager's first message
    /// (a refusal comes as the first item of `incoming`). Has a deadline of its own.
    async fn open(&self, addr: SocketAddr) -> Result<AgentSessionStreams, LinkError>;

    /// Opens a stream of log output to a manager; dropping the sender closes the stream.
    async fn publish_logs(&self, addr: SocketAddr) -> Result<mpsc::Sender<LogMessage>, LinkError>;

    /// Opens the tunnel (a bidirectional stream) that a manager has asked this node to open. The first frame that is sent
    /// identifies the manager's request.
    async fn accept_tunnel(&self, addr: SocketAddr, first: LineFrame) -> Result<Tunnel, LinkError>;

    /// Opens a tunnel on which a manager provides a cluster image. The first frame names the image.
    async fn fetch_image(&self, addr: SocketAddr, _first: LineFrame) -> Result<Tunnel, LinkError> {
        Err(LinkError::Unreachable { addr, reason: "this link carries no images".to_owned() })
    }

    /// Returns the connector for direct tunnels to other nodes, if this node has its credentials.
    fn direct(&self) -> Option<DirectTunnelConnector> {
        None
    }
}

/// The reason why an agent's session with a manager could not be opened, or has ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// The connection failed. Another manager may be reachable.
    #[error("could not reach the manager at {addr}: {reason}")]
    Unreachable { addr: SocketAddr, reason: String },
    /// The manager ended the agent's session, because the manager is stopping or has lost contact with the Raft leader,
    /// or because this node has opened another session. Another manager may accept a new session.
    #[error("the manager at {addr} closed the session: {reason}")]
    Closed { addr: SocketAddr, reason: String },
    /// This node's certificate does not permit a session (expired, or of another cluster). Only a
    /// renewal helps.
    #[error("the manager at {addr} refused this node: {reason}")]
    Refused { addr: SocketAddr, reason: String },
    /// This node is not in the cluster, or no longer. The manager's state is current, so every manager would respond the
    /// same.
    #[error("{NODE_REMOVED}")]
    Removed,
    /// Another host is connected with this node's identity.
    #[error(
        "another host is connected as this node; this one stays away until its daemon restarts"
    )]
    Duplicate,
}
