//! The verdict of each probe of a task. Nodes report a verdict when it changes, in the task's status, and do not report
//! single attempts.

use super::{Task, TaskState};
use crate::container::probe::ProbeKind;

/// What a task's status says about one of the task's probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeVerdict<'a> {
    /// The probe has not run yet.
    Waiting,
    /// The probe has succeeded, and has not reached its failure threshold since.
    Passing,
    /// The probe fails, or has ended the task, for the given reason.
    Failing(&'a str),
    /// The probe does not run, because the task is paused or has ended for another reason.
    Inactive,
}

impl ProbeKind {
    pub fn failure_text(self, reason: &str) -> String {
        format!("{} probe: {reason}", self.as_str())
    }
}

impl Task {
    pub fn probe_verdict(&self, kind: ProbeKind) -> ProbeVerdict<'_> {
        let (state, error) = (self.status.state, &self.status.error);
        // The reason may quote a command's output, so only the first probe that the text names has failed.
        let failures = ProbeKind::ALL.into_iter().filter_map(|it| {
            let (before, reason) = error.split_once(&it.failure_text(""))?;
            Some((before.len(), it, reason))
        });
        match failures.min() {
            Some((_, failed, reason)) if failed == kind => ProbeVerdict::Failing(reason),
            _ if state.is_terminal() || self.paused => ProbeVerdict::Inactive,
            _ if state == TaskState::Running => ProbeVerdict::Passing,
            // The other probes begin after the startup probe has succeeded.
            Some(_) if kind == ProbeKind::Startup => ProbeVerdict::Passing,
            _ => ProbeVerdict::Waiting,
        }
    }
}
