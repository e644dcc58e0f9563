//! Redacts from responses what an account may not see: objects of other stacks, values of environment variables, driver
//! options, config data, credentials in labels and join tokens.
//!
//! In the error messages of tasks, passwords in mount options and URLs are hidden. Any other value is hidden only if its name
//! suggests a credential.

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use http::header;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use swarm_app::access::authorization::{self, PermissionScope, ResourceKind};
use swarm_domain::access::{Account, AccountOrigin, NO_LABELS, Permission};
use swarm_domain::collections::CollectMap as _;
use swarm_domain::secret::masking::{HIDDEN, masked_label, masked_variable};
use swarm_domain::{Labels, ServiceId};
use swarm_state::State;

use super::super::route_entry::RouteAccessRule;
use crate::error::Error;
use crate::protocol::extract;

/// The fields of a cluster and of its spec that every account may see; the others may hold URLs with passwords.
const PUBLIC_CLUSTER_FIELDS: [&str; 9] = [
    "ID",
    "Version",
    "CreatedAt",
    "UpdatedAt",
    "TLSInfo",
    "RootRotationInProgress",
    "DefaultAddrPool",
    "SubnetSize",
    "DataPathPort",
];
const PUBLIC_CLUSTER_SPEC_FIELDS: [&str; 8] = [
    "Name",
    "Labels",
    "Orchestration",
    "Raft",
    "Dispatcher",
    "TaskDefaults",
    "EncryptionConfig",
    "Policy",
];

/// Whether the responses to an account are redacted. Those to containers always are, also with the admin role.
pub(super) fn applies_to(account: &Account) -> bool {
    !account.is_admin() || account.origin == AccountOrigin::Containers
}

/// Removes from an API response the values that the caller's account may not see. Streams and plain text contain no
/// sensitive values and pass unchanged.
pub(super) async fn redact_response(
    account: &Account,
    state: &State,
    rule: RouteAccessRule,
    id: &str,
    response: Response,
) -> Response {
    let kind = response.headers().get(header::CONTENT_TYPE);
    let is_json = kind.is_some_and(|kind| kind == "application/json");
    let is_stream = matches!(rule.path, "/events" | "/distribution/{*rest}");
    if !is_json || !response.status().is_success() || is_stream {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    let value = axum::body::to_bytes(body, usize::MAX).await.ok();
    let value = value.and_then(|bytes| serde_json::from_slice::<Value>(&bytes).ok());
    let Some(mut value) = value else {
        return Error::internal("failed to redact the response").into_response();
    };
    redact_value(account, state, rule, id, &mut value);
    parts.headers.remove(header::CONTENT_LENGTH);
    Response::from_parts(parts, Body::from(format!("{value}\n")))
}

/// Returns a service spec, or a value that contains specs, as viewers see it. Responses that flatten or compare specs
/// start from this, because [`redact_response`] cannot recognize the values in them.
pub(crate) fn redacted<T: Serialize + DeserializeOwned>(specs: &T) -> Result<T, Error> {
    let mut value = serde_json::json!(specs);
    hide(&mut value);
    extract::typed(value).map_err(|_| Error::internal("failed to redact the response"))
}

/// Removes from a JSON value what the account may not see.
fn redact_value(
    account: &Account,
    state: &State,
    rule: RouteAccessRule,
    id: &str,
    value: &mut Value,
) {
    match rule.path {
        "/swarm" => redact_cluster(account, value),
        // The response has only specs that the account may deploy.
        "/x/v1/admission/preview" | "/services/create" | "/services/{id}/update" => return,
        "/info" => {
            if let Some(shown) = value.pointer_mut("/Swarm/Cluster") {
                redact_cluster(account, shown);
            }
        }
        _ => {}
    }
    // An account that may change an object must see all of it, or it would write the placeholders back.
    let may_change =
        |labels: Option<&Labels>| account.may(Permission::Deploy, labels, None).is_ok();
    let sees = |labels: &Labels| account.may(Permission::Read, Some(labels), None).is_ok();
    match (rule.scope, value) {
        (PermissionScope::Each(kind), Value::Array(items)) if rule.method == "GET" => items
            .retain_mut(|item| {
                let Some(labels) = labels(state, kind, item) else { return false };
                if !may_change(Some(&labels)) {
                    hide(item);
                }
                if sees(&labels) {
                    return true;
                }
                hide_users(item);
                authorization::is_shared(kind, &labels)
            }),
        (PermissionScope::One(kind), value) => {
            // The request was authorized against the same object.
            let labels = authorization::labels(state, kind, id).ok();
            if !labels.is_some_and(|labels| may_change(Some(labels))) {
                hide(value);
            }
            if !sees(labels.unwrap_or(NO_LABELS)) {
                hide_users(value);
            }
        }
        (PermissionScope::Stack, value) => {
            if !account.deploys_stack(id) {
                hide(value);
            }
        }
        (_, value) => {
            if !may_change(None) {
                hide(value);
            }
        }
    }
}

/// Removes the lists of containers and services that use a network, secret or config which is shared by all stacks,
/// because those containers and services may belong to stacks other than the caller's.
fn hide_users(value: &mut Value) {
    if let Some(members) = value.as_object_mut() {
        members.retain(|name, _| !matches!(name.as_str(), "Containers" | "Services" | "UsedBy"));
    }
}

/// Returns the labels of an object in a response; `None` if it is not a swarm object.
fn labels(state: &State, kind: ResourceKind, item: &Value) -> Option<Labels> {
    let text = |pointer: &str| item.pointer(pointer).and_then(Value::as_str);
    let labelled = |pointer: &str| {
        let labels = item.pointer(pointer).and_then(Value::as_object).into_iter().flatten();
        labels
            .filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())))
            .collect_map()
    };
    match kind {
        ResourceKind::Service | ResourceKind::Secret | ResourceKind::Config => {
            Some(labelled("/Spec/Labels"))
        }
        ResourceKind::Network => (text("/Scope") == Some("swarm")).then(|| labelled("/Labels")),
        ResourceKind::Task | ResourceKind::Container => {
            let service: Option<ServiceId> = text("/ServiceID").and_then(|id| id.parse().ok());
            Some(service.map_or(NO_LABELS, |id| state.labels_of_service(id)).clone())
        }
    }
}

/// Keeps only the public fields of a cluster. The join tokens are masked rather than removed, because clients expect
/// strings.
fn redact_cluster(account: &Account, value: &mut Value) {
    let Some(members) = value.as_object_mut() else { return };
    let had_tokens = members.contains_key("JoinTokens");
    let spec = members.remove("Spec");
    members.retain(|name, _| PUBLIC_CLUSTER_FIELDS.contains(&name.as_str()));
    if let Some(Value::Object(mut spec)) = spec {
        let expiry = spec.get("CAConfig").and_then(|it| it.get("NodeCertExpiry")).cloned();
        let stack_limits = spec.remove("Stacks");
        spec.retain(|name, _| PUBLIC_CLUSTER_SPEC_FIELDS.contains(&name.as_str()));
        spec.values_mut().for_each(hide);
        if let Some(Value::Array(mut limits)) = stack_limits {
            let sees = |stack: &str| account.may_in_stack(Permission::Read, stack).is_ok();
            limits.retain(|it| it["Name"].as_str().is_some_and(sees));
            spec.insert("Stacks".to_owned(), Value::Array(limits));
        }
        let expiry = expiry.map(|expiry| ("NodeCertExpiry".to_owned(), expiry));
        spec.insert("CAConfig".to_owned(), Value::Object(expiry.into_iter().collect()));
        members.insert("Spec".to_owned(), Value::Object(spec));
    }
    if had_tokens {
        let none = ["Worker", "Manager"].map(|role| (role.to_owned(), Value::from(HIDDEN)));
        members.insert("JoinTokens".to_owned(), Value::Object(Map::from_iter(none)));
    }
}

/// Masks the values of environment variables, driver options, config data and credentials in labels, wherever they
/// occur in a JSON value.
fn hide(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(hide),
        Value::Object(members) => {
            for (name, member) in members {
                match (name.as_str(), member) {
                    ("Env", Value::Array(all)) => all.iter_mut().for_each(|variable| {
                        if let Value::String(line) = variable {
                            *line = masked_variable(line);
                        }
                    }),
                    ("Labels", Value::Object(labels)) => {
                        for (key, label) in labels {
                            if let Value::String(text) = label {
                                *text = masked_label(key, text);
                            }
                        }
                    }
                    // The content of a config.
                    ("Data", Value::String(data)) => data.clear(),
                    ("Driver" | "DriverConfig" | "LogDriver", Value::Object(driver)) => {
                        let options = driver.get_mut("Options").and_then(Value::as_object_mut);
                        let options = options.into_iter().flat_map(|it| it.values_mut());
                        options.for_each(|option| *option = HIDDEN.into());
                    }
                    (_, other) => hide(other),
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
