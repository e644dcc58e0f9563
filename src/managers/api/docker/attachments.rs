//! `POST /containers/create`, `/containers/{id}/rename`, `/networks/{id}/connect` and `/networks/{id}/disconnect`: attaches
//! standalone containers to cluster networks.
//!
//! The engine knows only the bridges that back those networks. The cluster first assigns the container an address in each
//! network (`app::attachments`); then the request is rewritten for the engine.

mod shared_address;

use std::net::Ipv4Addr;

use axum::body::{Body, Bytes};
use axum::extract::{Path, State};
use axum::response::Response;
use http::{Request, StatusCode, header, request};
use serde_json::{Map, Value, json};
use swarm_app::networks::attachments::{
    self, ExistingContainer, bridge, exists_on_engine, is_predefined, reserve,
};
use swarm_app::node_control::NetworkChange;
use swarm_domain::TaskId;
use swarm_domain::container::EMBEDDED_DNS_SERVER;
use swarm_domain::task::attachment::{AttachmentAddress, AttachmentRequest, LABEL};
use swarm_domain::task::{LABEL_NODE, LABEL_SERVICE_NAME};
use swarm_domain::text::url::escape;

use self::shared_address::{release_unused, share_address};
use super::translation::{
    EngineTranslation, STATIC_ADDRESS_OPTION, mounts_engine_socket, refuse_api_role,
};
use crate::context::HandlerContext;
use crate::error::Error;
use crate::protocol::extract::{ApiRequest, MAX_BODY_BYTES};
use crate::protocol::version::{ApiVersion, RequestedVersion, VersionPrefix};

/// `POST /containers/create`: creates a standalone container, with an address in each cluster network that it joins.
pub(crate) async fn create(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    axum::Extension(RequestedVersion(version)): VersionPrefix,
    request: Request<Body>,
) -> Result<Response, Error> {
    let (parts, mut body, mut wanted) = read(request).await?;
    refuse_api_role(&wanted)?;
    if mounts_engine_socket(&wanted)
        && let Some(socket) = ctx.deps.control.node_socket().await
    {
        EngineTranslation::exchange_socket(&mut wanted, &socket.to_string_lossy());
        body = wanted.to_string().into();
    }
    EngineTranslation::of(&ctx).normalize_container(&mut wanted);
    let name = req.params.get("name").unwrap_or_default();
    let mut container = TaskId::from_bytes(ctx.deps.env.entropy.id()).to_string();
    let mut requests = attachment_requests(&wanted, name);
    for request in &mut requests {
        container = share_address(&ctx, request).await.unwrap_or(container);
    }
    let attachments = reserve(&ctx.app, &req.by.caller, &container, &requests).await?;
    if attachments.is_empty() {
        return ctx.engine.forward(Request::from_parts(parts, Body::from(body)), version).await;
    }
    // A worker has only now got to know the networks that the request names by ID.
    let known = EngineTranslation::of(&ctx);
    known.normalize_container(&mut wanted);
    let renamed = |it: AttachmentAddress| AttachmentAddress {
        requested_network: known.network_name(&it.requested_network).to_owned(),
        ..it
    };
    let attachments: Vec<_> = attachments.into_iter().map(renamed).collect();
    let node = ctx.deps.control.state().node.map(|node| node.to_string()).unwrap_or_default();
    let labels = [(LABEL, container), (LABEL_NODE, node)];
    let request = rewrite_create_request(&attachments, labels, wanted)
        .map(|body| Request::from_parts(parts, Body::from(body.to_string())));
    forward(&ctx, &attachments, request, version).await
}

/// `POST /networks/{id}/connect`: connects a standalone container to a network.
pub(crate) async fn connect(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
    axum::Extension(RequestedVersion(version)): VersionPrefix,
    request: Request<Body>,
) -> Result<Response, Error> {
    let (parts, body, wanted) = read(request).await?;
    let container = wanted["Container"].as_str().unwrap_or_default();
    let attachments = match inspect(&ctx, container, version).await {
        Some(found) if !is_predefined(&text) => {
            let known = EngineTranslation::of(&ctx);
            let (network, endpoint) = (known.network_name(&text), &wanted["EndpointConfig"]);
            let mut request = existing_request(&known, &found, network, endpoint);
            share_address(&ctx, &mut request).await;
            let attachments =
                reserve(&ctx.app, &req.by.caller, attachment_key(&found), &[request]).await?;
            attachments.into_iter().next().map(|attachment| (attachment, found))
        }
        // The engine reports that the container does not exist.
        _ => None,
    };
    let Some((attachment, found)) = attachments else {
        return ctx.engine.forward(Request::from_parts(parts, Body::from(body)), version).await;
    };
    let path = format!("/networks/{}/connect", escape(&bridge(&attachment.network)));
    let request = rewrite_connect_request(&attachment, &found, wanted)
        .and_then(|body| with_path(parts, &path, Body::from(body.to_string())));
    let change = NetworkChange::Joined { addr: attachment.addr, gateway: attachment.gateway };
    let response = forward(&ctx, &[attachment], request, version).await?;
    if let Some(id) = found["Id"].as_str().filter(|_| response.status().is_success()) {
        // The agent does the same, but the user's next command may come first.
        ctx.deps.control.set_name_server(id, change).await;
    }
    Ok(response)
}

/// `POST /networks/{id}/disconnect`: disconnects a standalone container from a network.
pub(crate) async fn disconnect(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    axum::Extension(RequestedVersion(version)): VersionPrefix,
    request: Request<Body>,
) -> Result<Response, Error> {
    let (parts, body, wanted) = read(request).await?;
    let name = wanted["Container"].as_str().unwrap_or_default();
    let found = inspect(&ctx, name, version).await.unwrap_or_default();
    let ours = bridge(EngineTranslation::of(&ctx).network_name(&text));
    let networks = &found["NetworkSettings"]["Networks"];
    if text != ours && !networks[&text].is_null() || networks[&ours].is_null() {
        if found.is_null() || exists_on_engine(&ctx.app, &text).await {
            return ctx.engine.forward(Request::from_parts(parts, Body::from(body)), version).await;
        }
        let text = format!("container {name} is not connected to network {text}");
        return Err(Error::new(StatusCode::NOT_FOUND, text));
    }
    existing_container(&found).may_leave(&text)?;
    let path = format!("/networks/{}/disconnect", escape(&ours));
    let response = ctx.engine.forward(with_path(parts, &path, Body::from(body))?, version).await?;
    if let Some(addr) =
        configured_address(&networks[&ours]).filter(|_| response.status().is_success())
    {
        let gateway = networks[&ours]["Gateway"].as_str().and_then(|it| it.parse().ok());
        if let (Some(id), Some(gateway)) = (found["Id"].as_str(), gateway) {
            ctx.deps.control.set_name_server(id, NetworkChange::Left { addr, gateway }).await;
        }
        release_unused(&ctx, &ours, addr).await;
    }
    Ok(response)
}

/// `POST /containers/{id}/rename`: renames a container, and its entries in the cluster's DNS.
pub(crate) async fn rename(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    axum::Extension(RequestedVersion(version)): VersionPrefix,
    request: Request<Body>,
) -> Result<Response, Error> {
    let response = ctx.engine.forward(request, version).await?;
    let name = req.params.get("name").filter(|_| response.status().is_success());
    let found = inspect(&ctx, name.unwrap_or_default().trim_start_matches('/'), None).await;
    let Some(found) = found.filter(|it| existing_container(it).service.is_none()) else {
        return Ok(response);
    };
    let (known, mut requests) = (EngineTranslation::of(&ctx), Vec::new());
    for (bridge, endpoint) in found["NetworkSettings"]["Networks"].as_object().into_iter().flatten()
    {
        if let Some(network) =
            known.behind(bridge).filter(|_| configured_address(endpoint).is_some())
        {
            let mut request = existing_request(&known, &found, &network.name, endpoint);
            share_address(&ctx, &mut request).await;
            requests.push(request);
        }
    }
    if let Err(error) = reserve(&ctx.app, &req.by.caller, attachment_key(&found), &requests).await {
        tracing::warn!(%error, container = name, "the renamed container keeps its former name in DNS");
    }
    Ok(response)
}

/// Reads a request's whole body and also parses it as JSON; invalid JSON gives `null` and is left for the engine to
/// reject. The content length is dropped, because the body may be rewritten.
async fn read(request: Request<Body>) -> Result<(request::Parts, Bytes, Value), Error> {
    let (mut parts, body) = request.into_parts();
    parts.headers.remove(header::CONTENT_LENGTH);
    let body = axum::body::to_bytes(body, MAX_BODY_BYTES).await;
    let body = body.map_err(|error| Error::bad_request(error.to_string()))?;
    let wanted = serde_json::from_slice(&body).unwrap_or_default();
    Ok((parts, body, wanted))
}

fn with_path(mut parts: request::Parts, path: &str, body: Body) -> Result<Request<Body>, Error> {
    parts.uri = path.parse().map_err(|_| Error::no_route())?;
    Ok(Request::from_parts(parts, body))
}

/// The engine's description of a container; `None` if the container does not exist.
async fn inspect(ctx: &HandlerContext, name: &str, version: Option<ApiVersion>) -> Option<Value> {
    if name.is_empty() {
        return None;
    }
    ctx.engine.query(&format!("/containers/{}/json", escape(name)), version).await
}

/// Returns what links an inspected container to its attachments.
fn attachment_key(found: &Value) -> &str {
    found["Config"]["Labels"][LABEL].as_str().or_else(|| found["Id"].as_str()).unwrap_or_default()
}

/// Returns the address in an endpoint's settings, which the container has whenever it runs.
fn configured_address(endpoint: &Value) -> Option<Ipv4Addr> {
    endpoint["IPAMConfig"]["IPv4Address"].as_str()?.parse().ok()
}

fn strings(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

/// Extracts from the Docker Engine's container inspect response the fields that decide whether the container may join or
/// leave a cluster network.
fn existing_container(found: &Value) -> ExistingContainer<'_> {
    let networks = found["NetworkSettings"]["Networks"].as_object().into_iter().flatten();
    ExistingContainer {
        name: found["Name"].as_str().unwrap_or_default(),
        service: found["Config"]["Labels"][LABEL_SERVICE_NAME].as_str(),
        networks: networks.filter(|(_, it)| !it.is_null()).map(|(name, _)| name.as_str()).collect(),
    }
}

/// Forwards a rewritten request to the engine. Unless the engine responds with success, releases the IP addresses that
/// were reserved for the container.
async fn forward(
    ctx: &HandlerContext,
    attachments: &[AttachmentAddress],
    request: Result<Request<Body>, Error>,
    version: Option<ApiVersion>,
) -> Result<Response, Error> {
    let response = match request {
        Ok(request) => ctx.engine.forward(request, version).await,
        Err(error) => Err(error),
    };
    if !response.as_ref().is_ok_and(|response| response.status().is_success()) {
        for it in attachments {
            release_unused(ctx, &bridge(&it.network), it.addr).await;
        }
    }
    response
}

/// Returns the attachment requests for the networks that a new container is to join, except the engine's predefined
/// networks. The first network provides the container's default route.
fn attachment_requests(wanted: &Value, name: &str) -> Vec<AttachmentRequest> {
    let mode = wanted["HostConfig"]["NetworkMode"].as_str();
    let endpoints = &wanted["NetworkingConfig"]["EndpointsConfig"];
    let keys = endpoints.as_object().into_iter().flat_map(Map::keys).map(String::as_str);
    let mut requests: Vec<AttachmentRequest> = Vec::new();
    for key in mode.into_iter().chain(keys).filter(|key| !is_predefined(key)) {
        if requests.iter().all(|it| it.network != key) {
            let name_servers = strings(&wanted["HostConfig"]["Dns"]).map(str::to_owned).collect();
            requests.push(AttachmentRequest {
                name_servers,
                ..attachment_request(key, &endpoints[key], name)
            });
        }
    }
    requests
}

/// Builds a container's request to attach to a network, with the DNS aliases and the address from its endpoint settings.
fn attachment_request(network: &str, endpoint: &Value, name: &str) -> AttachmentRequest {
    AttachmentRequest {
        network: network.to_owned(),
        aliases: attachments::dns_names(name, strings(&endpoint["Aliases"])),
        addr: configured_address(endpoint),
        name_servers: Vec::new(),
    }
}

/// Builds the request of an inspected container to attach to a network.
fn existing_request(
    known: &EngineTranslation,
    found: &Value,
    network: &str,
    endpoint: &Value,
) -> AttachmentRequest {
    let servers = known.after_cluster_dns(&found["HostConfig"]["Dns"]).unwrap_or_default();
    let name_servers = strings(&servers).map(str::to_owned).collect();
    let name = found["Name"].as_str().unwrap_or_default();
    AttachmentRequest { name_servers, ..attachment_request(network, endpoint, name) }
}

/// Rewrites a container creation request for the local Docker Engine, so that it uses the engine networks and IP
/// addresses that the cluster has assigned.
fn rewrite_create_request(
    attachments: &[AttachmentAddress],
    named: [(&str, String); 2],
    mut wanted: Value,
) -> Result<Value, Error> {
    let wrong = |what: &str| Error::bad_request(format!("{what} must be a JSON object"));
    let whole = wanted.as_object_mut().ok_or_else(|| wrong("the container"))?;
    let labels = object_member(whole, "Labels").ok_or_else(|| wrong("Labels"))?;
    labels.extend(named.map(|(label, value)| (label.to_owned(), value.into())));
    let host = object_member(whole, "HostConfig").ok_or_else(|| wrong("HostConfig"))?;
    let mode = host.get("NetworkMode").and_then(Value::as_str).unwrap_or_default();
    if let Some(attachment) = attachments.iter().find(|it| it.requested_network == mode) {
        host.insert("NetworkMode".to_owned(), bridge(&attachment.network).into());
    }
    // The node's own DNS server resolves the cluster's names, and refuses others if the container has its own servers.
    if let Some(gateway) = attachments.first().map(|it| it.gateway.to_string()) {
        let own = host.remove("Dns").unwrap_or_default();
        let own = strings(&own).filter(|it| it.parse() != Ok(EMBEDDED_DNS_SERVER));
        host.insert("Dns".to_owned(), [gateway.as_str()].into_iter().chain(own).collect());
    }
    let config =
        object_member(whole, "NetworkingConfig").ok_or_else(|| wrong("NetworkingConfig"))?;
    let endpoints =
        object_member(config, "EndpointsConfig").ok_or_else(|| wrong("EndpointsConfig"))?;
    for attachment in attachments {
        let given = endpoints.remove(&attachment.requested_network).unwrap_or_default();
        endpoints.insert(bridge(&attachment.network), endpoint(attachment, given)?);
    }
    Ok(wanted)
}

/// Rewrites a network connect request for the local Docker Engine, so that it uses the IP address that the cluster has
/// assigned to the container.
fn rewrite_connect_request(
    attachment: &AttachmentAddress,
    found: &Value,
    mut wanted: Value,
) -> Result<Value, Error> {
    existing_container(found).may_join(&attachment.network)?;
    let given = wanted["EndpointConfig"].take();
    wanted["EndpointConfig"] = endpoint(attachment, given)?;
    Ok(wanted)
}

/// The endpoint settings of a container in the engine's network, with the address that the cluster
/// assigned.
fn endpoint(attachment: &AttachmentAddress, given: Value) -> Result<Value, Error> {
    let mut endpoint = if given.is_object() { given } else { json!({}) };
    let chosen = |member: &str| endpoint["IPAMConfig"][member].as_str().unwrap_or_default();
    attachments::check_static_address(attachment, chosen("IPv4Address"), chosen("IPv6Address"))?;
    if configured_address(&endpoint).is_some() {
        let options = endpoint.as_object_mut().and_then(|it| object_member(it, "DriverOpts"));
        let options =
            options.ok_or_else(|| Error::bad_request("DriverOpts must be a JSON object"))?;
        options.insert(STATIC_ADDRESS_OPTION.to_owned(), "true".into());
    }
    // The engine would prefer this ID to the network's name.
    endpoint["NetworkID"] = "".into();
    endpoint["IPAMConfig"] = json!({ "IPv4Address": attachment.addr.to_string() });
    if let Some(addr) = attachment.ipv6 {
        endpoint["IPAMConfig"]["IPv6Address"] = addr.to_string().into();
    }
    Ok(endpoint)
}

/// Returns a field of a JSON object that is itself an object, creating it if it is absent.
fn object_member<'a>(
    of: &'a mut Map<String, Value>,
    name: &str,
) -> Option<&'a mut Map<String, Value>> {
    let part = of.entry(name).or_insert_with(|| json!({}));
    if part.is_null() {
        *part = json!({});
    }
    part.as_object_mut()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attachment(asked: &str) -> AttachmentAddress {
        let (addr, gateway) = ([10, 9, 0, 5].into(), [10, 9, 0, 2].into());
        let (requested_network, network) = (asked.to_owned(), "back".to_owned());
        AttachmentAddress {
            requested_network,
            network,
            addr,
            gateway,
            ipv6: "fd00:9::5".parse().ok(),
        }
    }

    #[test]
    fn create_request_is_rewritten_for_the_engine() {
        let wanted = json!({
            "Image": "busybox", "Labels": null,
            "HostConfig": {"NetworkMode": "back"},
            "NetworkingConfig": {"EndpointsConfig": {"back": {"Aliases": ["db"]}, "host": null}},
        });
        let wishes = attachment_requests(&wanted, "/tool");
        let aliases = vec!["db".to_owned(), "tool".to_owned()];
        assert_eq!(
            wishes,
            [AttachmentRequest {
                network: "back".to_owned(),
                aliases,
                ..AttachmentRequest::default()
            }]
        );
        let labels = [(LABEL, "c".to_owned()), (LABEL_NODE, "n".to_owned())];
        let body = rewrite_create_request(&[attachment("back")], labels, wanted).unwrap();
        assert_eq!(body["HostConfig"], json!({"NetworkMode": "swarm-back", "Dns": ["10.9.0.2"]}));
        let endpoint = &body["NetworkingConfig"]["EndpointsConfig"]["swarm-back"];
        let both = json!({"IPv4Address": "10.9.0.5", "IPv6Address": "fd00:9::5"});
        assert_eq!(endpoint["IPAMConfig"], both);
        assert_eq!((&endpoint["Aliases"][0], &body["Labels"][LABEL]), (&json!("db"), &json!("c")));
    }

    #[test]
    fn invalid_connect_request_is_rejected_with_a_reason() {
        let container = |labels: Value, networks: Value| json!({"Name": "/tool", "Config": {"Labels": labels}, "NetworkSettings": {"Networks": networks}});
        let refused = |found: &Value, wanted| {
            rewrite_connect_request(&attachment("back"), found, wanted).unwrap_err()
        };
        let plain = container(json!({}), json!({"bridge": {}}));
        let own = json!({"EndpointConfig": {"IPAMConfig": {"IPv4Address": "10.9.0.9"}}});
        assert!(refused(&plain, own).message.contains("upgrade all managers"));
        let own = json!({"EndpointConfig": {"IPAMConfig": {"IPv4Address": "ten"}}});
        assert!(refused(&plain, own).message.contains("not an IPv4 address"));
        let own = json!({"EndpointConfig": {"IPAMConfig": {"IPv6Address": "fd00:9::9"}}});
        assert!(refused(&plain, own).message.contains("remove --ip6"));
        let task = container(json!({LABEL_SERVICE_NAME: "web"}), json!({}));
        assert!(refused(&task, json!({})).message.contains("--network-add back web"));
        let there = container(json!({}), json!({"swarm-back": {}}));
        assert!(refused(&there, json!({})).message.contains("tool already exists in network back"));
        let body =
            rewrite_connect_request(&attachment("back"), &plain, json!({"Container": "tool"}))
                .unwrap();
        assert_eq!(body["EndpointConfig"]["IPAMConfig"]["IPv4Address"], "10.9.0.5");
    }
}
