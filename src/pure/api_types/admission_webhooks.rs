//! The bodies of the routes below `/x/v1/admission`.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use swarm_domain::cluster::admission_webhook::{AdmissionWebhookKind, WebhookFailurePolicy};
use swarm_domain::{Nanos, ServiceSpec};

use super::stacks::DeployStepRejection;

/// The request that adds an admission webhook, or replaces all settings of the one with the same name.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
#[expect(missing_debug_implementations, reason = "may hold a secret")]
pub struct SetAdmissionWebhookRequest {
    pub name: String,
    #[serde(rename = "URL")]
    pub url: String,
    pub kind: AdmissionWebhookKind,
    /// How long one call of the webhook may take; ten seconds if absent.
    pub timeout: Option<Nanos>,
    pub failure_policy: WebhookFailurePolicy,
    /// The root certificates for the webhook's endpoint, in PEM; empty for those of the managers' hosts.
    #[serde(rename = "CA")]
    pub ca: String,
    /// The key with which requests to the webhook are signed; empty for unsigned requests.
    pub secret: String,
    /// The stack that admins may change without a review by the webhook.
    pub exempt_stack: String,
}

/// An admission webhook in the response of `GET /x/v1/admission/webhooks`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AdmissionWebhookResponse {
    pub name: String,
    /// The URL of the webhook; empty for callers other than admins, because it may contain a token.
    #[serde(rename = "URL")]
    pub url: String,
    pub kind: AdmissionWebhookKind,
    pub timeout: Nanos,
    pub failure_policy: WebhookFailurePolicy,
    pub signed: bool,
    /// The stack that admins may change without a review; empty for none, and for callers other than admins.
    pub exempt_stack: String,
}

/// The request for a preview of what the mutating admission webhooks make of some service specs.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct MutationPreviewRequest {
    /// The service specs, as the bodies of the requests that would create or update the services.
    pub specs: Vec<Value>,
}

/// What the mutating admission webhooks make of some service specs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct MutationPreviewResponse {
    /// The specs that a webhook has changed, with their changes.
    pub specs: Vec<ServiceSpec>,
    /// The services whose specs were refused.
    pub rejections: Vec<DeployStepRejection>,
}
