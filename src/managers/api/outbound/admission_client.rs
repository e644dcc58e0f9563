//! The HTTP client for admission webhooks: encodes and signs a review, and decodes the verdict.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response, StatusCode, header};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use swarm_app::admission_webhooks::{
    AdmissionReview, AdmissionVerdict, AdmissionWebhookClient, WebhookCallError,
};
use swarm_domain::ServiceSpec;
use swarm_domain::access::stack_of;
use swarm_domain::cluster::admission_webhook::{AdmissionWebhook, AdmissionWebhookKind};
use swarm_domain::text::hex;
use swarm_env::{Env, crypto};

use super::oidc_client::NodeControlWithHttp;
use crate::docker::service_spec;

/// The request header with the HMAC-SHA256 of the body, in the form that GitHub's webhooks use.
const SIGNATURE_HEADER: &str = "x-swarm-signature-256";

/// An admission webhook client that sends its requests through this node's [`NodeControlWithHttp`].
#[derive(Debug)]
pub(crate) struct HttpAdmissionClient {
    pub(crate) env: Env,
    pub(crate) control: Arc<dyn NodeControlWithHttp>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ReviewRequestBody<'a> {
    /// When the request was sent, in seconds since the Unix epoch, so that the webhook can refuse a replayed request.
    time: u64,
    operation: &'static str,
    account: &'a str,
    stack: &'a str,
    dry_run: bool,
    mutable: bool,
    spec: &'a ServiceSpec,
    old_spec: Option<&'a ServiceSpec>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ReviewResponseBody {
    allowed: bool,
    message: Option<String>,
    warnings: Option<Vec<String>>,
    spec: Option<Value>,
}

impl AdmissionWebhookClient for HttpAdmissionClient {
    fn review<'a>(
        &'a self,
        webhook: &'a AdmissionWebhook,
        review: &'a AdmissionReview,
    ) -> BoxFuture<'a, Result<AdmissionVerdict, WebhookCallError>> {
        Box::pin(async move {
            let time = self.env.clock.now().0 / 1_000_000_000;
            let request = encode(webhook, review, time).map_err(WebhookCallError::NoResponse)?;
            let response = self.control.request_admission_webhook(webhook, request).await;
            let response = response.map_err(WebhookCallError::NoResponse)?;
            decode(webhook, review, &response).map_err(WebhookCallError::InvalidResponse)
        })
    }
}

fn encode(
    webhook: &AdmissionWebhook,
    review: &AdmissionReview,
    time: u64,
) -> Result<Request<Bytes>, String> {
    let body = ReviewRequestBody {
        time,
        operation: review.operation.as_str(),
        account: &review.account,
        stack: stack_of(&review.spec.labels),
        dry_run: review.is_dry_run,
        mutable: review.is_mutable,
        spec: &review.spec,
        old_spec: review.old_spec.as_ref(),
    };
    let body = serde_json::to_vec(&body).map_err(|error| error.to_string())?;
    let mut request = Request::post(&webhook.url).header(header::CONTENT_TYPE, "application/json");
    if !webhook.secret.expose().is_empty() {
        let signature = hex::encode(&crypto::hmac(webhook.secret.expose(), &body));
        request = request.header(SIGNATURE_HEADER, format!("sha256={signature}"));
    }
    request.body(Bytes::from(body)).map_err(|error| error.to_string())
}

fn decode(
    webhook: &AdmissionWebhook,
    review: &AdmissionReview,
    response: &Response<Bytes>,
) -> Result<AdmissionVerdict, String> {
    if response.status() != StatusCode::OK {
        return Err(format!("the response has the status {} instead of 200", response.status()));
    }
    let body: ReviewResponseBody = serde_json::from_slice(response.body())
        .map_err(|error| format!("the response is not a valid verdict: {error}"))?;
    if !body.allowed {
        let message = body.message.filter(|it| !it.trim().is_empty());
        let message = message.unwrap_or_else(|| "no reason was given".to_owned());
        return Ok(AdmissionVerdict::Denied { message });
    }
    if body.spec.is_some() && webhook.kind == AdmissionWebhookKind::Validating {
        return Err(
            "the response has a Spec, but the webhook was not set with --mutating".to_owned()
        );
    }
    let spec = body.spec.filter(|_| review.is_mutable);
    let spec = spec.map(|it| service_spec::decode(it.to_string().as_bytes())).transpose();
    let spec = spec.map_err(|error| format!("the changed spec is invalid: {}", error.message))?;
    Ok(AdmissionVerdict::Allowed {
        spec: spec.map(Box::new),
        warnings: body.warnings.unwrap_or_default(),
    })
}
