//! The bodies of `POST /x/v1/services/{id}/plan` and `POST /x/v1/services/{id}/apply`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use swarm_domain::service::action::ServiceAction;
use swarm_domain::service::changes::FieldChange;
use swarm_domain::stack::StackSetting;

/// The body of a request to plan or to apply an action on a service.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct ServiceActionBody {
    pub action: ServiceAction,
    /// The version of the service on which the user has based the action. The request is refused if the service has
    /// changed since. Without a version, the action applies to the current one.
    #[serde(default)]
    pub version: Option<u64>,
}

/// The response to `POST /x/v1/services/{id}/plan`: what an action would do.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceActionPlanResponse {
    pub version: u64,
    /// The consequences of the action, as sentences.
    pub effects: Vec<String>,
    /// The consequences that the user may not expect, as sentences.
    pub warnings: Vec<String>,
    pub changes: Vec<FieldChange>,
    /// The settings of the service's stack with which its next deployment undoes the action; empty if the action lasts.
    pub undone_by: BTreeSet<StackSetting>,
}

/// The response to `POST /x/v1/services/{id}/apply`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceActionResponse {
    pub warnings: Vec<String>,
}
