//! Makes a built image exportable whose base layers the engine has only unpacked.
//!
//! With the containerd image store, older engines do not download a layer that they have unpacked already, even if it came in
//! another compression, as the layers of cluster images may. They then export none of an image that is built on
//! it. A copy of the image's files in one new layer can be exported.

use axum::body::Body;
use http::{Method, Request};
use serde_json::{Value, json};
use swarm_app::stacks::git_sources::output::GitDeployOutput;
use swarm_domain::NodeId;
use swarm_domain::text::url;
use swarm_state::BuilderNode;

use super::{confined_build_path, run_build};
use crate::context::HandlerContext;
use crate::error::Error;

/// Returns the ID of an image that the engine can export, with the files and settings of the given one.
pub(super) async fn exportable(
    ctx: &HandlerContext,
    node: &BuilderNode,
    image: String,
) -> Result<String, Error> {
    let path = format!("/images/{}/json?manifests=1", url::escape(&image));
    let inspected = ctx.engines.request_json(node.id, Method::GET, &path).await?;
    let manifests = inspected["Manifests"].as_array();
    if manifests.is_none_or(|all| all.is_empty() || all.iter().any(|it| it["Available"] == true)) {
        return Ok(image);
    }
    let settings = settings_of(ctx, node.id, &image).await?;
    let context = build_context(&format!("FROM scratch\nCOPY --from={image} / /\n"))
        .map_err(|error| Error::bad_gateway(&error))?;
    let files = run_build(
        ctx,
        node,
        Request::post(confined_build_path(node)),
        Body::from(context),
        GitDeployOutput::default(),
    )
    .await?;
    // Only a commit takes all settings as they are.
    let commit = |container| async move {
        ctx.engines.post_json(node.id, &format!("/commit?container={container}"), &settings).await
    };
    let committed = with_container(ctx, node.id, &files, commit).await?;
    committed["Id"]
        .as_str()
        .map(str::to_owned)
        .ok_or_else(|| Error::bad_request("the engine has named no image"))
}

/// Returns the settings of an incomplete image, which the engine shows only as those of a container.
async fn settings_of(ctx: &HandlerContext, node: NodeId, image: &str) -> Result<Value, Error> {
    let inspect = |container| async move {
        ctx.engines.request_json(node, Method::GET, &format!("/containers/{container}/json")).await
    };
    let mut settings = with_container(ctx, node, image, inspect).await?["Config"].take();
    if let Some(fields) = settings.as_object_mut() {
        fields.retain(|key, _| key != "Hostname" && key != "Image");
    }
    Ok(settings)
}

/// Makes a request about a container of an image. The container never starts, and is removed afterwards.
async fn with_container<F: Future<Output = Result<Value, Error>>>(
    ctx: &HandlerContext,
    node: NodeId,
    image: &str,
    request: impl FnOnce(String) -> F,
) -> Result<Value, Error> {
    let mut settings = json!({"Image": image, "HostConfig": {"NetworkMode": "none"}});
    let mut created = ctx.engines.post_json(node, "/containers/create", &settings).await;
    if created.is_err() {
        // The engine refuses a container without a command.
        settings["Cmd"] = json!(["/bin/sh"]);
        created = ctx.engines.post_json(node, "/containers/create", &settings).await;
    }
    let container = url::escape(created?["Id"].as_str().unwrap_or_default());
    let response = request(container.clone()).await;
    ctx.engines
        .send(node, Request::delete(format!("/containers/{container}?v=1")), Body::empty())
        .await?;
    response
}

fn build_context(dockerfile: &str) -> std::io::Result<Vec<u8>> {
    let (mut archive, mut entry) = (tar::Builder::new(Vec::new()), tar::Header::new_ustar());
    entry.set_size(dockerfile.len() as u64);
    entry.set_mode(0o644);
    archive.append_data(&mut entry, "Dockerfile", dockerfile.as_bytes())?;
    archive.into_inner()
}
