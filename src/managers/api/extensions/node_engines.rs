//! `/x/v1/nodes/{id}/engine/…`: proxies the Docker Engine API of any node.

use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::Response;
use http::{Request, Uri};
use swarm_app::access::remote_access;

use crate::context::HandlerContext;
use crate::error::Error;
use crate::protocol::extract::ApiRequest;

/// Forwards any request below `/x/v1/nodes/{id}/engine/` to that node's engine.
pub(crate) async fn engine(
    State(ctx): State<HandlerContext>,
    Path((text, _)): Path<(String, String)>,
    req: ApiRequest,
    mut request: Request<Body>,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let node = remote_access::authorize_engine(&read.view, &req.by.caller, &text)?;
    *request.uri_mut() = engine_path(request.uri()).ok_or_else(Error::no_route)?;
    let exec = ctx.execs.before(&mut request)?;
    let connection = ctx.app.tunnels()?.engine(node).await?;
    let response = ctx.engine.forward_over(connection, request, None).await?;
    ctx.execs.after(exec, response).await
}

/// The path after `/x/v1/nodes/{id}/engine`, as the client spelled it.
fn engine_path(uri: &Uri) -> Option<Uri> {
    let rest = uri.path_and_query()?.as_str().splitn(7, '/').nth(6)?;
    format!("/{rest}").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_engine_gets_the_path_as_it_was_spelled() {
        let of = |path: &str| engine_path(&path.parse().unwrap()).map(|it| it.to_string());
        let path = "/x/v1/nodes/host-2/engine/v1.41/images/a%2Fb/json?x=%20/";
        assert_eq!(of(path).as_deref(), Some("/v1.41/images/a%2Fb/json?x=%20/"));
        assert_eq!(of("/x/v1/nodes/host-2/engine"), None);
    }
}
