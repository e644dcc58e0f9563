//! The connections between agents and managers, as messages of the simulated network.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use swarm_ca::StateBackedNodeDirectory;
use swarm_domain::node::Role;
use swarm_domain::{ClusterId, NodeId, RaftId};
use swarm_env::{AsyncTaskScope, Env};
use swarm_identity::{NodeIdentity, RpcCallerRequirement};
use swarm_leader::{LeaseError, LeaseRenewalGrpcService, LeaseTransport};
use swarm_node::manager::manager_services::ManagerServices;
use swarm_raft::{PeerError, RaftPeer, Store};
use swarm_transport::{
    AgentSessionStreams, ClusterMembershipLookup as _, LinkError, ManagerLink, MembershipStatus,
    Tunnel,
};
use swarm_wire::manager::{LeaseBatch, LeaseReply};
use swarm_wire::node::{AgentMessage, LineFrame, LogMessage, ManagerMessage};
use tokio::sync::mpsc::{self, UnboundedSender};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Code, Status};

use crate::net::{self, Call, End, Host, Net, Packet, Response};

/// The timeout for opening a session, the same as in `transport`.
const OPEN_TIMEOUT: Duration = Duration::from_millis(3_500);
const QUEUE_CAPACITY: usize = 64;
/// The id of the cluster in all runs.
pub(crate) const CLUSTER: ClusterId = ClusterId::from_bytes([0xc1; 16]);

/// The receiver in a process for the messages that arrive on one connection.
#[derive(Debug)]
pub(crate) enum Pipe {
    Agent(SocketAddr, UnboundedSender<Result<ManagerMessage, LinkError>>),
    Manager(UnboundedSender<Result<AgentMessage, Status>>),
}

/// The receivers of a process, by connection and end.
pub(crate) type Pipes = Arc<Mutex<BTreeMap<(u64, End), Pipe>>>;

/// A peer for calls that need only an address and no Raft id.
fn peer(addr: SocketAddr) -> RaftPeer {
    RaftPeer { id: RaftId(0), addr }
}

/// An agent's connections to the managers.
#[derive(Clone, Debug)]
pub(crate) struct AgentLink {
    pub(crate) net: Net,
    pub(crate) host: Host,
    pub(crate) node: NodeId,
    /// The role in the node's certificate.
    pub(crate) certificate: Arc<Mutex<Role>>,
    pub(crate) env: Env,
    pub(crate) scope: AsyncTaskScope,
    pub(crate) pipes: Pipes,
}

#[async_trait]
impl ManagerLink for AgentLink {
    async fn open(&self, addr: SocketAddr) -> Result<AgentSessionStreams, LinkError> {
        let silent = |reason: String| LinkError::Unreachable { addr, reason };
        let target = net::host(addr).ok_or_else(|| silent("no such host".to_owned()))?;
        let conn = self.net.connect(self.host, target);
        let (told, mut relay) = mpsc::unbounded_channel();
        let key = (conn, End::Agent);
        self.pipes.lock().unwrap().insert(key, Pipe::Agent(addr, told));
        let call = Call::Open(conn, self.node, *self.certificate.lock().unwrap());
        let opened = self.net.request(&self.env, self.host, peer(addr), call, OPEN_TIMEOUT).await;
        if let Err(error) = opened {
            self.pipes.lock().unwrap().remove(&key);
            self.net.reset(conn, End::Agent);
            return Err(match error {
                PeerError::Refused(_) => LinkError::Removed,
                other => silent(other.to_string()),
            });
        }
        let (outgoing, mut requests) = mpsc::channel(QUEUE_CAPACITY);
        let (replies, incoming) = mpsc::channel(QUEUE_CAPACITY);
        self.scope.spawn("session in", async move {
            while let Some(item) = relay.recv().await {
                if replies.send(item).await.is_err() {
                    return;
                }
            }
        });
        let (net, pipes) = (self.net.clone(), Arc::clone(&self.pipes));
        self.scope.spawn("session out", async move {
            while let Some(message) = requests.recv().await {
                net.send_packet(conn, End::Manager, Packet::FromAgent(message));
            }
            net.close(conn, End::Agent);
            pipes.lock().unwrap().remove(&key);
        });
        Ok(AgentSessionStreams { outgoing, incoming })
    }

    async fn publish_logs(&self, addr: SocketAddr) -> Result<mpsc::Sender<LogMessage>, LinkError> {
        Err(LinkError::Unreachable { addr, reason: "output is not simulated".to_owned() })
    }

    async fn accept_tunnel(
        &self,
        addr: SocketAddr,
        _first: LineFrame,
    ) -> Result<Tunnel, LinkError> {
        Err(LinkError::Unreachable { addr, reason: "lines are not simulated".to_owned() })
    }
}

/// A manager's connection to the leader's table of leases.
#[derive(Debug)]
pub(crate) struct SimLeaseTransport {
    pub(crate) net: Net,
    pub(crate) host: Host,
    pub(crate) env: Env,
}

#[async_trait]
impl LeaseTransport for SimLeaseTransport {
    async fn renew(&self, addr: SocketAddr, batch: LeaseBatch) -> Result<LeaseReply, LeaseError> {
        let call = Call::Leases(batch);
        let answer = self.net.request(&self.env, self.host, peer(addr), call, OPEN_TIMEOUT).await;
        match answer {
            Ok(Response::Index(settled)) => Ok(LeaseReply { settled, ..LeaseReply::default() }),
            Ok(other) => Err(LeaseError::Refused(format!("{other:?}"))),
            Err(error) => Err(LeaseError::Refused(error.to_string())),
        }
    }
}

/// The services of a manager that other nodes may call.
#[derive(Clone, Debug)]
pub(crate) struct ManagerEndpoints {
    pub(crate) net: Net,
    pub(crate) host: Host,
    pub(crate) env: Env,
    pub(crate) scope: AsyncTaskScope,
    pub(crate) pipes: Pipes,
    pub(crate) store: Store,
    pub(crate) services: ManagerServices,
}

impl ManagerEndpoints {
    /// Receives the leases that another manager sends.
    pub(crate) fn leases(&self, batch: &LeaseBatch) -> Result<Response, PeerError> {
        let rpc = LeaseRenewalGrpcService::new(self.env.clone(), self.services.leases.clone());
        let taken = rpc.receive(batch);
        let taken = taken.map(|reply| Response::Index(reply.settled));
        taken.map_err(|status| PeerError::Other(status.to_string()))
    }

    /// Opens a session with a node, after the same checks as in `transport`.
    pub(crate) async fn open(
        self,
        conn: u64,
        node: NodeId,
        role: Role,
    ) -> Result<Response, PeerError> {
        let identity = NodeIdentity { cluster: CLUSTER, node, role };
        let roster = StateBackedNodeDirectory::new(self.store.clone());
        match roster.membership_status(identity, RpcCallerRequirement::Member).await {
            MembershipStatus::Authorized | MembershipStatus::Demoted => {}
            MembershipStatus::Removed => return Err(PeerError::Refused("removed".to_owned())),
            MembershipStatus::Unknown => return Err(PeerError::Other("unknown here".to_owned())),
        }
        let (said, inbox) = mpsc::unbounded_channel();
        let key = (conn, End::Manager);
        self.pipes.lock().unwrap().insert(key, Pipe::Manager(said));
        let inbox = UnboundedReceiverStream::new(inbox);
        let mut outbox = self.services.dispatcher.accept(identity, inbox);
        let (net, pipes, addr) = (self.net, self.pipes, net::addr(self.host));
        self.scope.spawn("session", async move {
            while let Some(item) = outbox.recv().await {
                let item = item.map_err(|status| link_error(addr, &status));
                net.send_packet(conn, End::Agent, Packet::FromManager(item));
            }
            net.close(conn, End::Manager);
            pipes.lock().unwrap().remove(&key);
        });
        Ok(Response::Done)
    }
}

/// Translates a manager's status into an error, as `transport::ManagerChannelPool::link_error` does.
fn link_error(addr: SocketAddr, status: &Status) -> LinkError {
    let reason = status.message().to_owned();
    match status.code() {
        Code::NotFound => LinkError::Removed,
        Code::AlreadyExists => LinkError::Duplicate,
        Code::Unauthenticated | Code::PermissionDenied => LinkError::Refused { addr, reason },
        _ => LinkError::Closed { addr, reason },
    }
}

/// Passes a packet that has arrived to the receiver of its connection.
pub(crate) fn deliver(net: &Net, pipes: &Pipes, conn: u64, end: End, packet: Packet) {
    let mut pipes = pipes.lock().unwrap();
    let Some(pipe) = pipes.get(&(conn, end)) else {
        return net.reset(conn, end);
    };
    let is_last = matches!(packet, Packet::Closed | Packet::Broken);
    let heard = match (pipe, packet) {
        (Pipe::Agent(_, told), Packet::FromManager(item)) => told.send(item).is_ok(),
        (Pipe::Agent(addr, told), Packet::Broken) => {
            let reason = "the connection is dead".to_owned();
            told.send(Err(LinkError::Closed { addr: *addr, reason })).is_ok()
        }
        (Pipe::Manager(said), Packet::FromAgent(message)) => said.send(Ok(message)).is_ok(),
        (Pipe::Manager(said), Packet::Broken) => {
            said.send(Err(Status::unavailable("the connection is dead"))).is_ok()
        }
        (Pipe::Agent(..) | Pipe::Manager(_), _) => true,
    };
    if is_last || !heard {
        pipes.remove(&(conn, end));
    }
    // The receiver ended but its process goes on, as does the manager half of a node that was
    // demoted.
    if !is_last && !heard {
        net.reset(conn, end);
    }
}
