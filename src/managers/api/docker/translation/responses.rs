//! Translates the engine's descriptions of containers, and its events, for clients.

use axum::body::Body;
use axum::response::Response;
use http::{Method, Request, header};
use serde_json::Value;
use swarm_domain::TaskId;
use swarm_domain::access::swarm_api::{SOCKET, is_node_socket};
use swarm_domain::task::attachment::LABEL;
use swarm_domain::task::{LABEL_NODE, LABEL_TASK, TASK_FILES_DIRECTORY};

use super::{EngineTranslation, keep_static_address};
use crate::docker::engine::MAX_RESPONSE_BYTES;
use crate::docker::secret_masking::mask_secret_variables;
use crate::error::Error;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ContainerKind {
    /// The cluster, for a task.
    Task,
    /// A user.
    Standalone,
}

pub(crate) fn shows_containers(request: &Request<Body>) -> bool {
    let path = request.uri().path();
    request.method() == Method::GET && path.starts_with("/containers/") && path.ends_with("/json")
}

/// Replaces the sources of bind mounts in a container's description, or in its `HostConfig`.
pub(super) fn replace_mount_sources(of: &mut Value, is_meant: fn(&str) -> bool, source: &str) {
    for bind in of.get_mut("Binds").and_then(Value::as_array_mut).into_iter().flatten() {
        let parts = bind.as_str().and_then(|it| it.split_once(':'));
        if let Some((_, rest)) = parts.filter(|(from, _)| is_meant(from)) {
            *bind = format!("{source}:{rest}").into();
        }
    }
    for mount in of.get_mut("Mounts").and_then(Value::as_array_mut).into_iter().flatten() {
        if mount["Source"].as_str().is_some_and(is_meant) {
            mount["Source"] = source.into();
        }
    }
}

/// Removes the mounts of a task's secrets, configs and `resolv.conf` from a container's description, or from its `HostConfig`.
fn remove_task_files(of: &mut Value, task: Option<TaskId>) {
    if let (Some(task), Some(Value::Array(mounts))) = (task, of.get_mut("Mounts")) {
        let directory = format!("/{TASK_FILES_DIRECTORY}/{task}/");
        mounts.retain(|it| it["Source"].as_str().is_none_or(|it| !it.contains(&directory)));
    }
}

/// Removes the labels that link a standalone container to the cluster. Returns whether it had them.
fn remove_attachment_labels(labels: &mut Value) -> bool {
    let Value::Object(labels) = labels else { return false };
    let is_attached = labels.remove(LABEL).is_some();
    if is_attached {
        labels.remove(LABEL_NODE);
    }
    is_attached
}

impl EngineTranslation {
    /// Translates the response to a request that [`shows_containers`], and masks the values of secrets in it. A list keeps only
    /// the containers of the `wanted` kind.
    pub(crate) async fn containers(
        &self,
        response: Response,
        wanted: Option<ContainerKind>,
    ) -> Result<Response, Error> {
        if !response.status().is_success() {
            return Ok(response);
        }
        let (mut parts, body) = response.into_parts();
        // A list has a few kilobytes for each container of a node, or of all nodes.
        let bytes = axum::body::to_bytes(body, MAX_RESPONSE_BYTES * 16).await;
        let bytes = bytes.map_err(|error| Error::bad_gateway(&error))?;
        let mut shown: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        match &mut shown {
            Value::Array(all) => all.retain_mut(|it| {
                let kind = self.container(it);
                wanted.is_none_or(|it| it == kind)
            }),
            one @ Value::Object(_) => _ = self.container(one),
            _ => return Ok(Response::from_parts(parts, Body::from(bytes))),
        }
        parts.headers.remove(header::CONTENT_LENGTH);
        Ok(Response::from_parts(parts, Body::from(format!("{shown}\n"))))
    }

    /// Translates a container as it is listed or inspected, and returns its kind.
    pub(super) fn container(&self, shown: &mut Value) -> ContainerKind {
        mask_secret_variables(shown);
        let labels = if shown.get("Config").is_some() { "/Config/Labels" } else { "/Labels" };
        let is_attached = shown.pointer_mut(labels).is_some_and(remove_attachment_labels);
        let is_task = shown.pointer(labels).is_some_and(|it| it.get(LABEL_NODE).is_some());
        let kind = if is_task { ContainerKind::Task } else { ContainerKind::Standalone };
        let task = shown.pointer(labels).and_then(|it| it[LABEL_TASK].as_str()?.parse().ok());
        remove_task_files(shown, task);
        replace_mount_sources(shown, is_node_socket, SOCKET);
        if let Some(host) = shown.get_mut("HostConfig") {
            replace_mount_sources(host, is_node_socket, SOCKET);
            if let Some(network) = host["NetworkMode"].as_str().and_then(|it| self.behind(it)) {
                host["NetworkMode"] = network.name.as_str().into();
            }
            remove_task_files(host, task);
            if let Some(own) =
                self.after_cluster_dns(&host["Dns"]).filter(|_| is_attached || is_task)
            {
                // Docker Swarm leaves the field of a task unset; its client sends an empty list.
                let is_unset = is_task && own.as_array().is_some_and(Vec::is_empty);
                host["Dns"] = if is_unset { Value::Null } else { own };
            }
        }
        let Some(Value::Object(all)) = shown.pointer_mut("/NetworkSettings/Networks") else {
            return kind;
        };
        let translated = std::mem::take(all).into_iter().map(|(name, mut endpoint)| {
            let Some(network) = self.behind(&name).filter(|_| endpoint.is_object()) else {
                return (name, endpoint);
            };
            endpoint["NetworkID"] = network.id.to_string().into();
            if !is_task {
                keep_static_address(&mut endpoint);
            }
            (network.name.clone(), endpoint)
        });
        *all = translated.collect();
        kind
    }

    pub(crate) fn event(&self, event: &mut Value) {
        let is_of_network = event["Type"] == "network";
        let Some(actor) = event.get_mut("Actor") else { return };
        if let Some(attributes) = actor.get_mut("Attributes") {
            remove_attachment_labels(attributes);
        }
        let name = actor["Attributes"]["name"].as_str().filter(|_| is_of_network);
        if let Some(network) = name.and_then(|it| self.behind(it)) {
            actor["ID"] = network.id.to_string().into();
            actor["Attributes"]["name"] = network.name.as_str().into();
            actor["Attributes"]["type"] = "overlay".into();
        }
    }
}
