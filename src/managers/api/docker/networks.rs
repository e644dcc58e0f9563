//! `/networks`: the cluster's networks, listed together with the engine's own.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use http::{Request, StatusCode, Uri};
use serde_json::{Value, json};
use swarm_app::networks;
use swarm_app::networks::attachments::{bridge, exists_on_engine, is_predefined};
use swarm_domain::Network;
use swarm_domain::network::BRIDGE_LABEL;
use swarm_domain::text::url;
use swarm_domain::validate::ENGINE_NETWORKS;
use swarm_state::View;

use super::engine::is_placeholder;
use super::translation::EngineTranslation;
use super::{convert, network_spec};
use crate::context::{HandlerContext, json};
use crate::error::{Error, GrpcStatusCode};
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::filter::FilterMap;
use crate::protocol::schemas;
use crate::protocol::version::{RequestedVersion, VersionPrefix};

/// Returns this manager's local snapshot of the cluster state, which has the cluster's networks. Returns `None` on a
/// worker and outside of a cluster.
pub(crate) fn view(ctx: &HandlerContext) -> Option<View> {
    ctx.deps.store.borrow().as_ref().map(swarm_raft::Store::view)
}

/// `GET /networks`: the networks of the engine and of the cluster.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    axum::Extension(RequestedVersion(version)): VersionPrefix,
    req: ApiRequest,
) -> Result<Response, Error> {
    let filters = FilterMap::parse(&req.params)?;
    let query = req.params.get("filters").map(url::escape);
    let path = query.map_or_else(|| "/networks".to_owned(), |it| format!("/networks?filters={it}"));
    let known = EngineTranslation::of(&ctx);
    let mut networks = match ctx.engine.is_available().await || known.view.is_none() {
        true => ctx.engine.list(&ctx.engine.versioned_path(&path, version).await).await?,
        // The cluster's networks can be listed without the engine.
        false => Vec::new(),
    };
    // The engine's own swarm mode is unused, or belongs to another cluster.
    networks.retain(|it| it["Scope"] != "swarm" && it["Labels"].get(BRIDGE_LABEL).is_none());
    networks.retain(|it| !is_placeholder(it));
    let ours = known.networks().filter(|network| matches(&known, network, &filters));
    networks.extend(ours.map(|network| convert_network(&known, network)));
    Ok(json(StatusCode::OK, &Value::Array(networks)))
}

fn convert_network(known: &EngineTranslation, network: &Arc<Network>) -> Value {
    match &known.view {
        Some(view) => convert::network(&view.effective_network(network)),
        None => convert::network(network),
    }
}

fn matches(known: &EngineTranslation, network: &Network, filters: &FilterMap) -> bool {
    // A worker knows only the networks that it uses.
    let is_used =
        || known.view.as_ref().is_none_or(|it| it.addresses_taken(network.id).next().is_some());
    filters.prefix("id", &[&network.id.to_string()])
        && filters.any("name", |name| is_named(&network.name, name))
        && filters.any("driver", |driver| driver == "overlay")
        && filters.any("scope", |scope| scope == "swarm")
        && filters.any("type", |kind| kind == "custom")
        && filters.any("dangling", |dangling| matches!(dangling, "false" | "0") == is_used())
        && filters.labels("label", &network.labels)
}

/// Whether a network's name matches the value of a `name` filter. Docker engines treat the value as a regular expression;
/// this function supports only the anchors that scripts use, as in `^web$`.
fn is_named(name: &str, pattern: &str) -> bool {
    let (start, rest) = pattern.strip_prefix('^').map_or((false, pattern), |rest| (true, rest));
    let (end, text) = rest.strip_suffix('$').map_or((false, rest), |text| (true, text));
    match (start, end) {
        (true, true) => name == text,
        (true, false) => name.starts_with(text),
        (false, true) => name.ends_with(text),
        (false, false) => name.contains(text),
    }
}

/// Finds a network of the cluster. A short prefix of its ID counts only if the engine responds, and has no network of that name.
async fn find<'a>(
    ctx: &HandlerContext,
    known: &'a EngineTranslation,
    text: &str,
) -> Option<&'a Arc<Network>> {
    if let Some(network) = known.find(text) {
        return Some(network);
    }
    let mut found = known.networks().filter(|it| it.id.to_string().starts_with(text));
    let network = found.next().filter(|_| found.next().is_none())?;
    let is_unambiguous = ctx.engine.is_available().await && !exists_on_engine(&ctx.app, text).await;
    is_unambiguous.then_some(network)
}

/// `GET /networks/{id}`: returns a network of the cluster or of the local engine.
pub(crate) async fn inspect(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
    axum::Extension(RequestedVersion(version)): VersionPrefix,
    request: Request<Body>,
) -> Result<Response, Error> {
    let in_swarm = req.params.get("scope") == Some("swarm");
    let is_verbose = req.params.strict_bool("verbose")?;
    let known = EngineTranslation::of(&ctx);
    if let Some(network) = find(&ctx, &known, &text).await {
        let mut shown = convert_network(&known, network);
        match &known.view {
            Some(view) => convert::network_members(view, network, known.node, &mut shown),
            None => shown["Peers"] = convert::assigned_peers(&known.assigned, network),
        }
        if let Some(view) = known.view.as_ref().filter(|_| is_verbose) {
            shown["Services"] = convert::network_services(view, network);
        }
        // Only the engine knows the standalone containers.
        if req.by.caller.is_admin()
            && let path = format!("/networks/{}", url::escape(&bridge(&network.name)))
            && let Some(mut local) = ctx.engine.query(&path, version).await
        {
            shown["Containers"] = local["Containers"].take();
        }
        return Ok(json(StatusCode::OK, &shown));
    }
    if in_swarm && known.view.is_some() && ENGINE_NETWORKS.contains(&text.as_str()) {
        let driver = if text == "none" { "null" } else { "host" };
        return Ok(json(StatusCode::OK, &convert::predefined(&text, driver)));
    }
    if in_swarm {
        return Err(Error::not_found("network", &text));
    }
    ctx.engine.forward(request, version).await
}

/// `POST /networks/create`: creates a cluster network; requests for local ones go to the engine.
///
/// `FirstOffset` in the body is the position in the subnet at which the allocation of addresses begins.
pub(crate) async fn create(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    axum::Extension(RequestedVersion(version)): VersionPrefix,
    request: Request<Body>,
) -> Result<Response, Error> {
    let (parts, body) = request.into_parts();
    let body = axum::body::to_bytes(body, extract::MAX_BODY_BYTES)
        .await
        .map_err(|error| Error::bad_request(error.to_string()))?;
    let wanted = extract::json(&body, schemas::NETWORK)?;
    let text = |name: &str| wanted.get(name).and_then(Value::as_str).unwrap_or_default();
    let name = text("Name");
    let exists =
        || Error::new(StatusCode::CONFLICT, format!("network with name {name} already exists"));
    if network_spec::is_cluster_network(&wanted) {
        if !matches!(text("Driver"), "" | "overlay") {
            let text = format!(
                "networks that span nodes must use the overlay driver, not {}",
                text("Driver")
            );
            return Err(Error::rpc(GrpcStatusCode::InvalidArgument, text));
        }
        let local = ctx.engine.query(&format!("/networks/{}", url::escape(name)), version).await;
        let is_taken = local
            .is_some_and(|it| it["Name"] == name && it["Scope"] == "local" && !is_placeholder(&it));
        if is_taken && ctx.store().is_ok() && !is_predefined(name) {
            return Err(exists());
        }
        let id = networks::create(&ctx.app, &req.by, network_spec::read(wanted)?).await?;
        return Ok(json(StatusCode::CREATED, &json!({ "Id": id.to_string(), "Warning": "" })));
    }
    if EngineTranslation::of(&ctx).networks().any(|it| it.name == name) {
        return Err(exists());
    }
    ctx.engine.forward(Request::from_parts(parts, Body::from(body)), version).await
}

/// `POST /networks/prune`: removes unused networks of the engine and the cluster. The engine's bridges behind cluster
/// networks are kept: they have no containers while no task runs on this node, but are still needed.
pub(crate) async fn prune(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    axum::Extension(RequestedVersion(version)): VersionPrefix,
    mut request: Request<Body>,
) -> Result<Response, Error> {
    let given = FilterMap::parse(&req.params)?;
    let pruned = prune_cluster_networks(&ctx, &req, &given).await?;
    // The engine spares networks that have all labels of `label!`, so adding one would void the
    // user's own exception. If the user names a label, bridges may be removed, and the agent
    // creates them again.
    let filters = given.or("label!", BRIDGE_LABEL).to_json();
    let path = format!("/networks/prune?filters={}", url::escape(&filters.to_string()));
    *request.uri_mut() = path.parse::<Uri>().map_err(|_| Error::no_route())?;
    let response = ctx.engine.forward(request, version).await?;
    if pruned.is_empty() || !response.status().is_success() {
        return Ok(response);
    }
    let body = axum::body::to_bytes(response.into_body(), super::engine::MAX_RESPONSE_BYTES).await;
    let body = body.map_err(|error| Error::bad_gateway(&error))?;
    let mut shown: Value = serde_json::from_slice(&body).unwrap_or_else(|_| json!({}));
    let engines = shown["NetworksDeleted"].as_array().cloned().unwrap_or_default();
    let all = engines.into_iter().chain(pruned.into_iter().map(Value::String));
    shown["NetworksDeleted"] = all.collect();
    Ok(json(StatusCode::OK, &shown))
}

/// Removes the cluster networks that nothing uses; returns their names.
async fn prune_cluster_networks(
    ctx: &HandlerContext,
    req: &ApiRequest,
    filters: &FilterMap,
) -> Result<Vec<String>, Error> {
    // The filter `until` is supported by the engine only.
    if ctx.store().is_err() || !filters.values("until").is_empty() {
        return Ok(Vec::new());
    }
    let is_spared = |network: &Network| {
        let spared = filters.values("label!");
        !spared.is_empty() && filters.labels("label!", &network.labels)
    };
    let is_selected =
        |network: &Network| !is_spared(network) && filters.labels("label", &network.labels);
    Ok(networks::prune(&ctx.app, &req.by, is_selected).await?)
}

/// `DELETE /networks/{id}`: removes a network of the cluster or of the local engine.
pub(crate) async fn remove(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
    axum::Extension(RequestedVersion(version)): VersionPrefix,
    request: Request<Body>,
) -> Result<Response, Error> {
    let Some(network) = find(&ctx, &EngineTranslation::of(&ctx), &text).await.cloned() else {
        return ctx.engine.forward(request, version).await;
    };
    networks::remove(&ctx.app, &req.by, &network, &text).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
