//! `/x/v1/admission`: manages admission webhooks, and previews the changes of the mutating ones for a stack's plan.

use std::collections::BTreeSet;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use swarm_api_types::admission_webhooks::{
    AdmissionWebhookResponse, MutationPreviewRequest, MutationPreviewResponse,
    SetAdmissionWebhookRequest,
};
use swarm_api_types::stacks::DeployStepRejection;
use swarm_app::admission_webhooks;
use swarm_domain::Extra;
use swarm_domain::cluster::admission_webhook::AdmissionWebhook;
use swarm_domain::secret::Sensitive;

use crate::context::{HandlerContext, json};
use crate::docker::service_spec;
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::json_response::SnapshotResponse as _;

/// `GET /x/v1/admission/webhooks`: lists the admission webhooks.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let for_admins =
        |text: &str| if req.by.caller.is_admin() { text.to_owned() } else { String::new() };
    let shown = admission_webhooks::list(&read.view).iter().map(|it| AdmissionWebhookResponse {
        name: it.name.clone(),
        url: for_admins(&it.url),
        kind: it.kind,
        timeout: it.timeout,
        failure_policy: it.failure_policy,
        signed: !it.secret.expose().is_empty(),
        exempt_stack: for_admins(&it.exempt_stack),
    });
    Ok(read.json(&shown.collect::<Vec<_>>()))
}

/// `POST /x/v1/admission/webhooks`: adds an admission webhook, or replaces the one with the same name.
pub(crate) async fn set(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let request: SetAdmissionWebhookRequest = extract::typed(extract::json(&body, &[])?)?;
    let webhook = AdmissionWebhook {
        name: request.name,
        url: request.url,
        kind: request.kind,
        timeout: request.timeout.unwrap_or(AdmissionWebhook::DEFAULT_TIMEOUT),
        failure_policy: request.failure_policy,
        ca: request.ca,
        secret: Sensitive::new(request.secret.as_bytes()),
        exempt_stack: request.exempt_stack,
        extra: Extra::new(),
    };
    admission_webhooks::set(&ctx.app, &req.by, &webhook).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// `DELETE /x/v1/admission/webhooks/{name}`: removes an admission webhook.
pub(crate) async fn remove(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    admission_webhooks::remove(&ctx.app, &req.by, &name).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// `POST /x/v1/admission/preview`: sends service specs to the mutating webhooks as a dry run, and returns the changed ones.
pub(crate) async fn preview(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let request: MutationPreviewRequest = extract::decode_named(&body, "preview request")?;
    let app = ctx.app.for_dry_run(&BTreeSet::new()).await?;
    let mut response = MutationPreviewResponse::default();
    for body in &request.specs {
        let name = body["Name"].as_str().unwrap_or_default().to_owned();
        let changed = match service_spec::decode(body.to_string().as_bytes()) {
            Ok(spec) => {
                let preview = Box::pin(admission_webhooks::preview_mutation(&app, &req.by, spec));
                preview.await.map_err(|error| error.message)
            }
            Err(error) => Err(error.message),
        };
        match changed {
            Ok(spec) => response.specs.extend(spec),
            Err(message) => response.rejections.push(DeployStepRejection { name, message }),
        }
    }
    Ok(json(StatusCode::OK, &response))
}
