//! `/secrets` and `/configs`. The two kinds of object differ only in that the data of a secret is never returned.

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use http::header::USER_AGENT;
use http::{HeaderMap, StatusCode};
use serde_json::{Value, json};
use swarm_app::Caller;
use swarm_app::secrets_and_configs::{
    self, HIDDEN_CONSUMER, SecretOrConfigRemovalMode, SecretOrConfigRequest,
};
use swarm_domain::SecretId;
use swarm_domain::access::{SHARED, STACK};
use swarm_domain::secret::SecretOrConfigKind;
use swarm_domain::text::base64;
use swarm_state::{ObjectKey, SecretOrConfig, SecretOrConfigConsumer, View};

use super::convert;
use crate::context::{HandlerContext, json};
use crate::error::Error;
use crate::lookup;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::filter::FilterMap;
use crate::protocol::json_response::SnapshotResponse as _;
use crate::protocol::schemas;

/// The filter keys that `GET /secrets` and `GET /configs` accept.
const FILTERS: [&str; 4] = ["id", "label", "name", "names"];

fn matches(filters: &FilterMap, object: &SecretOrConfig) -> bool {
    let spec = object.spec();
    // Every client's `stack rm` removes what this filter lists, and set values must outlast it.
    let lists_stack = matches!(filters.values("label"), [only] if only.split_once('=').is_some_and(|it| it.0 == STACK));
    filters.prefix("id", &[&object.key().id_text()])
        && filters.prefix("name", &[&spec.name])
        && filters.any("names", |name| name == spec.name)
        && filters.labels("label", &spec.labels)
        && !(lists_stack && object.set_value().is_some())
}

fn shown(object: &SecretOrConfig) -> Value {
    match object {
        SecretOrConfig::Secret(secret) => convert::secret(secret),
        SecretOrConfig::Config(config) => convert::config(config),
    }
}

/// Returns an entry for a name that only stacks have. `docker stack deploy` looks up external names without naming its stack, and
/// stops if one is missing. The entry's ID is that of no object: the service gets its stack's own value when it is stored.
fn placeholder(all: &[SecretOrConfig], caller: &Caller, name: &str) -> Option<Value> {
    let is_visible = |it: &&SecretOrConfig| {
        caller.sees(&it.spec().labels) || it.spec().labels.contains_key(SHARED)
    };
    if all.iter().filter(is_visible).any(|it| it.spec().name == name) {
        return None;
    }
    let own = all
        .iter()
        .filter(is_visible)
        .find(|it| it.external_name().is_some_and(|it| it.1 == name))?;
    let mut entry = shown(own);
    entry["ID"] = json!(SecretId::from_bytes([0; 16]));
    entry["Spec"] = json!({"Name": name, "Labels": own.spec().labels});
    Some(entry)
}

async fn list(
    ctx: &HandlerContext,
    req: &ApiRequest,
    headers: &HeaderMap,
    kind: SecretOrConfigKind,
) -> Result<Response, Error> {
    let filters = FilterMap::only(&req.params, &FILTERS)?;
    let read = ctx.read(req).await?;
    let all = read.view.secrets_or_configs(kind);
    let listed = |object: &SecretOrConfig| {
        let mut entry = shown(object);
        // Only an admin's deployment can confirm it.
        if object.is_unconfirmed() && req.by.caller.is_admin() {
            entry["Unconfirmed"] = true.into();
        }
        entry
    };
    let mut entries: Vec<_> = all.iter().filter(|it| matches(&filters, it)).map(listed).collect();
    let is_docker =
        headers.get(USER_AGENT).is_some_and(|it| it.as_bytes().starts_with(b"Docker-Client/"));
    if is_docker && filters.clone().without("name") == FilterMap::default() {
        entries.extend(
            filters.values("name").iter().filter_map(|it| placeholder(&all, &req.by.caller, it)),
        );
    }
    Ok(read.json(&entries))
}

pub(crate) fn decode(body: &[u8]) -> Result<SecretOrConfigRequest, Error> {
    let mut value = extract::json(body, schemas::SECRET_OR_CONFIG)?;
    let data = value.as_object_mut().and_then(|members| {
        members.remove("version");
        members.remove("Data")
    });
    let data = match data {
        None => None,
        Some(Value::String(text)) => Some(base64::decode(&text).map_err(Error::bad_request)?),
        Some(_) => return Err(Error::bad_request("Data: a base64-encoded string is expected")),
    };
    let generate =
        value.as_object_mut().and_then(|it| it.remove("Generate")) == Some(Value::Bool(true));
    if generate && data.is_some() {
        return Err(Error::bad_request("give either Data or Generate"));
    }
    Ok(SecretOrConfigRequest { spec: extract::typed(value)?, data, generate })
}

fn removal(req: &ApiRequest) -> Result<SecretOrConfigRemovalMode, Error> {
    Ok(if req.params.strict_bool("force")? {
        SecretOrConfigRemovalMode::Forced
    } else {
        SecretOrConfigRemovalMode::IfUnused
    })
}

/// Adds `UsedBy` to a secret or config, if the client asks for it with `?users=true`.
fn with_users(
    mut shown: Value,
    req: &ApiRequest,
    view: &View,
    key: ObjectKey,
    users: impl FnOnce() -> Vec<SecretOrConfigConsumer>,
) -> Result<Value, Error> {
    if req.params.strict_bool("users")? {
        let user = |it: &SecretOrConfigConsumer| {
            let is_visible = req.by.caller.sees_consumer(view, it);
            let text = if is_visible { it.to_string() } else { HIDDEN_CONSUMER.to_owned() };
            json!({"Text": text, "TakesAnyReplacement": it.takes_any_replacement()})
        };
        shown["UsedBy"] = users().iter().chain(&view.history_consumer(key)).map(user).collect();
    }
    Ok(shown)
}

/// `GET /secrets`: lists the secrets, without their data.
pub(crate) async fn list_secrets(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    headers: HeaderMap,
) -> Result<Response, Error> {
    list(&ctx, &req, &headers, SecretOrConfigKind::Secret).await
}

/// `GET /secrets/{id}`: returns one secret, without its data.
pub(crate) async fn inspect_secret(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let secret = lookup::secret(&read.view, &text)?;
    let users = || read.view.users_of_secret(secret, ctx.deps.env.clock.now());
    Ok(read.json(&with_users(
        convert::secret(secret),
        &req,
        &read.view,
        ObjectKey::Secret(secret.id),
        users,
    )?))
}

/// `POST /secrets/create`: creates a secret.
pub(crate) async fn create_secret(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    ctx.store()?;
    let id = secrets_and_configs::create_secret(&ctx.app, &req.by, decode(&body)?).await?;
    Ok(json(StatusCode::CREATED, &json!({ "ID": id.to_string() })))
}

/// `POST /secrets/{id}/update`: updates the labels of a secret.
pub(crate) async fn update_secret(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let version = req.params.version("secret")?;
    secrets_and_configs::update_secret_labels(&ctx.app, &req.by, &text, version, decode(&body)?)
        .await?;
    Ok(StatusCode::OK.into_response())
}

/// `DELETE /secrets/{id}`: removes a secret.
pub(crate) async fn remove_secret(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    secrets_and_configs::remove_secret(&ctx.app, &req.by, &text, removal(&req)?).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// `GET /configs`: lists the configs.
pub(crate) async fn list_configs(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    headers: HeaderMap,
) -> Result<Response, Error> {
    list(&ctx, &req, &headers, SecretOrConfigKind::Config).await
}

/// `GET /configs/{id}`: returns one config.
pub(crate) async fn inspect_config(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let config = lookup::config(&read.view, &text)?;
    let users = || read.view.users_of_config(config);
    Ok(read.json(&with_users(
        convert::config(config),
        &req,
        &read.view,
        ObjectKey::Config(config.id),
        users,
    )?))
}

/// `POST /configs/create`: creates a config.
pub(crate) async fn create_config(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    ctx.store()?;
    let id = secrets_and_configs::create_config(&ctx.app, &req.by, decode(&body)?).await?;
    Ok(json(StatusCode::CREATED, &json!({ "ID": id.to_string() })))
}

/// `POST /configs/{id}/update`: updates the labels of a config.
pub(crate) async fn update_config(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let version = req.params.version("config")?;
    secrets_and_configs::update_config_labels(&ctx.app, &req.by, &text, version, decode(&body)?)
        .await?;
    Ok(StatusCode::OK.into_response())
}

/// `DELETE /configs/{id}`: removes a config.
pub(crate) async fn remove_config(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    secrets_and_configs::remove_config(&ctx.app, &req.by, &text, removal(&req)?).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
