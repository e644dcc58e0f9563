//! Authorization: identifies the peer of every call and checks its permissions before any handler runs.

use std::fmt::Debug;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use async_trait::async_trait;
use swarm_domain::node::advice::NODE_REMOVED;
use swarm_env::{Clock, Instant};
use swarm_identity::{NodeIdentity, RpcCallerRequirement, TlsIdentityHandle, permitted};
use tonic::Status;
use tonic::body::Body;
use tower::{Layer, Service};

/// The address and, if it presented a certificate, the node identity of a connection's peer. It is attached to every
/// request as an extension.
#[derive(Clone, Debug)]
pub struct PeerIdentity {
    pub addr: SocketAddr,
    /// The node that the peer's certificate names; `None` without a certificate.
    pub peer: Option<AuthenticatedPeer>,
}

/// A peer with a certificate that the cluster's root has signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuthenticatedPeer {
    pub identity: NodeIdentity,
    /// The time at which the peer's certificate expires, on the monotonic clock. The wall clock is consulted only during
    /// the TLS handshake, so that a later change of the wall clock cannot cut this node off from the whole swarm.
    pub expires: Instant,
}

/// Returns the identity of the node that sent a request. It is always present for calls that only cluster members may
/// make.
pub fn peer<T>(request: &tonic::Request<T>) -> Result<NodeIdentity, Status> {
    request
        .extensions()
        .get::<PeerIdentity>()
        .and_then(|peer_identity| peer_identity.peer)
        .map(|peer| peer.identity)
        .ok_or_else(no_certificate)
}

/// The membership status of a node that presents a certificate, according to the cluster state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipStatus {
    /// The node has the required role.
    Authorized,
    /// The node is in the cluster, but does not have the required role, or no longer.
    Demoted,
    /// The node is certainly not in the cluster, or no longer.
    Removed,
    /// The status is unknown: this manager has no record of the node, and no quorum to confirm that.
    Unknown,
}

/// Looks up the nodes of the cluster for authorization.
#[async_trait]
pub trait ClusterMembershipLookup: Send + Sync + Debug {
    /// Returns whether a node is a cluster member with the required role. The result `Authorized` is returned at once
    /// from local state; before returning any other result, this manager may query the leader.
    async fn membership_status(
        &self,
        peer: NodeIdentity,
        requirement: RpcCallerRequirement,
    ) -> MembershipStatus;
}

/// The tower layer that authorizes every gRPC call on the cluster management port.
#[derive(Clone, Debug)]
pub(super) struct AuthorizationLayer {
    pub(super) identity: TlsIdentityHandle,
    pub(super) directory: Arc<dyn ClusterMembershipLookup>,
    pub(super) clock: Arc<dyn Clock>,
}

impl AuthorizationLayer {
    async fn authorize(
        &self,
        path: &str,
        peer_identity: Option<&PeerIdentity>,
    ) -> Result<(), Status> {
        if path.starts_with("/docker.swarmkit.") {
            return Err(Status::permission_denied(
                "this cluster is run by swarm, which the Docker Engine's own swarm mode cannot join: add this host \
                 with `swarm node add ssh://USER@HOST` on a manager",
            ));
        }
        let Some(requirement) = permitted(path) else {
            return Err(Status::permission_denied(format!("unknown method {path}")));
        };
        let peer = peer_identity.and_then(|peer_identity| peer_identity.peer);
        if let Some(peer) = peer {
            self.check_certificate(peer)?;
        }
        let Some(role) = requirement.role() else { return Ok(()) };
        let Some(peer) = peer else { return Err(no_certificate()) };
        if peer.identity.role < role {
            return Err(Status::permission_denied(
                "this call requires a manager certificate, but the caller has a worker's \
                 certificate",
            ));
        }
        match self.directory.membership_status(peer.identity, requirement).await {
            MembershipStatus::Authorized => Ok(()),
            MembershipStatus::Demoted => Err(Status::permission_denied(
                "this node is no longer a manager: its certificate must be renewed",
            )),
            MembershipStatus::Removed => Err(Status::not_found(NODE_REMOVED)),
            MembershipStatus::Unknown => Err(Status::unavailable(
                "this manager does not know the node and cannot ask the others: the swarm has no leader",
            )),
        }
    }

    fn check_certificate(&self, peer: AuthenticatedPeer) -> Result<(), Status> {
        if peer.identity.cluster != self.identity.current().certificate.identity.cluster {
            return Err(Status::permission_denied("the certificate belongs to another swarm"));
        }
        // The certificate was valid at the handshake, but a connection may outlive its certificate.
        if self.clock.instant() > peer.expires {
            return Err(Status::unauthenticated(
                "the certificate has expired since the connection was made: connect again with the renewed one",
            ));
        }
        Ok(())
    }
}

fn no_certificate() -> Status {
    Status::unauthenticated("this call requires the certificate of a swarm node")
}

impl<S> Layer<S> for AuthorizationLayer {
    type Service = AuthorizationService<S>;

    fn layer(&self, inner: S) -> AuthorizationService<S> {
        AuthorizationService { auth: self.clone(), inner }
    }
}

/// A service whose calls are authorized first.
#[derive(Clone, Debug)]
pub(super) struct AuthorizationService<S> {
    auth: AuthorizationLayer,
    inner: S,
}

impl<S> Service<http::Request<Body>> for AuthorizationService<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = !>
        + Clone
        + Send
        + 'static,
    S::Future: Send,
{
    type Response = http::Response<Body>;
    type Error = !;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, !>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), !>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let auth = self.auth.clone();
        let fresh = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, fresh);
        Box::pin(async move {
            let peer_identity = request.extensions().get::<PeerIdentity>().cloned();
            match auth.authorize(request.uri().path(), peer_identity.as_ref()).await {
                Ok(()) => inner.call(request).await,
                Err(status) => {
                    let path = request.uri().path();
                    tracing::debug!(
                        path,
                        ?peer_identity,
                        reason = status.message(),
                        "refused an unauthorized gRPC call"
                    );
                    Ok(status.into_http())
                }
            }
        })
    }
}
