//! The bodies of `POST /x/v1/services/{id}/plan` and `POST /x/v1/services/{id}/apply`.

use serde::{Deserialize, Serialize};

use crate::domain::service::action::ServiceAction;
use crate::domain::service::changes::FieldChange;

/// The body of a request to plan or to apply an action on a service.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub(crate) struct ServiceActionBody {
    pub(crate) action: ServiceAction,
    /// The version of the service on which the user has based the action. The request is refused if the service has
    /// changed since. Without a version, the action applies to the current one.
    #[serde(default)]
    pub(crate) version: Option<u64>,
}

/// The response to `POST /x/v1/services/{id}/plan`: what an action would do.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServiceActionPlanResponse {
    /// The version of the service from which the plan was made.
    pub(crate) version: u64,
    /// The consequences of the action, as sentences.
    pub(crate) effects: Vec<String>,
    /// The consequences that the user may not expect, as sentences.
    pub(crate) warnings: Vec<String>,
    /// The fields of the service's spec that change.
    pub(crate) changes: Vec<FieldChange>,
}

/// The response to `POST /x/v1/services/{id}/apply`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServiceActionResponse {
    pub(crate) warnings: Vec<String>,
}
