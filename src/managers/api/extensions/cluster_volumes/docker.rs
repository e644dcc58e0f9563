//! Docker's `/volumes`, which serves cluster volumes together with those of the local engine. Requests for local volumes
//! go to the engine unchanged, so like all requests to the engine, these need an admin.

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{FromRequestParts as _, Path, State};
use axum::response::{IntoResponse as _, Response};
use http::{Method, Request, StatusCode, header};
use serde_json::{Value, json};
use swarm_app::cluster_volumes;
use swarm_domain::cluster_volume::spec::ClusterVolumeOptions;
use swarm_domain::cluster_volume::{ClusterVolume, plugin_name};
use swarm_state::View;

use super::convert;
use crate::context::{HandlerContext, json as answer};
use crate::docker::engine::MAX_RESPONSE_BYTES;
use crate::docker::networks;
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest, MAX_BODY_BYTES};
use crate::protocol::filter::FilterMap;
use crate::protocol::schemas;
use crate::protocol::version::ApiVersion;

/// Whether a path is `/volumes` or lies below it.
pub(crate) fn is_volume_path(path: &str) -> bool {
    path == "/volumes" || path.starts_with("/volumes/")
}

/// Serves a request below `/volumes`.
pub(crate) async fn serve(
    ctx: HandlerContext,
    request: Request<Body>,
    version: Option<ApiVersion>,
) -> Result<Response, Error> {
    let (mut parts, body) = request.into_parts();
    let Ok(req) = ApiRequest::from_request_parts(&mut parts, &()).await;
    let name = parts.uri.path().strip_prefix("/volumes/").unwrap_or_default().to_owned();
    let view = networks::view(&ctx).filter(|it| !it.cluster_volumes.is_empty());
    let is_cluster_volume = view.as_ref().is_some_and(|it| it.find_cluster_volume(&name).is_some());
    match (parts.method.clone(), view) {
        (Method::POST, _) if name == "create" => {
            let body = read(body).await?;
            let wanted = extract::json(&body, schemas::CLUSTER_VOLUME).unwrap_or_default();
            if wanted.get("ClusterVolumeSpec").is_some() {
                return super::create(State(ctx), req, body).await;
            }
            ctx.engine.forward(Request::from_parts(parts, Body::from(body)), version).await
        }
        (Method::GET, Some(view)) if name.is_empty() => {
            let local = ctx.engine.forward(Request::from_parts(parts, body), version).await?;
            with_cluster_volumes(local, &view, &req).await
        }
        (Method::GET, _) if is_cluster_volume => super::inspect(State(ctx), Path(name), req).await,
        (Method::DELETE, _) if is_cluster_volume => {
            super::remove(State(ctx), Path(name), req).await
        }
        (Method::PUT, _) if is_cluster_volume => {
            update(&ctx, &req, &name, &read(body).await?).await
        }
        _ => ctx.engine.forward(Request::from_parts(parts, body), version).await,
    }
}

async fn read(body: Body) -> Result<Bytes, Error> {
    to_bytes(body, MAX_BODY_BYTES).await.map_err(|error| Error::bad_request(error.to_string()))
}

/// `PUT /volumes/{name}`: changes the availability of a cluster volume. As in Docker, the other settings are ignored.
async fn update(
    ctx: &HandlerContext,
    req: &ApiRequest,
    name: &str,
    body: &[u8],
) -> Result<Response, Error> {
    let version = req.params.version("swarm object")?;
    let spec = extract::json(body, schemas::CLUSTER_VOLUME_UPDATE)?.get("Spec").cloned();
    let spec = spec.ok_or_else(|| Error::bad_request("Spec: the field is required"))?;
    let ClusterVolumeOptions { availability, .. } = extract::typed(spec)?;
    cluster_volumes::set_availability(&ctx.app, &req.by, name, Some(version), availability).await?;
    Ok(StatusCode::OK.into_response())
}

/// Adds the cluster volumes that match the request's filters to the engine's list of volumes.
async fn with_cluster_volumes(
    local: Response,
    view: &View,
    req: &ApiRequest,
) -> Result<Response, Error> {
    let is_json =
        local.headers().get(header::CONTENT_TYPE).is_some_and(|it| it == "application/json");
    if !local.status().is_success() || !is_json {
        return Ok(local);
    }
    let body = to_bytes(local.into_body(), MAX_RESPONSE_BYTES).await;
    let body = body.map_err(|error| Error::bad_gateway(&error))?;
    let local: Value = serde_json::from_slice(&body).map_err(|error| Error::bad_gateway(&error))?;
    let (filters, caller) = (FilterMap::parse(&req.params)?, &req.by.caller);
    let matches = |it: &&ClusterVolume| {
        // A cluster volume is never dangling, so that scripts which remove such volumes do not delete its data.
        filters.any("dangling", |dangling| matches!(dangling, "false" | "0"))
            && filters.any("name", |name| it.spec.name.contains(name))
            && filters.any("driver", |driver| it.spec.driver == plugin_name::normalize(driver))
            && filters.labels("label", &it.spec.labels)
    };
    let mut volumes = local["Volumes"].as_array().cloned().unwrap_or_default();
    let ours = cluster_volumes::list(view, caller).into_iter().filter(matches);
    volumes.extend(ours.map(|it| json!(convert(view, caller, it))));
    Ok(answer(StatusCode::OK, &json!({"Volumes": volumes, "Warnings": local["Warnings"]})))
}
