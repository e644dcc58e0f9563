//! gRPC over mutual TLS: the server of the cluster management port, the authorization of every call, the channel pool,
//! the agents' link, enrollment and renewal.
//!
//! [`serve`] accepts connections; [`ManagerChannelPool`] opens them. Both read the node's identity for each connection, so a
//! renewed certificate needs no restart. The certificate alone identifies a peer, and its role and membership are checked
//! against one table (`identity::permitted`) before a handler runs. Only this crate uses tonic's transport.
//!
//! To add an RPC between nodes:
//!
//! 1. Append it to `proto/node.proto` or `proto/manager.proto`, run `scripts/fix.sh`, and set its minimum role in
//!    `identity/permit.rs`.
//! 2. Put the server in the responsible member and route it in `node/manager.rs`. Put the client next to it, with a deadline.
//! 3. Never send bulk data on the heartbeat connection. A request from a manager to any node's agent is a `TunnelRequest`, which
//!    `dispatcher/tunnels` sends and `agent/tunnels` handles. For several requests per second, use a `RequestStream`.

mod accept;
mod acme;
mod authorization;
mod blob_frames;
mod channels;
mod direct;
mod echo;
mod enroll;
mod grpc_link;
mod http_client;
mod http_connect;
mod link;
mod remote_api;
mod renew;
mod renew_expired;
mod repoll_executor;
mod request_stream;
mod session_executor;
mod slots;
mod task_probe;
mod tunnel;
mod tunnel_stream;

#[cfg(test)]
mod tests;

pub use accept::{ConnectionLimits, PING_INTERVAL, ServerConfig, serve};
pub use acme::{acme_account, acme_identifier, acme_open_order};
pub use authorization::{
    AuthenticatedPeer, ClusterMembershipLookup, MembershipStatus, PeerIdentity, peer,
};
pub use blob_frames::{receive_blob_frame, send_blob_frame, send_blob_response};
pub use channels::{ConnectionState, ManagerAddressOverride, ManagerChannelPool, TrafficClass};
pub use direct::{DirectTunnelConnector, TunnelListener};
pub use echo::EchoTimer;
pub use enroll::{
    EnrollError, EnrollRequest, EnrollmentResult, InboundReachability, enroll, resolve,
};
pub use grpc_link::GrpcManagerLink;
pub use http_client::{
    HttpResponse, TrustedRoots, fetch_from_admission_webhook, fetch_from_identity_provider,
    send_request, send_with_roots,
};
pub use link::{AgentSessionStreams, LinkError, ManagerLink};
pub use remote_api::{RemoteApiConnection, serve_clients};
pub use renew::{CertificateRenewal, CertificateRenewalError, RenewalRequest, renew_once};
use repoll_executor::ImmediateRepollExecutor;
pub use request_stream::{
    RequestQueue, RequestStream, ResponseStream, StreamingRpcClient, serve_requests,
};
pub use slots::KeyedConnectionLimiter;
pub use task_probe::{HttpProbeError, connect_tls_unverified, grpc_health, http_probe};
pub use tunnel::{
    TUNNEL_QUEUE_CAPACITY, Tunnel, TunnelError, TunnelFrames, TunnelReceiver, TunnelSender,
};
pub use tunnel_stream::TunnelStream;

pub const DEFAULT_PORT: u16 = 2377;

/// The maximum size of a gRPC message in either direction, in bytes. It must be set on every generated client and server.
pub const MAX_GRPC_MESSAGE_BYTES: usize = 16 * 1024 * 1024;

/// The innermost cause of an error: the system's or the peer's message, without the layers around
/// it.
pub(crate) fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let mut cause = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    cause.to_string()
}

/// Returns a gRPC endpoint with a placeholder address, since a custom connector dials the real one. The scheme is `http`,
/// because that connector performs the TLS handshake itself.
fn endpoint() -> tonic::transport::Endpoint {
    tonic::transport::Endpoint::from_static("http://swarm-manager")
        .executor(ImmediateRepollExecutor)
}
