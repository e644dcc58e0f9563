//! What the cluster asks an admission webhook, and what the webhook answers.

use std::fmt::Debug;

use futures::future::BoxFuture;
use swarm_domain::ServiceSpec;
use swarm_domain::cluster::admission_webhook::AdmissionWebhook;

/// The calls that use cases make to admission webhooks.
pub trait AdmissionWebhookClient: Send + Sync + Debug {
    /// Asks a webhook for its verdict on a spec, within the webhook's timeout.
    fn review<'a>(
        &'a self,
        webhook: &'a AdmissionWebhook,
        review: &'a AdmissionReview,
    ) -> BoxFuture<'a, Result<AdmissionVerdict, WebhookCallError>>;
}

/// The kind of request that leads to a new spec of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdmissionOperation {
    Create,
    Update,
    Rollback,
    /// The spec is that of a one-off task (`swarm run`).
    Run,
}

impl AdmissionOperation {
    /// Returns the word for the operation in requests to webhooks.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Rollback => "rollback",
            Self::Run => "run",
        }
    }
}

/// A request to an admission webhook. Its specs contain no registry credentials.
#[derive(Clone, Debug)]
pub struct AdmissionReview {
    pub operation: AdmissionOperation,
    /// The name of the account that has submitted the spec; empty for a user on a manager's socket.
    pub account: String,
    /// Whether the spec is only checked for a plan, and will not be stored.
    pub is_dry_run: bool,
    /// Whether the cluster will apply a changed spec from the webhook's response.
    pub is_mutable: bool,
    pub spec: ServiceSpec,
    /// The spec that the service has now; `None` for a new service.
    pub old_spec: Option<ServiceSpec>,
}

#[derive(Clone, Debug)]
pub enum AdmissionVerdict {
    /// The webhook accepts the spec.
    Allowed {
        /// The validated spec that replaces the submitted one; `None` unless the review was mutable.
        spec: Option<Box<ServiceSpec>>,
        warnings: Vec<String>,
    },
    /// The webhook refuses the spec, for the reason in its message.
    Denied { message: String },
}

/// The reason why the call of an admission webhook gave no verdict.
#[derive(Clone, Debug, thiserror::Error)]
pub enum WebhookCallError {
    /// No complete response has arrived in time.
    #[error("{0}")]
    NoResponse(String),
    /// The response has an unexpected status or body.
    #[error("{0}")]
    InvalidResponse(String),
}
