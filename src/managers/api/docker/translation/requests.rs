//! Translates the requests of clients for the engine.

use axum::body::Body;
use http::Request;
use serde_json::Value;
use swarm_app::networks::attachments::bridge;
use swarm_domain::access::swarm_api::{ENGINE, LABEL_API, is_socket};
use swarm_domain::network::{BRIDGE_PREFIX, mac_text};
use swarm_domain::task::attachment::LABEL;
use swarm_domain::text::url;

use super::responses::{ContainerKind, replace_mount_sources};
use super::{EngineTranslation, keep_static_address};
use crate::error::Error;
use crate::protocol::extract::QueryParams;
use crate::protocol::filter::FilterMap;

/// Whether a new container mounts the engine's socket, and has no label that keeps it.
pub(crate) fn mounts_engine_socket(wanted: &Value) -> bool {
    has_socket_mount(wanted) && wanted["Labels"].get(LABEL_API).is_none()
}

/// Refuses a new container that asks for a role at the engine's socket, since it would get the engine.
pub(crate) fn refuse_api_role(wanted: &Value) -> Result<(), Error> {
    if wanted["Labels"].get(LABEL_API).is_some_and(|it| it != ENGINE) && has_socket_mount(wanted) {
        return Err(Error::bad_request(format!(
            "Labels: only services can have an API role: run this container as a service, or set {LABEL_API}={ENGINE}"
        )));
    }
    Ok(())
}

fn has_socket_mount(wanted: &Value) -> bool {
    let mut host = wanted["HostConfig"].clone();
    replace_mount_sources(&mut host, is_socket, "");
    host != wanted["HostConfig"]
}

impl EngineTranslation {
    /// Gives a new container another socket in place of the engine's.
    pub(crate) fn exchange_socket(wanted: &mut Value, socket: &str) {
        wanted
            .get_mut("HostConfig")
            .into_iter()
            .for_each(|it| replace_mount_sources(it, is_socket, socket));
    }

    /// Returns the name of a cluster network for its ID, or for the name of its bridge. Any other text stays.
    pub(crate) fn network_name<'a>(&'a self, text: &'a str) -> &'a str {
        self.find(text).or_else(|| self.behind(text)).map_or(text, |it| &it.name)
    }

    /// Makes a new container name each cluster network in one way. If the request is a copy of the engine's own description of an
    /// attached container, also removes what the cluster had added to that one.
    pub(crate) fn normalize_container(&self, wanted: &mut Value) {
        let is_copy = wanted["Labels"].get(LABEL).is_some();
        let name = |text: &str| match text.strip_prefix(BRIDGE_PREFIX) {
            // A worker may no longer take part in the network.
            Some(name) if is_copy => name.to_owned(),
            _ => self.network_name(text).to_owned(),
        };
        if let Some(Value::String(mode)) = wanted.pointer_mut("/HostConfig/NetworkMode") {
            *mode = name(mode);
        }
        remove_derived_macs(wanted);
        if let Some(Value::Object(all)) = wanted.pointer_mut("/NetworkingConfig/EndpointsConfig") {
            let renamed = std::mem::take(all).into_iter().map(|(text, mut endpoint)| {
                if is_copy && text.starts_with(BRIDGE_PREFIX) && endpoint.is_object() {
                    keep_static_address(&mut endpoint);
                }
                (name(&text), endpoint)
            });
            *all = renamed.collect();
        }
        if let Some(own) = self.after_cluster_dns(&wanted["HostConfig"]["Dns"]) {
            wanted["HostConfig"]["Dns"] = own;
        }
    }

    /// Adds the bridges of the networks that a `network` filter names.
    pub(crate) fn filters(&self, filters: FilterMap) -> FilterMap {
        let bridges: Vec<_> =
            filters.values("network").iter().map(|it| bridge(self.network_name(it))).collect();
        bridges.iter().fold(filters, |all, it| all.and("network", it))
    }

    pub(crate) fn translate_filters(&self, request: &mut Request<Body>) {
        if let Some(filters) = filters_of(request).filter(|it| !it.values("network").is_empty()) {
            set_filters(request, &self.filters(filters));
        }
    }
}

/// Removes the MAC addresses that a copy of a container has taken over, if the engine had derived them from the original's IP
/// addresses. They belong to whoever gets those addresses next.
fn remove_derived_macs(wanted: &mut Value) {
    let endpoints = wanted.pointer_mut("/NetworkingConfig/EndpointsConfig");
    let mut derived = Vec::new();
    for endpoint in
        endpoints.and_then(Value::as_object_mut).into_iter().flat_map(|it| it.values_mut())
    {
        let addr = endpoint["IPAddress"].as_str().and_then(|it| it.parse().ok());
        if addr.is_some_and(|it| endpoint["MacAddress"] == mac_text(it)) {
            derived.push(endpoint["MacAddress"].take());
        }
    }
    if let Some(mac) = wanted.get_mut("MacAddress").filter(|it| derived.contains(it)) {
        mac.take();
    }
}

impl ContainerKind {
    /// Removes the filter `is-task` from a request, since the engine knows no tasks, and returns what it asks for.
    pub(crate) fn take_filter(request: &mut Request<Body>) -> Option<Self> {
        let filters = filters_of(request)?;
        let kind = match filters.values("is-task") {
            [value] if value == "true" || value == "1" => Self::Task,
            [value] if value == "false" || value == "0" => Self::Standalone,
            _ => return None,
        };
        set_filters(request, &filters.without("is-task"));
        Some(kind)
    }
}

/// Returns a request's filters. The engine itself reports invalid ones.
fn filters_of(request: &Request<Body>) -> Option<FilterMap> {
    FilterMap::parse(&QueryParams::parse(request.uri().query()?)).ok()
}

fn set_filters(request: &mut Request<Body>, filters: &FilterMap) {
    let filters = format!("filters={}", url::escape(&filters.to_json().to_string()));
    let others = request
        .uri()
        .query()
        .unwrap_or_default()
        .split('&')
        .filter(|it| !it.starts_with("filters="));
    let query: Vec<&str> = others.chain([filters.as_str()]).collect();
    if let Ok(uri) = format!("{}?{}", request.uri().path(), query.join("&")).parse() {
        *request.uri_mut() = uri;
    }
}
