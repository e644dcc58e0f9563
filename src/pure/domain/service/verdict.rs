//! The verdict on whether a change of a service has worked. Only `health/verdict` decides it; commands, libraries, the history of
//! stacks and alerts show it.

use serde::{Deserialize, Serialize};

use super::ServiceSpec;
use super::update_cause::RollbackOrigin;
use crate::stack::labels::LABEL_HOOK;
use crate::task::error_line::{error_line, last_line};
use crate::{Nanos, TaskId, Timestamp};

/// The member `Verdict` of a service in the API.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceVerdict {
    /// The verdict on the spec that the service has now.
    #[serde(flatten)]
    pub current: Verdict,
    /// The verdict on the update that the service's policy has undone, if that has given it its spec.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reverted_update: Option<Verdict>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollback_origin: Option<RollbackOrigin>,
    /// When the caller's wait has begun. Timeouts and the monitor period count from no earlier time.
    pub since: Timestamp,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Verdict {
    pub state: VerdictState,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<VerdictCause>,
    /// The cause as a sentence; empty without one.
    pub message: String,
    /// The task whose output tells more about the cause.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<TaskFailure>,
    pub convergence: Convergence,
    pub monitor_left: Nanos,
}

/// The verdict on several services is the last of their variants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum VerdictState {
    Succeeded,
    /// All replicas run the version, but not for long enough.
    Monitoring,
    /// Some replicas do not run the version yet.
    #[default]
    Pending,
    /// The version cannot start until an operator removes the cause.
    Blocked,
    Failed,
    /// A later change has replaced the version.
    Superseded,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum VerdictCause {
    /// Tasks wait for a node, a volume or another resource.
    Obstacle,
    CrashLoop,
    /// Tasks exit at once with status 0, and are restarted.
    EarlyExits,
    /// A task has ended without success, and is not replaced.
    NoMoreAttempts,
    NoProgress,
    UpdatePaused,
    RollbackPaused,
    RolledBack,
    /// The tasks do not accept the requests of their route.
    RouteUnreachable,
    /// Most requests get a status from 500 on. With a success, they did so before the change too.
    ServerErrors,
    /// The change has succeeded, but no request has tested it.
    NoRequests,
    /// A cause that only a later release knows.
    #[serde(other)]
    Other,
}

/// How far the replicas have come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Convergence {
    #[default]
    Partial,
    /// All run the current version, and the rolling update still monitors them.
    Updating,
    Running,
    /// All have run to completion.
    Completed,
}

/// How a task has failed, in the parts from which the message is made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct TaskFailure {
    #[serde(rename = "ID")]
    pub id: TaskId,
    /// The task's replica, such as `web.2`.
    pub name: String,
    pub symptom: Symptom,
    pub error: String,
    /// What its failed health check, probe or hook has printed.
    pub check_output: String,
    /// The end of the message, such as `, so its update is paused`.
    pub consequence: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Symptom {
    /// The task has no container, and so no output.
    NotStarted,
    Ended,
    NotReady,
    ServerErrors,
}

impl Verdict {
    pub fn new(state: VerdictState, cause: VerdictCause, message: String) -> Self {
        Self { state, cause: Some(cause), message, ..Self::default() }
    }

    pub fn of_failed_task(cause: VerdictCause, subject: &str, task: TaskFailure) -> Self {
        let message = task.describe(subject, &[]);
        Self { task: Some(task), ..Self::new(VerdictState::Failed, cause, message) }
    }

    /// Whether the change has not worked, and waiting will not change that.
    pub fn is_failure(&self) -> bool {
        self.state >= VerdictState::Blocked
    }

    /// Whether a deployment that leaves the service as it is depends on it. A service that works does not hold it up.
    pub fn concerns_unchanged_service(&self) -> bool {
        let is_about_requests =
            matches!(self.cause, Some(VerdictCause::RouteUnreachable | VerdictCause::ServerErrors));
        self.convergence < Convergence::Running
            || is_about_requests && self.state != VerdictState::Succeeded
    }

    /// Returns the message in the task's own words. `output` has the last lines of [`Self::task`].
    pub fn describe(&self, subject: &str, output: &[String]) -> String {
        self.task.as_ref().map_or_else(|| self.message.clone(), |it| it.describe(subject, output))
    }
}

impl TaskFailure {
    fn describe(&self, subject: &str, output: &[String]) -> String {
        let Self { symptom, error, check_output, consequence, .. } = self;
        let what = match symptom {
            Symptom::NotStarted => format!("could not be started ({error})"),
            Symptom::Ended | Symptom::NotReady if !check_output.is_empty() => {
                format!("failed its check with \"{check_output}\" ({error})")
            }
            Symptom::Ended => match error_line(output).or_else(|| last_line(output)) {
                Some(line) => format!("ended with \"{line}\" ({error})"),
                None => format!("ended ({error})"),
            },
            // The last line of a server that runs is usually from its access log.
            Symptom::NotReady | Symptom::ServerErrors => {
                let logged = error_line(output).map(|line| format!("logged \"{line}\" and "));
                format!("{}{error}", logged.unwrap_or_default())
            }
        };
        format!("{subject} {what}{consequence}")
    }
}

#[doc(hidden)]
impl ServiceSpec {
    /// Names the service as the subject of a verdict's message.
    pub fn verdict_subject(&self) -> String {
        if self.labels.contains_key(LABEL_HOOK) {
            format!("the hook {}", self.name)
        } else if self.mode.is_job() {
            format!("the job {}", self.name)
        } else {
            format!("service {}", self.name)
        }
    }
}
