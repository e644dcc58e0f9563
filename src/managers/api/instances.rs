//! `/api/services/register` and `DELETE /api/services/{id}`: services with instances outside of the
//! cluster.

mod body;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use serde_json::{Map, Value, json};
use swarm_app::services::instances;
use swarm_domain::service::instance::InstanceHealth;
use swarm_domain::{Service, TaskId, TaskState};

use super::context::{HandlerContext, json};
use super::error::Error;
use crate::protocol::extract::ApiRequest;

/// `POST /api/services/register`: registers an instance of an external service, or renews its registration.
pub(super) async fn register(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let (registration, alias) = body::decode(&body)?;
    let id = instances::register(&ctx.app, &req.by, &registration, &alias).await?;
    let mut response =
        json!({ "ID": id.to_string(), "Name": registration.name, "Address": registration.address });
    if !alias.id.is_empty() {
        response["InstanceID"] = alias.id.into();
    }
    Ok(json(StatusCode::OK, &response))
}

/// `GET /api/services/{id}`: returns the service with that ID. If the ID is that of a registered instance of an external
/// service, returns that external service.
pub(super) async fn inspect(
    State(ctx): State<HandlerContext>,
    Path(mut text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let view = ctx.read(&req).await?.view;
    if view.service_named(&text).is_none()
        && let Some((service, _)) = instances::with_id(&view, &text)
    {
        req.by.caller.authorize_read(&view, service.id)?;
        text = service.id.to_string();
    }
    crate::docker::services::inspect(State(ctx), Path(text), req).await
}

/// `DELETE /api/services/{id}`: deregisters the instance of an external service that has this ID, or else removes the
/// service with this name or ID. With `?address=`, deregisters the named service's instance at that address.
pub(super) async fn deregister(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    match req.params.get("address") {
        Some(address) => instances::deregister(&ctx.app, &req.by, &text, address).await?,
        None => instances::remove_instance_or_service(&ctx.app, &req.by, &text).await?,
    }
    Ok(StatusCode::OK.into_response())
}

/// Converts the registered instances of an external service to task JSON, so that `docker service ps` lists them.
pub(super) fn as_tasks(service: &Service) -> impl Iterator<Item = Value> + '_ {
    service.instances.iter().zip(1..).map(|(it, slot)| {
        let mut id = service.id.low_bytes();
        let at = it.at.ip().octets().into_iter().chain(it.at.port().to_be_bytes());
        id.iter_mut().zip(at).for_each(|(byte, more)| *byte ^= more);
        let state = match it.health {
            InstanceHealth::Healthy => TaskState::Running,
            InstanceHealth::Starting => TaskState::Starting,
            InstanceHealth::Unhealthy => TaskState::Failed,
        };
        let mut status = Map::new();
        status.insert("Timestamp".to_owned(), it.since.to_string().into());
        status.insert("State".to_owned(), state.as_str().into());
        status.insert("Message".to_owned(), it.health.as_str().into());
        if !it.message.is_empty() {
            status.insert("Err".to_owned(), it.message.clone().into());
        }
        json!({
            "ID": TaskId::from_bytes(id).to_string(),
            "Version": { "Index": service.meta.revision.0 },
            "CreatedAt": service.meta.created_at.to_string(),
            "UpdatedAt": it.since.to_string(),
            "Labels": it.registration.labels,
            "Spec": { "ContainerSpec": { "Image": it.registration.address } },
            "ServiceID": service.id.to_string(),
            "Slot": slot,
            "Status": status,
            "DesiredState": "running",
        })
    })
}

pub(super) fn addresses(service: &Service) -> String {
    let all: Vec<String> = service.instances.iter().map(|it| it.at.to_string()).collect();
    all.join(", ")
}
