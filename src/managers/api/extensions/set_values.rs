//! The routes that create a secret or config, or replace its value.

use std::collections::BTreeSet;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::Response;
use http::StatusCode;
use swarm_api_types::secrets_and_configs::{SetValueRequest, SetValueResponse};
use swarm_app::App;
use swarm_app::secrets_and_configs::random_value;
use swarm_app::secrets_and_configs::set_values::{NewValue, SetValueOutcome, set_value};
use swarm_domain::secret::{SecretOrConfigKind, Sensitive};
use swarm_domain::text::base64;

use crate::context::HandlerContext;
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::json_response::json;

/// `POST /x/v1/secrets/{name}/value`: sets the value of a secret.
pub(crate) async fn set_secret(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    set(&ctx.app, &req, SecretOrConfigKind::Secret, name, &body).await
}

/// `POST /x/v1/configs/{name}/value`: sets the value of a config.
pub(crate) async fn set_config(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    set(&ctx.app, &req, SecretOrConfigKind::Config, name, &body).await
}

/// `POST /x/v1/secrets/{name}/plan`: responds like a request that sets the value of a secret, and changes nothing.
pub(crate) async fn plan_secret(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let dry_run = ctx.app.for_dry_run(&BTreeSet::new()).await?;
    set(&dry_run, &req, SecretOrConfigKind::Secret, name, &body).await
}

/// `POST /x/v1/configs/{name}/plan`: responds like a request that sets the value of a config, and changes nothing.
pub(crate) async fn plan_config(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let dry_run = ctx.app.for_dry_run(&BTreeSet::new()).await?;
    set(&dry_run, &req, SecretOrConfigKind::Config, name, &body).await
}

async fn set(
    app: &App,
    req: &ApiRequest,
    kind: SecretOrConfigKind,
    name: String,
    body: &[u8],
) -> Result<Response, Error> {
    let SetValueRequest { stack, data, generate } = extract::decode_named(body, "value")?;
    if stack.as_ref().is_some_and(String::is_empty) {
        return Err(Error::bad_request(
            "the name of the stack is empty: give one, or omit the stack",
        ));
    }
    let data = match (data, generate) {
        (Some(text), false) => {
            base64::decode(&text).map_err(|error| Error::bad_request(format!("Data: {error}")))?
        }
        (None, true) => random_value(app),
        (Some(_), true) | (None, false) => {
            return Err(Error::bad_request("give either Data or Generate"));
        }
    };
    let value = NewValue { kind, stack, name, data: Sensitive::new(&data) };
    let SetValueOutcome { name, created, services, jobs, warnings } =
        set_value(app, &req.by, &value).await?;
    Ok(json(StatusCode::OK, &SetValueResponse { name, created, services, jobs, warnings }))
}
