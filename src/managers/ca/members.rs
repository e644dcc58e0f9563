//! The gRPC service `Membership`: a manager requests to join or leave the Raft group. This service records the request;
//! the leader decides when the membership changes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use swarm_domain::node::{Membership as Part, NodeSpec, Role};
use swarm_domain::{Format, Node, NodeId};
use swarm_env::Env;
use swarm_raft::{ProposeError, Store};
use swarm_state::{Change, Object, Precondition, Rejection, State};
use swarm_transport::{PeerIdentity, peer};
use swarm_wire::cluster::encode_unlock_key;
use swarm_wire::manager::membership_server::{Membership, MembershipServer};
use swarm_wire::manager::{JoinReply, JoinRequest, LeaveReply, LeaveRequest};
use tonic::{Request, Response, Status};

use super::{READ_TIMEOUT, WRITE_TIMEOUT, propose_error_status, read_error_status};

/// How long the leader may take to remove a manager from the Raft group.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_RETRIES: u32 = 5;

/// Records the requests of managers to join or leave the Raft group.
#[derive(Debug)]
pub struct MembershipService {
    store: Store,
    env: Env,
}

impl MembershipService {
    /// Creates the Raft membership service on top of the cluster state store.
    pub const fn new(store: Store, env: Env) -> Self {
        Self { store, env }
    }

    /// Returns the membership service as a gRPC service, ready to be added to a server's routes.
    pub fn service(store: Store, env: Env) -> MembershipServer<Self> {
        MembershipServer::new(Self::new(store, env)).max_decoding_message_size(64 * 1024)
    }

    /// Records in the cluster state that a manager joins the Raft group. Two joins in one log entry would get the same
    /// Raft ID, so the second one is rejected and this function retries it.
    async fn write_join(&self, node: NodeId, addr: SocketAddr) -> Result<(), ProposeError> {
        let mut tries = 0;
        loop {
            let change = Change::JoinManager { node, addr };
            match self.store.propose(None, vec![change], WRITE_TIMEOUT).await {
                Err(ProposeError::Rejected(Rejection::Broken { .. })) if tries < MAX_RETRIES => {
                    tries += 1;
                    let pause = self.env.entropy.jitter(Duration::from_millis(50));
                    self.env.clock.sleep(pause).await;
                }
                outcome => return outcome.map(|_| ()),
            }
        }
    }

    /// Changes a manager's role to worker in the cluster state; the leader then removes the node from the Raft group.
    async fn demote(&self, id: NodeId) -> Result<(), Status> {
        for _ in 0..MAX_RETRIES {
            let view =
                self.store.read_index(READ_TIMEOUT).await.map_err(|e| read_error_status(&e))?;
            let node = view.node(id).ok_or_else(|| Status::not_found("the node was removed"))?;
            if node.spec.role == Role::Worker {
                return Ok(());
            }
            if view.managers().all(|(manager, _)| manager.id == id) {
                return Err(Status::failed_precondition(
                    "this is the last manager: if it leaves, the swarm and all its state are \
                     lost; use --force to leave anyway",
                ));
            }
            let spec = NodeSpec { role: Role::Worker, ..node.spec.clone() };
            let expect = Precondition::At(node.meta.revision);
            let object = Object::Node(Arc::new(Node { spec, ..(**node).clone() }));
            let change = Change::Put { object, expect };
            match self.store.propose(None, vec![change], WRITE_TIMEOUT).await {
                Ok(_) => return Ok(()),
                Err(ProposeError::Rejected(Rejection::Stale { .. })) => {}
                Err(error) => return Err(propose_error_status(&error)),
            }
        }
        Err(Status::aborted("the node is being changed concurrently; try again"))
    }
}

#[async_trait]
impl Membership for MembershipService {
    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinReply>, Status> {
        let node = peer(&request)?.node;
        let from = request.extensions().get::<PeerIdentity>().map(|who| who.addr);
        let mut addr: SocketAddr = request.get_ref().addr.parse().map_err(|_| {
            Status::invalid_argument(format!("{:?} is not a valid address", request.get_ref().addr))
        })?;
        if let (true, Some(from)) = (addr.ip().is_unspecified(), from) {
            addr.set_ip(from.ip());
        }
        let view =
            self.store.read_index(READ_TIMEOUT).await.map_err(|error| read_error_status(&error))?;
        check_format(Format::reported(request.get_ref().format), view.format())?;
        if view.node(node).is_some_and(|node| node.spec.role == Role::Worker) {
            return Err(Status::failed_precondition(
                "this node has the worker role: promote it before it joins the managers",
            ));
        }
        self.write_join(node, addr).await.map_err(|error| propose_error_status(&error))?;
        let view = self.store.view();
        let lock =
            view.cluster.as_ref().map(|cluster| cluster.autolock.clone()).unwrap_or_default();
        let raft_id = view
            .node(node)
            .and_then(|node| node.manager)
            .map(|manager| manager.raft_id.0)
            .ok_or_else(|| Status::not_found("the node was removed"))?;
        tracing::info!(%node, %addr, raft_id, "a manager is joining the Raft group");
        Ok(Response::new(JoinReply {
            raft_id,
            lock_generation: lock.generation,
            unlock_key: encode_unlock_key(&lock),
        }))
    }

    async fn leave(&self, request: Request<LeaveRequest>) -> Result<Response<LeaveReply>, Status> {
        let node = peer(&request)?.node;
        if NodeId::from_slice(&request.get_ref().node) != Some(node) {
            return Err(Status::permission_denied(
                "a manager can remove only itself from the Raft group; demote other managers \
                 instead",
            ));
        }
        self.demote(node).await?;
        let mut views = self.store.watch();
        let out = views.wait_for(|view| !is_in_group(view, node));
        match self.env.clock.timeout(LEAVE_TIMEOUT, out).await {
            Ok(Ok(_)) => Ok(Response::new(LeaveReply {})),
            Ok(Err(_)) => Err(Status::unavailable("this manager is stopping")),
            Err(_) => Err(Status::deadline_exceeded(
                "the node was demoted, but the leader has not yet removed it from the Raft \
                 group; too few managers may be online",
            )),
        }
    }
}

/// Refuses a manager whose release cannot read the data format version that this cluster uses.
fn check_format(newest: Format, used: Format) -> Result<(), Status> {
    if newest >= used {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "the cluster version is {}, but this node runs {}: install the version that the other \
         managers run, and try again",
        used.version(),
        newest.version()
    )))
}

fn is_in_group(state: &State, node: NodeId) -> bool {
    state
        .node(node)
        .and_then(|node| node.manager)
        .is_some_and(|manager| manager.membership != Part::Removed)
}
