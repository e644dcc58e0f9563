//! The gRPC service `CertificateAuthority`: the only calls that clients without a certificate may
//! make.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use async_trait::async_trait;
use swarm_domain::cluster::MAX_MANAGERS;
use swarm_domain::network::nat::nat_address;
use swarm_domain::node::advice::{DISK_BEFORE_PROMOTION, NODE_REMOVED, REPLACE_NODE};
use swarm_domain::node::{Availability, Description, Membership, Role};
use swarm_domain::{Cluster, Format, Node, NodeId, Timestamp};
use swarm_env::{Env, Failpoint};
use swarm_identity::authority::{self, IssuedCertificate};
use swarm_identity::{Certificate, IdentityError, NodeIdentity, TokenError, token};
use swarm_raft::{ProposeError, STATE_OUTDATED, StateFreshness, Store};
use swarm_state::{Change, Object, Precondition, Rejection, State, View};
use swarm_transport::PeerIdentity;
use swarm_wire::node::certificate_authority_server::{
    CertificateAuthority, CertificateAuthorityServer,
};
use swarm_wire::node::{
    IssueReply, IssueRequest, ManagerAddr, RootCertificateReply, RootCertificateRequest,
};
use tonic::{Request, Response, Status};

use super::limiter::JoinRateLimiter;
use super::{READ_TIMEOUT, WRITE_TIMEOUT, propose_error_status, read_error_status};

/// The maximum size in bytes of a gRPC request for a node certificate. It is small because callers are not authenticated
/// yet.
const MAX_REQUEST_BYTES: usize = 16 * 1024;
/// Maximum number of attempts to update a node that is being changed concurrently.
const MAX_ATTEMPTS: u32 = 5;

/// Issues certificates to new nodes with a join token, and renews certificates of existing nodes.
#[derive(Debug)]
pub struct CertificateIssuer {
    pub(super) store: Store,
    pub(super) env: Env,
    pub(super) limiter: JoinRateLimiter,
}

impl CertificateIssuer {
    /// Creates a certificate issuer that reads and writes the given cluster state store.
    pub fn new(store: Store, env: Env) -> Self {
        Self { store, env, limiter: JoinRateLimiter::default() }
    }

    /// Returns the issuer as a gRPC service, ready to be added to a server's routes.
    pub fn service(store: Store, env: Env) -> CertificateAuthorityServer<Self> {
        let issuer = Self::new(store, env);
        CertificateAuthorityServer::new(issuer).max_decoding_message_size(MAX_REQUEST_BYTES)
    }

    pub(super) async fn read_latest(&self) -> Result<(View, Arc<Cluster>), Status> {
        let view =
            self.store.read_index(READ_TIMEOUT).await.map_err(|error| read_error_status(&error))?;
        let cluster = view.cluster.clone().ok_or_else(not_ready)?;
        Ok((view, cluster))
    }

    /// Admits a new node to the cluster. The join token is checked against the latest cluster state, so that every
    /// manager refuses an old token as soon as it has been rotated.
    async fn enroll(&self, ip: IpAddr, request: &IssueRequest) -> Result<IssueReply, Status> {
        let now = self.env.clock.instant();
        if !self.limiter.attempt(ip, now) {
            return Err(Status::resource_exhausted(format!(
                "too many attempts to join from {ip}, or too many wrong tokens; wait a minute"
            )));
        }
        let (view, cluster) = self.read_latest().await?;
        let (role, imported) = verify_token(&view, &cluster, &request.token).map_err(|error| {
            self.limiter.failed(ip, now);
            tracing::warn!(%ip, %error, "refused a join request");
            Status::permission_denied(error.to_string())
        })?;
        let (csr, availability) = parse_request(request)?;
        let format = Format::reported(request.format).min(view.format());
        format.check_supported().map_err(|error| Status::failed_precondition(error.to_string()))?;
        let id = imported.map_or_else(|| csr.node_id(), |node| node.id);
        let is_known = imported.is_none() && check_known(&view, id, role)?;
        let identity = NodeIdentity { cluster: cluster.id, node: id, role };
        if !is_known {
            if self.store.freshness().get() == StateFreshness::Outdated {
                return Err(Status::failed_precondition(STATE_OUTDATED));
            }
            check_address(&view, ip)?;
            check_reachable(role, ip, request)?;
            self.check_clock(&cluster, request, identity)?;
            let trust = cluster.trust.generation;
            let (mut node, expect) = match imported {
                Some(node) => {
                    (Node { trust, ..node.clone() }, Precondition::At(node.meta.revision))
                }
                None => (Node { trust, ..Node::new(id, role) }, Precondition::Absent),
            };
            node.spec.availability = availability;
            let object = Object::Node(Arc::new(node));
            self.propose(Change::Put { object, expect })
                .await
                .map_err(|error| propose_error_status(&error))?;
            tracing::info!(node = %id, %ip, role = role.as_str(), "node joined");
        }
        self.env.faults.hit_async(Failpoint::CaIssue, &*self.env.clock).await;
        // The certificate is signed with the state of this moment, when the node is in the state:
        // from here on, a change of the root waits for the node.
        let view = self.store.view();
        let cluster = view.cluster.clone().ok_or_else(not_ready)?;
        let issued = self.sign(&cluster, csr, identity)?;
        Ok(reply(&view, identity, issued))
    }

    /// Checks that a certificate signed now would be valid according to the joining node's clock. Otherwise the node
    /// could not connect, and its entry would stay unused in the cluster state.
    fn check_clock(
        &self,
        cluster: &Cluster,
        request: &IssueRequest,
        identity: NodeIdentity,
    ) -> Result<(), Status> {
        if request.clock == 0 {
            return Ok(());
        }
        let (csr, _) = parse_request(request)?;
        let issued = self.sign(cluster, csr, identity)?;
        Certificate::from_pem(&issued.certificate_pem)
            .and_then(|certificate| certificate.check_fresh(Timestamp(request.clock)))
            .map_err(|error| {
                tracing::warn!(node = %identity.node, %error, "refused a join request");
                Status::out_of_range(error.to_string())
            })
    }

    /// Renews a node's certificate, with the role that the node should have now.
    pub(super) async fn renew(
        &self,
        peer: NodeIdentity,
        request: &IssueRequest,
    ) -> Result<IssueReply, Status> {
        self.assign_role(peer.node, |view, cluster, role| {
            let manages =
                role == Role::Manager && view.node(peer.node).is_some_and(|it| is_member(it));
            if manages && peer.role == Role::Worker {
                // The disk has lost its Raft log, too: under its Raft ID the node could vote twice
                // in one term.
                let text = format!("{DISK_BEFORE_PROMOTION}: {REPLACE_NODE}");
                return Err(Status::failed_precondition(text));
            }
            let csr =
                authority::SigningRequest::from_pem(&request.csr_pem).map_err(|e| invalid(&e))?;
            let identity = NodeIdentity { cluster: cluster.id, node: peer.node, role };
            let issued = self.sign(cluster, csr, identity)?;
            Ok(reply(view, identity, issued))
        })
        .await
    }

    /// Records in the cluster state that a node is certified for the role in its spec. `make` builds the result for that
    /// role, such as a certificate. The result is returned only after the role is recorded, and `make` runs again if the
    /// node changes meanwhile.
    pub async fn assign_role<T>(
        &self,
        node: NodeId,
        make: impl Fn(&View, &Cluster, Role) -> Result<T, Status>,
    ) -> Result<T, Status> {
        for _ in 0..MAX_ATTEMPTS {
            let (view, cluster) = self.read_latest().await?;
            let node = view.node(node).ok_or_else(|| Status::not_found(NODE_REMOVED))?;
            let role = node.spec.role;
            if role == Role::Worker && is_member(node) {
                return Err(Status::unavailable(
                    "this node is to become a worker, but is still a member of the Raft group; \
                     its certificate is issued once it has left the group",
                ));
            }
            let made = make(&view, &cluster, role)?;
            match self.certify(node, role).await {
                Ok(()) => return Ok(made),
                Err(ProposeError::Rejected(Rejection::Stale { .. })) => {}
                Err(error) => return Err(propose_error_status(&error)),
            }
        }
        Err(Status::aborted("the node is being changed concurrently; try again"))
    }

    /// Records in the cluster state which role (manager or worker) a node's new certificate grants, before the
    /// certificate is sent to the node.
    async fn certify(&self, node: &Node, role: Role) -> Result<(), ProposeError> {
        if node.certified == role {
            return Ok(());
        }
        let expect = Precondition::At(node.meta.revision);
        // A node that changes its role erases its Raft data, so its Raft ID must not be used again.
        let changed = Node { certified: role, manager: None, ..node.clone() };
        let object = Object::Node(Arc::new(changed));
        self.propose(Change::Put { object, expect }).await
    }

    pub(super) async fn propose(&self, change: Change) -> Result<(), ProposeError> {
        self.store.propose(None, vec![change], WRITE_TIMEOUT).await.map(|_| ())
    }

    fn sign(
        &self,
        cluster: &Cluster,
        csr: authority::SigningRequest,
        identity: NodeIdentity,
    ) -> Result<IssuedCertificate, Status> {
        authority::issue(cluster, csr, identity, self.env.clock.now()).map_err(|error| {
            tracing::error!(%error, "cannot sign a node certificate");
            Status::internal(error.to_string())
        })
    }
}

#[async_trait]
impl CertificateAuthority for CertificateIssuer {
    async fn root_certificate(
        &self,
        _: Request<RootCertificateRequest>,
    ) -> Result<Response<RootCertificateReply>, Status> {
        let cluster = self.store.view().cluster.clone().ok_or_else(not_ready)?;
        let root_pem = cluster.authority.root_pem.clone();
        Ok(Response::new(RootCertificateReply { root_pem }))
    }

    async fn issue(&self, request: Request<IssueRequest>) -> Result<Response<IssueReply>, Status> {
        let who = request.extensions().get::<PeerIdentity>().cloned().ok_or_else(|| {
            Status::internal("the request has no information about its connection")
        })?;
        let request = request.into_inner();
        let reply = match (request.token.is_empty(), who.peer) {
            (false, _) => self.enroll(who.addr.ip(), &request).await?,
            (true, Some(peer)) => self.renew(peer.identity, &request).await?,
            (true, None) if !request.expired_pem.is_empty() => {
                self.readmit(who.addr.ip(), &request).await?
            }
            (true, None) => {
                return Err(Status::unauthenticated(
                    "a join token is needed, or the node's certificate to renew it",
                ));
            }
        };
        Ok(Response::new(reply))
    }
}

fn not_ready() -> Status {
    Status::unavailable("this manager does not have the swarm's state yet; try again in a moment")
}

pub(super) fn invalid(error: &IdentityError) -> Status {
    Status::invalid_argument(error.to_string())
}

/// Returns the role that a join token grants, and the imported node if the token is for one.
fn verify_token<'a>(
    state: &'a State,
    cluster: &Cluster,
    text: &str,
) -> Result<(Role, Option<&'a Node>), TokenError> {
    let parts = token::parse(text)?;
    let Some(id) = parts.node else { return Ok((token::verify(cluster, text)?, None)) };
    let node: &Node = state.node(id).ok_or(TokenError::NodeUnavailable)?;
    token::verify_for_node(cluster, &parts, node)?;
    Ok((Role::Worker, Some(node)))
}

fn parse_request(
    request: &IssueRequest,
) -> Result<(authority::SigningRequest, Availability), Status> {
    let csr =
        authority::SigningRequest::from_pem(&request.csr_pem).map_err(|error| invalid(&error))?;
    let named = NodeId::from_slice(&request.node);
    if !request.node.is_empty() && named != Some(csr.node_id()) {
        return Err(Status::invalid_argument("the node ID does not match the key of the request"));
    }
    let availability = match request.availability {
        0 => Availability::Active,
        1 => Availability::Pause,
        2 => Availability::Drain,
        other => {
            let text =
                format!("availability {other} is unknown to this manager: upgrade the manager");
            return Err(Status::invalid_argument(text));
        }
    };
    Ok((csr, availability))
}

/// Returns whether a joining node was already admitted. This happens if the response to its join request was lost and it
/// retries with the same key.
fn check_known(state: &State, id: NodeId, role: Role) -> Result<bool, Status> {
    if let Some(node) = state.node(id) {
        return if node.certified == role && node.spec.role == role {
            Ok(true)
        } else {
            Err(Status::already_exists(
                "this node has already joined with another role; run `swarm leave`, then join \
                 again",
            ))
        };
    }
    if role == Role::Manager && state.managers().count() >= MAX_MANAGERS {
        let full = Rejection::TooManyManagers { max: MAX_MANAGERS };
        return Err(Status::failed_precondition(full.to_string()));
    }
    Ok(false)
}

/// Refuses a joining host whose IP address is inside a container network's subnet, because other nodes' packets to that
/// host would be routed to containers.
fn check_address(state: &State, ip: IpAddr) -> Result<(), Status> {
    let addr = ip.to_canonical();
    let mut networks = state.networks.values();
    let found = networks.find_map(|network| match addr {
        IpAddr::V4(addr) => network.subnet.offset(addr).map(|_| network.subnet.to_string()),
        IpAddr::V6(addr) => {
            network.ipv6.filter(|subnet| subnet.contains(addr)).map(|subnet| subnet.to_string())
        }
    });
    let Some(subnet) = found else { return Ok(()) };
    Err(Status::failed_precondition(format!(
        "this host's address {addr} is in {subnet}, from which the swarm allocates task \
         addresses: give the host another address, or recreate the swarm with `swarm init \
         --default-addr-pool CIDR` and a range without hosts"
    )))
}

/// Refuses a manager that the others could not connect to, since it would never get a vote.
pub(super) fn check_reachable(
    role: Role,
    ip: IpAddr,
    request: &IssueRequest,
) -> Result<(), Status> {
    let known = Description {
        addresses: request.source_addrs.iter().filter_map(|it| it.parse().ok()).collect(),
        nat_addr: request.is_behind_nat.then_some(ip),
        ..Description::default()
    };
    let seen = nat_address(ip, Ipv4Addr::UNSPECIFIED.into(), &known);
    let Some(seen) = seen.filter(|_| role == Role::Manager) else { return Ok(()) };
    Err(Status::failed_precondition(format!(
        "this host is behind NAT at {seen}, but all nodes must be able to connect to a manager: join \
         with the worker token, or give an address that they reach with --advertise-addr"
    )))
}

fn is_member(node: &Node) -> bool {
    node.manager.is_some_and(|manager| manager.membership != Membership::Removed)
}

fn reply(state: &State, identity: NodeIdentity, issued: IssuedCertificate) -> IssueReply {
    let managers = state
        .managers()
        .map(|(node, part)| ManagerAddr { node: node.id.encode(), addr: part.addr.to_string() })
        .collect();
    IssueReply {
        node: identity.node.encode(),
        role: u32::from(identity.role == Role::Manager),
        certificate_pem: issued.certificate_pem,
        root_pem: issued.root_pem,
        managers,
    }
}
