//! Requests from containers that have the node's socket. As in Docker Swarm, they reach the cluster's objects, but no other
//! node's containers, volumes or images: people put filters before this socket that rely on it.
//!
//! Refused are `/api/containers`, other nodes' engines and images, terminals, one-off tasks, port forwarding, and operations on
//! the nodes' volumes. The cluster's setting `--worker-reads` does not apply to this socket.

use std::sync::Arc;

use axum::body::Body;
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use http::Request;
use swarm_app::Caller;
use swarm_app::access::audit::{AuditActor, NodeSocketClient};

use super::super::route_entry::NodeSocketAccess;
use super::run_audited;
use crate::context::HandlerContext;
use crate::error::Error;
use crate::extensions::audit::AuditedRequest;
use crate::extensions::stack_job_runner::StackJobCaller;
use crate::protocol::extract::AtNodeSocket;

/// Handles a request. A worker forwards none to a manager, even if root may read there.
pub(super) async fn handle(
    ctx: &HandlerContext,
    path: &'static str,
    access: NodeSocketAccess,
    client: Arc<NodeSocketClient>,
    mut request: Request<Body>,
    next: Next,
) -> Response {
    let actor = AuditActor::at_node_socket(ctx.local_view().as_ref(), Arc::clone(&client));
    if access == NodeSocketAccess::Closed {
        let call = AuditedRequest::new(request.method().clone(), path, request.uri().clone());
        ctx.app.audit_denied(&actor, call.to_event());
        let text = "a mount of the engine's socket does not reach the containers, volumes and images of other nodes: use an \
                    account, or mount the daemon's own socket on a manager (/run/swarm/swarm.sock)";
        return Error::forbidden(text).into_response();
    }
    request.extensions_mut().insert(Caller::Root);
    request.extensions_mut().insert(AtNodeSocket);
    request.extensions_mut().insert(StackJobCaller::NodeSocket(client));
    run_audited(ctx, path, actor, request, next).await
}
