//! The bodies of the routes below `/x/v1/secrets` and `/x/v1/configs`. Times are in RFC 3339 format.

use serde::{Deserialize, Serialize};
use swarm_domain::Labels;

/// A secret or config with its consumers, without its content.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct SecretOrConfigSummary {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    /// The stack of the secret or config; empty if it has none.
    pub stack: String,
    pub created_at: String,
    /// Whether an admin has shared the secret or config with all stacks.
    pub shared: bool,
    /// Whether the cluster creates and removes the secret by itself, for ACME certificates.
    pub managed: bool,
    /// The consumers of the secret or config that the caller may see.
    pub consumers: Vec<SecretOrConfigConsumerResponse>,
    /// Whether there may be further consumers. It is always true for a caller that sees the secret or config only because
    /// it is shared.
    pub consumers_hidden: bool,
}

/// The response to `GET /x/v1/secrets/{id}` and `GET /x/v1/configs/{id}`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct SecretOrConfigDetails {
    #[serde(flatten)]
    pub summary: SecretOrConfigSummary,
    pub labels: Labels,
    /// Whether the content is a template that is filled in for each task.
    pub template: bool,
    pub removal: SecretOrConfigRemoval,
    /// The content of a config, for a caller that may change the config. A secret never has this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<ConfigContent>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ConfigContent {
    pub bytes: usize,
    /// The content as text; `None` if it is binary data.
    pub text: Option<String>,
}

/// Whether the caller can remove a secret or config now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SecretOrConfigRemoval {
    /// Nothing depends on the secret or config now, though a rollback may.
    Possible,
    /// Labels or settings refer to the secret or config, so its removal needs `?force=true`.
    NeedsForce,
    /// Containers use the secret or config, so it cannot be removed.
    InUse,
    /// The caller lacks the permission to remove the secret or config.
    Forbidden,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct SecretOrConfigConsumerResponse {
    pub kind: SecretOrConfigConsumerKind,
    /// The name of the service, stack, volume or host that `kind` refers to; empty for the cluster's settings.
    pub name: String,
    /// Whether the consumer would stop working at once without the secret or config.
    pub current: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SecretOrConfigConsumerKind {
    /// The containers of a service get the secret or config.
    Service,
    /// Only the previous version of a service refers to the secret or config.
    PreviousVersion,
    /// A recorded deployment of a stack refers to the secret or config.
    StackHistory,
    VolumeBackups,
    ErrorPage,
    DefaultErrorPage,
    /// The secret has a valid TLS certificate for a host name of a route.
    Certificate,
    /// The secret is needed to order ACME certificates.
    Acme,
    /// The secret has the credentials of the git repository that a stack follows.
    GitSource,
    /// The CSI plugin of a cluster volume gets the secret.
    ClusterVolume,
}

/// The body of `POST /x/v1/secrets/{name}/value` and `POST /x/v1/configs/{name}/value`. It has either `Data` or `Generate`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct SetValueRequest {
    /// The stack that owns the value. Without one, the name is that of the object in the cluster.
    pub stack: Option<String>,
    /// The value, in base64.
    pub data: Option<String>,
    /// Whether the cluster chooses a random value.
    pub generate: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct SetValueResponse {
    /// The name of the secret or config in the cluster.
    pub name: String,
    pub created: bool,
    /// The names of the services that have the value once they have converged.
    pub services: Vec<String>,
    /// The names of the jobs, which get the value with their next run.
    pub jobs: Vec<String>,
    pub warnings: Vec<String>,
}

/// The field `SetValue` in Docker's JSON of a secret or config, which is present if its value was set or generated.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct SetValueStatus {
    /// Whether no file of the stack has defined the secret or config yet.
    pub precedes_file: bool,
}
