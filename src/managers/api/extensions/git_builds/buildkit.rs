//! Builds with the BuildKit of a node's engine, and bounds its cache.
//!
//! Each stack has its own cache mounts, and the cache can exceed its bound during a build. Before Engine 23, here-documents and
//! `COPY --link` need `# syntax=docker/dockerfile:1`, as they do with `docker build`.

use std::sync::Arc;

use axum::body::Body;
use http::{Method, Request};
use serde_json::{Map, Value};
use swarm_app::stacks::git_sources::output::GitDeployOutput;
use swarm_domain::NodeId;
use swarm_domain::git_source::GitSource;
use swarm_domain::text::url;
use swarm_state::BuilderNode;

use super::{network_mode, refuse, run_build, session};
use crate::context::HandlerContext;
use crate::error::Error;
use crate::protocol::extract::QueryParams;

/// The parameters of the engine's `POST /build` that are passed on as the caller has set them.
const CALLER_PARAMETERS: [&str; 4] = ["dockerfile", "target", "labels", "nocache"];
/// The build argument that BuildKit puts before the IDs of cache mounts.
const CACHE_NAMESPACE_ARGUMENT: &str = "BUILDKIT_CACHE_MOUNT_NS";

/// Runs a build, and returns the ID of the image.
pub(super) async fn build(
    ctx: &HandlerContext,
    node: &BuilderNode,
    source: &Arc<GitSource>,
    parameters: &QueryParams,
    context: Body,
    output: GitDeployOutput,
) -> Result<String, Error> {
    let id = format!("{:032x}", u128::from_be_bytes(ctx.deps.env.entropy.id()));
    let connection = match session::connect(ctx, node.id, &id).await {
        Ok(connection) => connection,
        Err(error) => return Err(refuse(context, error).await),
    };
    let path = format!("{}&session={id}", build_path(node, &source.stack, parameters));
    tokio::select! {
        built = run_build(ctx, node, Request::post(path), context, output) => built.map_err(with_syntax_hint),
        never = session::serve(ctx, connection, Arc::clone(source)) => match never {},
    }
}

/// Returns the path of the engine's build request. Each stack has its own cache mounts.
fn build_path(node: &BuilderNode, stack: &str, parameters: &QueryParams) -> String {
    let mut arguments: Map<String, Value> =
        serde_json::from_str(parameters.get("buildargs").unwrap_or_default()).unwrap_or_default();
    arguments.insert(CACHE_NAMESPACE_ARGUMENT.to_owned(), stack.into());
    let given = CALLER_PARAMETERS.iter().filter_map(|name| {
        parameters.non_empty(name).map(|value| format!("&{name}={}", url::escape(value)))
    });
    format!(
        "/build?version=2&pull=1&networkmode={}&buildargs={}{}",
        network_mode(node),
        url::escape(&Value::Object(arguments).to_string()),
        given.collect::<String>()
    )
}

/// Adds advice to a parse error of the Dockerfile frontend that is built into Engine 20.10. Later ones word it differently.
fn with_syntax_hint(mut error: Error) -> Error {
    if error.message.contains("dockerfile parse error line") {
        error.message = format!(
            "{}\nbefore Docker Engine 23, here-documents and COPY --link need \"# syntax=docker/dockerfile:1\" as the Dockerfile's first line",
            error.message.trim_end()
        );
    }
    error
}

/// Removes the least used entries of a node's build cache until it fits into a size.
pub(super) async fn prune_cache(
    ctx: &HandlerContext,
    node: NodeId,
    bytes: u64,
) -> Result<(), Error> {
    // Engine 28 has renamed the parameter.
    let path = format!("/build/prune?all=1&keep-storage={bytes}&reserved-space={bytes}");
    ctx.engines.request_json(node, Method::POST, &path).await.map(drop)
}
