//! `/x/v1/users`: accounts, their grants and keys.

use std::time::Duration;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use swarm_api_types::accounts::{
    AccountKeyResponse, AccountResponse, AuthorizationResponse, CreateAccountRequest,
    CreatedAccount, IssueKeyRequest, IssuedCredential, RemoteApiAccessDetails,
    UpdateAccountRequest,
};
use swarm_app::access::accounts::{
    self, AccessKeySecret, AccountUpdate, CreateKeyRequest, RemoteApiConnectionInfo, access,
};
use swarm_app::access::authorization;
use swarm_app::routes::dashboard_route;
use swarm_domain::Timestamp;
use swarm_domain::access::{AccessKey, Account};

use super::super::route_entry::{ApiRouteTable, RouteAccessRule};
use crate::context::{HandlerContext, json};
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::json_response::SnapshotResponse as _;

/// `GET /x/v1/users`: lists the user accounts.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let now = ctx.deps.env.clock.now();
    let current_key = req.by.actor.as_ref().map_or("", |actor| actor.key.as_str());
    let shown: Vec<_> =
        access(&read.view).accounts.iter().map(|it| account(it, now, current_key)).collect();
    Ok(read.json(&shown))
}

fn account(it: &Account, now: Timestamp, current_key: &str) -> AccountResponse {
    let key = |key: &AccessKey| AccountKeyResponse {
        id: key.id().to_owned(),
        kind: key.kind,
        from: key.from.to_string(),
        until: key.until.to_string(),
        ended: now > key.until,
        expires_soon: key.expires_soon(now),
        current: key.id() == current_key,
    };
    AccountResponse {
        name: it.name.clone(),
        program: it.program,
        disabled: it.disabled,
        suspended: it.is_suspended(),
        grants: it.grants.clone(),
        keys: it.keys.iter().map(key).collect(),
    }
}

/// `POST /x/v1/users`: creates an account without any permissions.
pub(crate) async fn create(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let CreateAccountRequest { name, program } = extract::typed(extract::json(&body, &[])?)?;
    let new = Account { name, program, ..Account::default() };
    accounts::create(&ctx.app, &req.by, &new).await?;
    Ok(json(StatusCode::CREATED, &CreatedAccount { name: new.name }))
}

/// `DELETE /x/v1/users/{name}`: removes an account and invalidates its access keys.
pub(crate) async fn remove(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    accounts::remove(&ctx.app, &req.by, &name).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// `POST /x/v1/users/{name}/update`: updates an account.
pub(crate) async fn update(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let UpdateAccountRequest { disabled, grant, revoke } =
        extract::typed(extract::json(&body, &[])?)?;
    let request = AccountUpdate { disabled, grant, revoke };
    accounts::update(&ctx.app, &req.by, &name, &request).await?;
    Ok(json(StatusCode::OK, &ctx.remote_api_port_status().await))
}

/// `POST /x/v1/users/{name}/keys`: creates an access key. This is the only response that contains its secret.
pub(crate) async fn create_key(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let IssueKeyRequest { kind, seconds, address } = extract::typed(extract::json(&body, &[])?)?;
    let request = CreateKeyRequest { kind, ttl: seconds.map(Duration::from_secs), address };
    let (key, secret, port) = accounts::create_key(&ctx.app, &req.by, &name, request).await?;
    let mut issued = IssuedCredential {
        id: key.id().to_owned(),
        token: String::new(),
        certificate: String::new(),
        key: String::new(),
        until: key.until.to_string(),
        connection: connection_details(&ctx, &port).await,
    };
    match secret {
        AccessKeySecret::Token(token) => issued.token = token,
        AccessKeySecret::Certificate(made) => {
            issued.key = String::from_utf8_lossy(made.key_pem.expose()).into_owned();
            issued.certificate = made.certificate_pem;
        }
    }
    Ok(json(StatusCode::CREATED, &issued))
}

/// Returns what a remote client needs to connect: the managers' addresses, their TLS API port and the CA certificate for
/// that port.
pub(super) async fn connection_details(
    ctx: &HandlerContext,
    port: &RemoteApiConnectionInfo,
) -> RemoteApiAccessDetails {
    RemoteApiAccessDetails {
        root: port.root_pem().to_owned(),
        managers: port.managers.iter().map(ToString::to_string).collect(),
        port: ctx.deps.control.access_port(),
        dashboard_host: dashboard_route::published_host(&ctx.app),
        status: ctx.remote_api_port_status().await,
    }
}

/// `DELETE /x/v1/users/{name}/keys/{key}`: revokes an access key of an account.
pub(crate) async fn remove_key(
    State(ctx): State<HandlerContext>,
    Path((name, id)): Path<(String, String)>,
    req: ApiRequest,
) -> Result<Response, Error> {
    accounts::remove_key(&ctx.app, &req.by, &name, &id).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// `GET /x/v1/users/{name}/may?method=POST&route=/services/{id}/update&id=web`: checks whether an account may make a
/// request, and names the missing permission if not.
pub(crate) async fn check_access(
    State(ctx): State<HandlerContext>,
    Extension(table): Extension<ApiRouteTable>,
    Path(name): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let [method, route, id] =
        ["method", "route", "id"].map(|name| req.params.get(name).unwrap_or_default());
    let RouteAccessRule { permission, scope, .. } = table.access_rule(method, route);
    let refused =
        authorization::denial_reason(&read.view, &req.by.caller, &name, permission, scope, id)?;
    Ok(read.json(&AuthorizationResponse {
        may: refused.is_none(),
        reason: refused.unwrap_or_default(),
    }))
}
