//! `/x/v1/registry-auth`: updates the credentials of all services that use images from one registry.

use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use swarm_api_types::services::RegistryAuthResponse;
use swarm_app::services::credentials;

use crate::context::{HandlerContext, json};
use crate::error::Error;
use crate::protocol::extract::ApiRequest;

/// `POST /x/v1/registry-auth`: replaces the stored credentials for an image registry with those in the header
/// `X-Registry-Auth`, in the services that use that registry.
pub(crate) async fn renew(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let missing =
        "X-Registry-Auth: the header must contain credentials that include `serveraddress`";
    let auth = req.registry_auth.ok_or_else(|| Error::bad_request(missing))?;
    let registry = auth.registry().ok_or_else(|| Error::bad_request(missing))?;
    let services = credentials::renew(&ctx.app, &req.by.caller, &registry, &auth).await?;
    let git_sources =
        credentials::renew_git_sources(&ctx.app, &req.by.caller, &registry, &auth).await?;
    Ok(json(StatusCode::OK, &RegistryAuthResponse { services, git_sources }))
}
