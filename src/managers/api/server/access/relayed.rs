//! Forwards read requests from a worker's Unix socket to a manager, if the cluster allows workers to read.

use axum::body::Body;
use axum::response::Response;
use http::{HeaderMap, Method, Request, StatusCode, Uri, header};
use swarm_domain::access::Permission;

use super::super::route_entry::RouteAccessRule;
use crate::context::HandlerContext;
use crate::node_control::LocalNodeState;
use crate::protocol::version::RequestedVersion;

/// A read request that a worker cannot handle itself and forwards to a manager.
pub(super) struct ForwardedReadRequest {
    uri: Uri,
    headers: HeaderMap,
    version: RequestedVersion,
}

impl ForwardedReadRequest {
    /// Copies an API request for forwarding, if it is a read request that this worker node must forward to a manager.
    pub(super) fn of(
        ctx: &HandlerContext,
        rule: RouteAccessRule,
        request: &Request<Body>,
    ) -> Option<Self> {
        let RouteAccessRule { permission, .. } = rule;
        let is_read = *request.method() == Method::GET
            && (Permission::Authenticated..=Permission::Read).contains(&permission);
        if !is_read || ctx.deps.store.borrow().is_some() {
            return None;
        }
        let state = ctx.deps.control.state();
        let is_worker = state.participation == LocalNodeState::Active && !state.is_manager;
        let version = request.extensions().get::<RequestedVersion>().copied();
        let version = version.unwrap_or(RequestedVersion(None));
        is_worker.then(|| Self {
            uri: request.uri().clone(),
            headers: request.headers().clone(),
            version,
        })
    }

    /// Forwards the read request to a manager and returns the manager's response. If that fails, returns this node's own
    /// error response, which says that the node is a worker.
    pub(super) async fn forward(self, ctx: &HandlerContext, response: Response) -> Response {
        if response.status() != StatusCode::SERVICE_UNAVAILABLE {
            return response;
        }
        let manager = match ctx.deps.control.connect_to_manager().await {
            Ok(manager) => manager,
            Err(error) => {
                tracing::debug!(error, "cannot forward the read request to a manager");
                return response;
            }
        };
        let mut request = Request::new(Body::empty());
        (*request.uri_mut(), *request.headers_mut()) = (self.uri, self.headers);
        // This node upgrades the client's connection itself if the response is a stream.
        request.headers_mut().remove(header::UPGRADE);
        let forwarded = ctx.engine.forward_over(manager, request, self.version.0).await;
        forwarded.unwrap_or(response)
    }
}
