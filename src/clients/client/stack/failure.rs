//! The message of a failed deployment, which begins with the first cause.

use anyhow::anyhow;
use swarm_domain::service::verdict::VerdictCause;
use swarm_domain::stack::DeployNumber;

use super::follow::DeployInterrupted;
use crate::awaited_version::SupersededError;

/// The error of a wait for the services of a stack.
#[derive(Debug, Default, thiserror::Error)]
#[error("{}", lines.join("\n"))]
pub(super) struct ServicesFailed {
    /// The failures in their order, and what has followed from them.
    pub(super) lines: Vec<String>,
    /// `None` if the wait has only timed out.
    pub(super) first_cause: Option<VerdictCause>,
    /// The first failure, without the pause of its update, which a rollback ends.
    pub(super) first_failure: String,
    /// Where to learn more about the first failure.
    pub(super) advice: Option<String>,
}

/// Adds what has followed from the failure of a wait, after its cause.
pub(super) fn with_effect(mut error: anyhow::Error, effect: String) -> anyhow::Error {
    if let Some(failed) = error.downcast_mut::<ServicesFailed>() {
        failed.lines.push(effect);
    }
    error
}

/// Whether a deployment has ended with this error before it could succeed or fail.
pub(super) fn is_interruption(error: &anyhow::Error) -> bool {
    error.is::<DeployInterrupted>() || error.is::<SupersededError>()
}

/// Puts the words "Deploy 4 failed" before the cause. A deployment has no number if the history does not record it.
pub(super) fn with_heading(error: anyhow::Error, number: Option<DeployNumber>) -> anyhow::Error {
    match number {
        _ if is_interruption(&error) => error,
        Some(number) => error.context(format!("Deploy {number} failed")),
        None => error.context("The deploy failed"),
    }
}

/// Returns the error of an atomic deployment that was rolled back. `restored` is the deployment whose versions the services
/// have again, if that is known.
pub(super) fn rolled_back(
    stack: &str,
    why: &anyhow::Error,
    restored: Option<DeployNumber>,
) -> anyhow::Error {
    let cause = first_cause(why);
    let separator = if cause.contains('\n') { "\n" } else { ". " };
    match restored {
        Some(number) => anyhow!("{cause}{separator}Deploy {number} runs again."),
        None => anyhow!("{cause}{separator}Stack {stack} was rolled back."),
    }
}

/// Returns the first failure alone. If the wait has timed out, the services that were not ready belong to it.
pub(super) fn first_cause(error: &anyhow::Error) -> String {
    match error.downcast_ref::<ServicesFailed>() {
        Some(ServicesFailed { first_failure, first_cause: Some(_), .. }) => first_failure.clone(),
        Some(ServicesFailed { first_cause: None, .. }) | None => format!("{error:#}"),
    }
}
