//! The request and response of `POST /x/v1/stacks/check`.

pub mod git_sources;
pub mod stack_history;
pub mod stack_jobs;
pub mod stack_limits;
pub mod stack_variables;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use swarm_domain::service::autoscale::Autoscale;

/// The maximum size, in bytes, of a request for the dry run of a stack deployment. The client skips the dry run for a
/// larger deployment.
pub const MAX_CHECK_BYTES: usize = 16 << 20;

/// The request body for the dry run of a stack deployment: the deployment's changes, in the order in which the client
/// would make them.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DeployCheckRequest {
    pub steps: Vec<DeployStep>,
    /// The stack that the steps change. Its other services get their warnings too.
    #[serde(default)]
    pub stack: Option<String>,
    /// The services whose steps get only the permissions of the stack's deployers, although an admin sends the request.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub as_deployer: BTreeSet<String>,
}

/// One step of a stack deployment: a change to one network, secret, config or service.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DeployStep {
    /// The name of the network, secret, config or service.
    pub name: String,
    pub change: DeployChange,
    /// Whether the update of a service returns to its previous spec, instead of storing the given one.
    #[serde(default)]
    pub is_rollback: bool,
}

/// The change that one step of a stack deployment makes to a network, secret, config or service. A JSON value in a
/// variant is the body of the Docker API request that makes the change.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum DeployChange {
    CreateNetwork(Value),
    CreateClusterVolume(Value),
    CreateSecret(Value),
    UpdateSecret(Value),
    CreateConfig(Value),
    UpdateConfig(Value),
    /// A stack deployment step that creates a service. Its spec refers by name to the secrets and configs that earlier
    /// steps create.
    CreateService(Value),
    UpdateService(Value),
    /// Sets or removes the autoscaling policy of a service.
    SetAutoscaling(Option<Autoscale>),
    RemoveService,
}

/// The steps of a deployment that the daemon would reject, and the warnings about the others.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DeployCheckResponse {
    pub rejections: Vec<DeployStepRejection>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<DeployStepWarning>,
}

/// A warning that a deployment would print about a service.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DeployStepWarning {
    pub name: String,
    pub message: String,
}

/// The error that a step of a deployment would get.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DeployStepRejection {
    /// The name of the network, secret, config or service that the rejected step would change.
    pub name: String,
    pub message: String,
}
