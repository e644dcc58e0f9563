//! `/x/v1/repositories`: pushes, lists and removes the images that the cluster stores.

use std::fmt::Display;
use std::str::FromStr;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::Response;
use bytes::Bytes;
use futures::StreamExt as _;
use http::StatusCode;
use serde_json::json;
use swarm_api_types::cluster_images::{
    BlobLookupRequest, BlobLookupResponse, BlobUploadStatus, CommitImageRequest,
    CommitImageResponse, ListedClusterImage,
};
use swarm_app::Caller;
use swarm_app::cluster_images::uploads::{ImagePush, PresentBlobs};
use swarm_app::cluster_images::{self, ClusterImageStatus};
use swarm_domain::NodeId;
use swarm_domain::cluster_image::blob_store::{BlobReceipt, BlobUploadProgress};
use swarm_domain::cluster_image::content::INDEX_MEDIA_TYPE;
use swarm_domain::cluster_image::reference::CLUSTER_REGISTRY;
use swarm_domain::cluster_image::{BlobDescriptor, ClusterImageReference, ContentDigest};
use swarm_domain::collections::DynSort as _;
use swarm_state::View;

use crate::context::{HandlerContext, json as answer};
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::json_response::SnapshotResponse as _;

/// `POST /x/v1/repositories/lookup`: returns the layers and configs of an image that need no upload.
pub(crate) async fn lookup(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let BlobLookupRequest { repository, diff_ids, configs } =
        extract::typed(extract::parsed(&body)?)?;
    let push = ImagePush::authorize(&ctx.app, &req.by.caller, repository).await?;
    let PresentBlobs { layers, configs } = push.lookup(&diff_ids, &configs).await?;
    Ok(answer(StatusCode::OK, &BlobLookupResponse { layers, configs }))
}

/// `GET /x/v1/repositories/uploads/{digest}`: returns how much of a blob has arrived.
pub(crate) async fn upload_status(
    State(ctx): State<HandlerContext>,
    Path(digest): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let (digest, repository) = (parse("digest", &digest)?, parameter(&req, "repository")?);
    let push = ImagePush::authorize(&ctx.app, &req.by.caller, repository).await?;
    Ok(upload_response(push.upload_status(digest).await?))
}

/// `PUT /x/v1/repositories/uploads/{digest}`: streams the bytes of a blob to this node's blob store.
pub(crate) async fn upload(
    State(ctx): State<HandlerContext>,
    Path(digest): Path<String>,
    req: ApiRequest,
    body: Body,
) -> Result<Response, Error> {
    let blob = BlobDescriptor { digest: parse("digest", &digest)?, size: parameter(&req, "size")? };
    let diff_id = req
        .params
        .non_empty("diff-id")
        .map(|text| parse::<ContentDigest>("diff-id", text))
        .transpose()?;
    let (repository, offset) = (parameter(&req, "repository")?, parameter(&req, "offset")?);
    let push = ImagePush::authorize(&ctx.app, &req.by.caller, repository).await?;
    // A broken connection ends the body, and the node keeps what has arrived.
    let body = body.into_data_stream().scan((), |(), chunk| std::future::ready(chunk.ok()));
    Ok(upload_response(push.upload(BlobReceipt { blob, diff_id }, offset, body).await?))
}

fn upload_response(progress: BlobUploadProgress) -> Response {
    let status = match progress {
        BlobUploadProgress::Partial(offset) => BlobUploadStatus { offset, complete: false },
        BlobUploadProgress::Complete(receipt) => {
            BlobUploadStatus { offset: receipt.blob.size, complete: true }
        }
    };
    answer(StatusCode::OK, &status)
}

/// `POST /x/v1/repositories/images`: stores an image whose blobs the cluster has.
pub(crate) async fn commit(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let CommitImageRequest { repository, tag, content } = extract::typed(extract::parsed(&body)?)?;
    let push = ImagePush::authorize(&ctx.app, &req.by.caller, repository).await?;
    let image = push.commit(&req.by, tag, content).await?;
    let holders = host_names(&ctx.store()?.view(), image.holders);
    Ok(answer(StatusCode::OK, &CommitImageResponse { digest: image.digest, holders }))
}

/// `GET /x/v1/repositories/images`: lists the cluster images that the caller may see.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let listed =
        |ClusterImageStatus { image, holders, users }: ClusterImageStatus<'_>| ListedClusterImage {
            repository: image.repository.clone(),
            digest: image.digest,
            tags: image.tags.iter().cloned().collect(),
            size: image.content.size(),
            platforms: image.content.platforms.iter().map(|it| it.platform.clone()).collect(),
            holders: host_names(&read.view, holders),
            used_by: users.iter().map(ToString::to_string).collect(),
            pushed_at: image.pushed_at.to_string(),
        };
    let images: Vec<_> =
        cluster_images::list(&read.view, &req.by.caller).into_iter().map(listed).collect();
    Ok(read.json(&images))
}

/// `DELETE /x/v1/repositories/images`: removes the cluster image or the tag that the query parameter `name` names.
pub(crate) async fn remove(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let name = req.params.get("name").unwrap_or_default();
    let reference = parse_reference(name)?.ok_or_else(|| {
        Error::bad_request(format!(
            "name: {name:?} is not a cluster image: begin the name with {CLUSTER_REGISTRY}/"
        ))
    })?;
    cluster_images::remove(&ctx.app, &req.by, &reference).await?;
    Ok(answer(StatusCode::OK, &json!({})))
}

/// Responds to `GET /distribution/{image}/json` from the cluster state; `None` for an image of another registry.
pub(crate) async fn distribution(
    ctx: &HandlerContext,
    caller: &Caller,
    image: &str,
) -> Result<Option<Response>, Error> {
    let Some(reference) = parse_reference(image)? else { return Ok(None) };
    let view = ctx.read_to_change().await?.view;
    let image = cluster_images::find(&view, caller, &reference)?;
    let platforms = image.content.platforms.iter().map(|it| {
        json!({ "architecture": it.platform.architecture, "os": it.platform.os, "variant": it.platform.variant })
    });
    let descriptor = json!({ "mediaType": INDEX_MEDIA_TYPE, "digest": image.digest, "size": image.content.index().len() });
    let body = json!({ "Descriptor": descriptor, "Platforms": platforms.collect::<Vec<_>>() });
    Ok(Some(answer(StatusCode::OK, &body)))
}

fn host_names(view: &View, nodes: impl IntoIterator<Item = NodeId>) -> Vec<String> {
    let mut names: Vec<_> =
        nodes.into_iter().filter_map(|id| Some(view.node(id)?.title())).collect();
    names.dyn_sort();
    names
}

fn parse_reference(image: &str) -> Result<Option<ClusterImageReference>, Error> {
    ClusterImageReference::parse(image).map_err(|error| Error::bad_request(error.to_string()))
}

fn parameter<T: FromStr<Err: Display>>(req: &ApiRequest, name: &str) -> Result<T, Error> {
    let text = req.params.non_empty(name);
    parse(
        name,
        text.ok_or_else(|| Error::bad_request(format!("the query parameter {name} is missing")))?,
    )
}

fn parse<T: FromStr<Err: Display>>(name: &str, text: &str) -> Result<T, Error> {
    text.parse().map_err(|error| Error::bad_request(format!("{name}: {error}")))
}
