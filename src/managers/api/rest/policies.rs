//! `/api/scaling/policies`: the autoscaling policies of services.

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::Response;
use http::StatusCode;
use serde_json::{Value, json};
use swarm_app::services::scaling;
use swarm_domain::Service;
use swarm_domain::service::autoscale::Autoscale;

use super::empty_ok;
use crate::context::HandlerContext;
use crate::error::Error;
use crate::lookup;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::json_response::SnapshotResponse as _;
use crate::protocol::schemas;

/// `GET /api/scaling/policies`: lists the autoscaling policies of all services.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let visible =
        read.view.user_services().filter(|it| req.by.caller.sees_service(&read.view, it.id));
    Ok(read.json(&visible.filter_map(|service| policy_json(service)).collect::<Vec<_>>()))
}

/// `GET /api/scaling/policies/{id}`: returns the autoscaling policy of a service.
pub(crate) async fn inspect(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let service = lookup::service(&read.view, &text)?;
    let policy = policy_json(service).ok_or_else(|| {
        let text = format!("{} has no autoscaling policy", service.name);
        Error::new(StatusCode::NOT_FOUND, text)
    })?;
    Ok(read.json(&policy))
}

fn policy_json(service: &Service) -> Option<Value> {
    let mut policy = json!(service.autoscale.as_ref()?);
    policy["Service"] = service.name.clone().into();
    Some(policy)
}

/// `POST /api/scaling/policies`: sets the autoscaling policy of the service that the request body names.
pub(crate) async fn create(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let mut policy = extract::json(&body, schemas::POLICY)?;
    let service = policy.as_object_mut().and_then(|members| members.remove("Service"));
    let Some(Value::String(service)) = service else {
        return Err(Error::bad_request("invalid Service: the name of a service is expected"));
    };
    scaling::enable_autoscaling(&ctx.app, &req.by, &service, extract::typed(policy)?).await?;
    Ok(empty_ok())
}

/// Returns an example autoscaling policy for the OpenAPI document, without a service name.
pub(crate) fn rule() -> Value {
    json!(Autoscale { min: 2, cpu: Some(70), ..Autoscale::up_to(10) })
}

/// Returns an example autoscaling policy for the OpenAPI document, including a service name.
pub(crate) fn example() -> Value {
    let mut policy = rule();
    policy["Service"] = "web".into();
    policy
}
