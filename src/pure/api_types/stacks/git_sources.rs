//! The bodies below `/x/v1/git-sources`, and the request with which the daemon has a checkout deployed.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use swarm_domain::cluster::stack_limits::StackPermission;
use swarm_domain::git_source::{
    GitCommit, GitPauseReason, GitSourceSpec, GitSourceStatus, MissingInput, UnfinishedDeploys,
};

/// The maximum size of a webhook request's body, in bytes.
pub const MAX_WEBHOOK_BYTES: usize = 1 << 20;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ApiGitSource {
    pub stack: String,
    /// The settings, with the values of the variables hidden.
    pub spec: GitSourceSpec,
    /// The account on whose rights the git source depends, if any.
    pub owner: Option<String>,
    /// The reason why the owner may no longer follow the repository, if that is so.
    pub denial: Option<String>,
    /// Whether the webhook is enabled.
    pub webhook: bool,
    /// The progress. The output and the error of a deployment are hidden from callers who may not deploy the stack.
    pub status: GitSourceStatus,
    /// The state in a few words, such as `paused` or `deployed 1f0e3dad`.
    pub state: String,
}

/// The response of `GET /x/v1/git-sources`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct GitSourcesResponse {
    pub sources: Vec<ApiGitSource>,
}

/// The response of a request that makes the leader check a repository.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct GitCheckResponse {
    /// The number that the git source's `CompletedCheck` reaches when the check and its deployment have finished.
    pub check: u64,
}

/// The body of `POST /x/v1/git-sources/{name}/allow`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct GitAllowRequest {
    /// The permissions that the admin has reviewed. A newer commit may need others.
    pub permissions: BTreeSet<StackPermission>,
}

/// The body of `POST /x/v1/git-sources/{name}/pause`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct GitPauseRequest {
    pub reason: GitPauseReason,
}

/// The response of `POST /x/v1/git-sources/{name}/webhook-secret`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct GitWebhookSecretResponse {
    /// The new secret, which is never shown again.
    pub secret: String,
    /// The addresses of the managers, each of which accepts the webhook on its remote API port.
    pub managers: Vec<std::net::IpAddr>,
    /// The remote API port of the manager that responds; 0 if it is disabled, or the manager is of an older release.
    #[serde(default)]
    pub port: u16,
    /// The host name of the published dashboard, which also accepts the webhook, and has a trusted certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dashboard_host: Option<String>,
    #[serde(flatten)]
    pub status: crate::accounts::RemoteApiPortStatus,
}

/// The request to deploy a checked-out commit, which the sandbox of a git job passes to the command line's code.
#[derive(Clone, Debug)]
pub struct CheckoutDeployRequest {
    pub stack: String,
    pub spec: GitSourceSpec,
    pub commit: GitCommit,
    /// The changes of the superseded and interrupted deployments before this one.
    pub unfinished: UnfinishedDeploys,
    pub socket: PathBuf,
    /// The maximum size of all images that the deployment builds, in bytes.
    pub image_bytes_max: u64,
}

/// The result of deploying a checked-out commit.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CheckoutDeployResult {
    /// The reason why the deployment failed; absent if it succeeded.
    pub error: Option<String>,
    /// The values and nodes that the commit needs, and that the cluster lacked.
    pub missing_inputs: BTreeSet<MissingInput>,
    /// The permissions that the commit needs, and that the stack lacked.
    pub missing_permissions: BTreeSet<StackPermission>,
}
