//! The bodies of the routes below `/x/v1/stacks/{name}` that record and read the history of a stack.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use swarm_domain::stack::{
    DeployFile, DeployNumber, DeployOutcome, DeploySource, ServiceChanges, StackSnapshot,
};

/// The request of `POST /x/v1/stacks/{name}/deploy`, which adds a running deployment to the history of a stack.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct BeginDeployRequest {
    pub source: DeploySource,
    /// The stack files of the deployment; `None` if they are too large to be stored.
    pub files: Option<Vec<DeployFile>>,
    /// The number of the stack's newest deployment when this one was planned; 0 if there was none.
    pub planned_after: DeployNumber,
}

/// The response to `POST /x/v1/stacks/{name}/deploy`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct BeginDeployResponse {
    pub number: DeployNumber,
}

/// The response to `GET /x/v1/stacks/{name}/history`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StackHistoryResponse {
    /// The stack's recorded deployments, oldest first; empty if the stack does not exist.
    pub deploys: Vec<DeploySummary>,
    /// The deployment whose stored files describe the stack as it is now, apart from changes that were made by other means.
    pub files_of: Option<DeployNumber>,
    /// The stored variables that were removed since that deployment, and that its services may still have.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub removed_variables: BTreeSet<String>,
}

/// The response to `GET /x/v1/deploys`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RecentDeploysResponse {
    /// The deployments, newest first.
    pub deploys: Vec<RecentDeploy>,
}

/// A deployment with the name of its stack.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RecentDeploy {
    pub stack: String,
    #[serde(flatten)]
    pub deploy: DeploySummary,
}

/// One deployment in the history of a stack, without its files and service specs.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DeploySummary {
    pub number: DeployNumber,
    /// Who or what made the change: accounts, local users, a git source or `update policy`. It is empty if that is not known.
    pub author: String,
    /// When the deployment began, in RFC 3339.
    pub started_at: String,
    /// When the deployment's outcome became known, in RFC 3339.
    pub finished_at: Option<String>,
    pub source: DeploySource,
    pub changes: ServiceChanges,
    pub outcome: DeployOutcome,
    /// Why the deployment did not succeed, or what limits its success. The reason of a failure is masked for callers who may
    /// not deploy the stack.
    pub reason: String,
    /// Whether the deployment's client has not made all its changes yet.
    pub is_applying: bool,
    pub has_files: bool,
}

/// Returns the number of the last deployment before the given one that was not rolled back.
pub fn last_in_effect(deploys: &[DeploySummary], before: DeployNumber) -> Option<DeployNumber> {
    let is_in_effect = |it: &&DeploySummary| {
        it.number < before && it.outcome != DeployOutcome::RolledBack && !it.is_applying
    };
    deploys.iter().rfind(is_in_effect).map(|it| it.number)
}

/// The response to `GET /x/v1/stacks/{name}/history/{number}`, and to `GET /x/v1/stacks/{name}/current` for the stack as
/// it is now.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StackSnapshotResponse {
    pub snapshot: StackSnapshot,
    /// The reasons why services cannot be rolled back to this snapshot, by service name.
    pub obstacles: BTreeMap<String, Vec<String>>,
    /// With `?since=N`: the services whose specs differ from those of deployment N, also in values that the caller may not see.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changed_services: Vec<String>,
}

/// The note for a service whose only differences are in values that are masked for the caller.
pub const HIDDEN_DIFFERENCE_NOTE: &str = "it differs in a value that your role may not see";

/// The response to `GET /x/v1/stacks/{name}/history/{number}/files`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DeployFilesResponse {
    pub files: Vec<DeployFile>,
}
