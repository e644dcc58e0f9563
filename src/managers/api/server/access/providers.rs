//! `/x/v1/providers`: manages OIDC identity providers and the grants for their users.

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use swarm_api_types::accounts::{
    CreateIdentityProviderRequest, CreatedIdentityProvider, IdentityProviderResponse,
    UpdateIdentityProviderRequest,
};
use swarm_app::access::accounts::{self, ProviderUpdate, access};
use swarm_domain::access::IdentityProvider;
use swarm_domain::secret::Sensitive;

use super::users::connection_details;
use crate::context::{HandlerContext, json};
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::json_response::SnapshotResponse as _;

/// `GET /x/v1/providers`: lists the OIDC identity providers.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let shown = access(&read.view).providers.into_iter().map(|it| IdentityProviderResponse {
        name: it.name,
        issuer: it.issuer,
        audience: it.audience,
        client: it.client,
        scopes: it.scopes,
        grants: it.grants,
        suspended: it.suspended,
    });
    Ok(read.json(&shown.collect::<Vec<_>>()))
}

/// `POST /x/v1/providers`: adds an identity provider without any grants.
pub(crate) async fn create(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let request: CreateIdentityProviderRequest = extract::typed(extract::json(&body, &[])?)?;
    let new = IdentityProvider {
        name: request.name,
        issuer: request.issuer,
        audience: request.audience,
        client: request.client,
        scopes: request.scopes,
        secret: Sensitive::new(request.secret.as_bytes()),
        ..IdentityProvider::default()
    };
    let port = accounts::add_provider(&ctx.app, &req.by, &new, request.address).await?;
    let shown = CreatedIdentityProvider {
        name: new.name,
        connection: connection_details(&ctx, &port).await,
    };
    Ok(json(StatusCode::CREATED, &shown))
}

/// `DELETE /x/v1/providers/{name}`: removes an identity provider and invalidates its sessions.
pub(crate) async fn remove(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    accounts::remove_provider(&ctx.app, &req.by, &name).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// `POST /x/v1/providers/{name}/update`: updates an identity provider and its grants.
pub(crate) async fn update(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let request: UpdateIdentityProviderRequest = extract::typed(extract::json(&body, &[])?)?;
    let request = ProviderUpdate {
        audience: request.audience,
        client: request.client,
        scopes: request.scopes,
        secret: request.secret.map(|secret| Sensitive::new(secret.as_bytes())),
        grant: request.grant,
        revoke: request.revoke,
        enable: request.enable,
    };
    accounts::update_provider(&ctx.app, &req.by, &name, &request).await?;
    Ok(json(StatusCode::OK, &ctx.remote_api_port_status().await))
}
