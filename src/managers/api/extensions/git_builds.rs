//! `POST /x/v1/git-sources/{name}/build`: builds an image for a deployment from git, on a node that an admin has chosen.
//!
//! The request's body is the build context, and the response is the image as `docker save` writes it. The engine's classic
//! builder is used, because BuildKit ignores resource limits; `buildkit=1` needs an admin's permission for the stack. The caller
//! chooses none of the options that confine a build. With `dry-run=1`, it only learns whether a node could build.
//! After a failure it repeats the request with `retry=1`, and gets a node that it has not had yet.

mod build_log;
mod buildkit;
mod flatten;
mod session;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::Response;
use http::{Method, Request, StatusCode, header};
use http_body_util::BodyExt as _;
use serde_json::Value;
use swarm_app::stacks::git_sources::output::GitDeployOutput;
use swarm_domain::NodeId;
use swarm_domain::container::registry::registry_named;
use swarm_domain::git_source::GitSourceSpec;
use swarm_domain::node::Reachability;
use swarm_domain::node::builder::BuildNetwork;
use swarm_domain::text::{base64, url};
use swarm_state::{BuilderNode, View};
use tokio::sync::oneshot;

use self::build_log::BuildLog;
use crate::context::HandlerContext;
use crate::error::Error;
use crate::protocol::extract::{ApiRequest, QueryParams};

/// The time after which a build is cancelled. The export of its image gets the same time again.
const BUILD_TIMEOUT: Duration = Duration::from_secs(20 * 60);
/// The time within which an engine must list its images, or remove those of a build.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(60);
const CPU_PERIOD_MICROS: i64 = 100_000;
/// The parameters of the engine's `POST /build` that the caller may set.
const CALLER_PARAMETERS: [&str; 4] = ["dockerfile", "target", "buildargs", "labels"];

/// Returns the path of the engine's build request. Without the cache, and with every base image pulled from its registry, a
/// build cannot use the images or layers of other stacks on the node.
fn build_path(node: &BuilderNode, parameters: &QueryParams) -> String {
    let given = CALLER_PARAMETERS.iter().filter_map(|name| {
        parameters.non_empty(name).map(|value| format!("&{name}={}", url::escape(value)))
    });
    format!("{}&pull=1{}", confined_build_path(node), given.collect::<String>())
}

/// Returns the path of a build request with the node's limits.
fn confined_build_path(node: &BuilderNode) -> String {
    let (memory, quota) = (node.memory_bytes, node.nano_cpus / (1_000_000_000 / CPU_PERIOD_MICROS));
    let network = network_mode(node);
    format!(
        "/build?version=1&nocache=1&forcerm=1&memory={memory}&memswap={memory}&cpuperiod={CPU_PERIOD_MICROS}&cpuquota={quota}&networkmode={network}"
    )
}

const fn network_mode(node: &BuilderNode) -> &'static str {
    match node.network {
        BuildNetwork::Bridge => "default",
        BuildNetwork::Offline => "none",
    }
}

/// Returns the request for the classic builder, which takes the credentials of all registries in one header.
fn classic_request(
    node: &BuilderNode,
    spec: &GitSourceSpec,
    parameters: &QueryParams,
) -> http::request::Builder {
    let entry =
        |host: &String| Some((registry_named(host).to_owned(), spec.registry_credentials(host)?));
    let config = Value::Object(spec.registry_auth.keys().filter_map(entry).collect());
    let config = base64::encode_url(config.to_string().as_bytes());
    Request::post(build_path(node, parameters)).header("X-Registry-Config", config)
}

/// Builds an image and streams it to the caller. One build runs at a time, since only the leader runs git jobs.
pub(crate) async fn build(
    State(ctx): State<HandlerContext>,
    Path(stack): Path<String>,
    output: Option<Extension<GitDeployOutput>>,
    req: ApiRequest,
    context: Body,
) -> Result<Response, Error> {
    // Only the connections of git jobs have an output.
    let Some(Extension(output)) = output else {
        let text = format!(
            "only deployments from git build in the cluster: use `swarm stack follow {stack} URL`, or build with `swarm stack deploy -c FILE {stack}`"
        );
        return Err(Error::forbidden(text));
    };
    let view = ctx.read(&req).await?.view;
    let source = Arc::clone(swarm_app::stacks::git_sources::find(&view, &stack)?);
    let is_buildkit = req.params.flag("buildkit");
    let node = match next_builder(&ctx, &view, &stack, &req.params) {
        Ok(_) if req.params.flag("dry-run") => return Ok(Response::default()),
        Ok(node) => node,
        Err(text) => return Err(refuse(context, Error::new(StatusCode::CONFLICT, text)).await),
    };
    drop(view);
    let permit = Arc::clone(&ctx.build_lock).lock_owned().await;
    let failed = |error: Error| {
        Error::bad_request(format!(
            "the build on node {} has failed: {}",
            node.name,
            error.message.trim_end()
        ))
    };
    let known = ctx.deps.env.clock.timeout(ENGINE_TIMEOUT, unnamed_images(&ctx, node.id)).await;
    let known =
        match known.unwrap_or_else(|_| Err(Error::unavailable("its engine does not respond"))) {
            Ok(known) => known,
            Err(error) => return Err(refuse(context, failed(error)).await),
        };
    // The build is cleaned up when `done` is dropped: after a failure, or with the response's body.
    let (done, is_done) = oneshot::channel::<()>();
    let (cleanup, id, cache_bytes) =
        (ctx.clone(), node.id, is_buildkit.then_some(node.cache_bytes));
    ctx.scope.spawn("build cleanup", async move {
        drop(cleanup.deps.env.clock.timeout(BUILD_TIMEOUT * 2, is_done).await);
        clean_up(&cleanup, id, &known, cache_bytes).await;
        drop(permit);
    });
    let built = async {
        let image = if is_buildkit {
            Box::pin(buildkit::build(&ctx, &node, &source, &req.params, context, output)).await?
        } else {
            let request = classic_request(&node, &source.spec, &req.params);
            run_build(&ctx, &node, request, context, output).await?
        };
        flatten::exportable(&ctx, &node, image).await
    };
    let image = tokio::select! {
        built = ctx.deps.env.clock.timeout(BUILD_TIMEOUT, built) => built.unwrap_or_else(|_| {
            Err(Error::bad_request("it was stopped after 20 minutes"))
        }).map_err(failed)?,
        () = wait_until_down(&ctx, node.id) => return Err(failed(Error::unavailable("the node is down"))),
        () = wait_for_cancellation(&ctx, &stack) => return Err(Error::forbidden("the deployment was cancelled")),
    };
    let export = Request::get(format!("/images/{}/get", url::escape(&image)));
    let archive =
        ctx.engines.send(node.id, export, Body::empty()).await.map_err(failed)?.into_body();
    Ok(Response::new(Body::new(archive.map_frame(move |frame| {
        let _ = &done;
        frame
    }))))
}

/// Removes the images that a build has added to the `known` ones, and prunes the build cache if a size is given.
async fn clean_up(
    ctx: &HandlerContext,
    node: NodeId,
    known: &BTreeSet<String>,
    cache_bytes: Option<u64>,
) {
    let clock = &ctx.deps.env.clock;
    if !matches!(
        clock.timeout(ENGINE_TIMEOUT, remove_new_images(ctx, node, known)).await,
        Ok(Ok(()))
    ) {
        tracing::warn!(node.id = %node, "cannot remove the images of a build");
    }
    let Some(bytes) = cache_bytes else { return };
    if !matches!(
        clock.timeout(ENGINE_TIMEOUT, buildkit::prune_cache(ctx, node, bytes)).await,
        Ok(Ok(()))
    ) {
        tracing::warn!(node.id = %node, "cannot prune the build cache");
    }
}

/// Chooses the node for a request, and remembers it for the request's retries.
fn next_builder(
    ctx: &HandlerContext,
    view: &View,
    stack: &str,
    parameters: &QueryParams,
) -> Result<BuilderNode, String> {
    if parameters.flag("buildkit") && !view.stack_limits(stack).buildkit {
        return Err(format!("stack {stack} may no longer build with BuildKit"));
    }
    let mut by_stack = ctx.tried_builders.lock();
    by_stack.retain(|name, _| {
        view.git_source(name).is_some() && (name != stack || parameters.flag("retry"))
    });
    let tried = by_stack.entry(stack.to_owned()).or_default();
    let node = view.builder_node(parameters.get("architecture").unwrap_or_default(), tried)?;
    tried.push(node.id);
    Ok(node)
}

/// Returns an error after reading the context, since a client that is still sending would get a broken pipe instead.
async fn refuse(mut context: Body, error: Error) -> Error {
    while let Some(Ok(_)) = context.frame().await {}
    error
}

async fn wait_until_down(ctx: &HandlerContext, node: NodeId) {
    let Ok(store) = ctx.store() else { return };
    let is_down = |view: &View| {
        view.node(node).is_none_or(|it| it.status.reachability != Reachability::Reachable)
    };
    drop(store.watch().wait_for(is_down).await);
}

/// Runs the build, and returns the ID of the image. Dropping the future closes the connection, which ends the build.
async fn run_build(
    ctx: &HandlerContext,
    node: &BuilderNode,
    head: http::request::Builder,
    context: Body,
    output: GitDeployOutput,
) -> Result<String, Error> {
    let head = head.header(header::CONTENT_TYPE, "application/x-tar");
    let mut messages = ctx.engines.send(node.id, head, context).await?.into_body();
    let mut log = BuildLog::new(output);
    while let Some(frame) = messages.frame().await {
        let frame = frame.map_err(|error| Error::bad_gateway(&error))?;
        log.push(&frame.into_data().unwrap_or_default()).map_err(Error::bad_request)?;
    }
    log.into_image().map_err(Error::bad_request)
}

/// Returns when the stack's git source no longer has the deployment that is running now.
async fn wait_for_cancellation(ctx: &HandlerContext, stack: &str) {
    let Ok(store) = ctx.store() else { return };
    let running = |view: &View| view.git_source(stack)?.status.running.clone();
    let (first, mut leadership) = (running(&store.view()), store.leadership());
    let mut views = store.watch();
    tokio::select! {
        () = async { drop(views.wait_for(|view| first.is_none() || running(view) != first).await) } => {}
        () = async { drop(leadership.wait_for(|now| !now.is_self).await) } => {}
    }
}

/// Returns the IDs of a node's images that have neither a tag nor a digest in a registry, as the stages of a build have.
async fn unnamed_images(ctx: &HandlerContext, node: NodeId) -> Result<BTreeSet<String>, Error> {
    let images = ctx.engines.request_json(node, Method::GET, "/images/json").await?;
    let is_named = |image: &Value| {
        let names = ["RepoTags", "RepoDigests"].map(|key| image[key].as_array());
        let mut names = names.into_iter().flatten().flatten().filter_map(Value::as_str);
        // The containerd store lists an incomplete image's own digest as a name.
        names.any(|name| !name.starts_with("<none>") && !name.starts_with("sha256:"))
    };
    let unnamed = images.as_array().into_iter().flatten().filter(|image| !is_named(image));
    Ok(unnamed.filter_map(|image| Some(image["Id"].as_str()?.to_owned())).collect())
}

/// Removes the images that a build has left on a node. The engine removes their intermediate images with them.
async fn remove_new_images(
    ctx: &HandlerContext,
    node: NodeId,
    known: &BTreeSet<String>,
) -> Result<(), Error> {
    let mut result = Ok(());
    for image in unnamed_images(ctx, node).await?.difference(known) {
        let path = format!("/images/{}", url::escape(image));
        result = result.and(ctx.engines.request_json(node, Method::DELETE, &path).await.map(drop));
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_caller_cannot_lift_the_confinement_of_a_build() {
        let (id, name) = (NodeId::default(), String::new());
        let node = BuilderNode {
            id,
            name,
            memory_bytes: 1 << 30,
            nano_cpus: 1_500_000_000,
            network: BuildNetwork::Offline,
            cache_bytes: 0,
        };
        let query = "target=a%26networkmode%3Dhost&networkmode=host&memory=0&remote=x&t=y";
        assert_eq!(
            build_path(&node, &QueryParams::parse(query)),
            "/build?version=1&nocache=1&forcerm=1&memory=1073741824&memswap=1073741824\
             &cpuperiod=100000&cpuquota=150000&networkmode=none&pull=1&target=a%26networkmode%3Dhost"
        );
    }
}
