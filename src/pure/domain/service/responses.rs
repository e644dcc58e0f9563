//! What the leader has found out about the responses that the clients of a service's routes get. `health/responses` decides
//! it, and the controller `responses` stores it.

use serde::{Deserialize, Serialize};

use super::{Service, VersionNumber};
use crate::route::responses::ErrorCount;
use crate::{TaskId, Timestamp};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ResponseStatus {
    /// The check of the newest version that the leader has seen.
    pub check: Option<ResponseCheck>,
    /// The service's routes on which most requests have failed for a minute.
    pub failing_routes: Vec<FailingRoute>,
}

/// The check whether a version of a service responds mostly with server errors.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ResponseCheck {
    pub version: VersionNumber,
    pub started_at: Timestamp,
    pub state: ResponseCheckState,
    /// The version's responses when the check got its state.
    pub responses: ResponseSummary,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ResponseCheckState {
    /// The monitor period has not ended, and nothing speaks against the version.
    Monitoring,
    /// Most requests fail, but too few or too briefly to decide. A rolling update waits.
    Suspect,
    /// The version works, or has got no request.
    Passed,
    /// Most requests fail, as they did before this version.
    AlreadyFailing,
    Failed,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ResponseSummary {
    pub count: ErrorCount,
    pub route: String,
    /// The task that has last responded with an error.
    pub task: Option<TaskId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct FailingRoute {
    pub since: Timestamp,
    /// The responses of a recent minute.
    pub responses: ResponseSummary,
}

impl Service {
    pub fn response_check(&self) -> Option<&ResponseCheck> {
        self.responses.check.as_ref().filter(|it| it.version == self.current)
    }

    pub fn response_check_state(&self) -> Option<ResponseCheckState> {
        self.response_check().map(|it| it.state)
    }
}
