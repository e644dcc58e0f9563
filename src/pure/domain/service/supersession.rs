//! Decides whether a later change of a service has superseded the one that a command or a deployment waits for.
//!
//! Clients and the history of stacks share this rule. Other tasks, other ports and a stop supersede every change. Labels,
//! update policies and the replica count supersede only a change that has set them to something else.
//!
//! Starting a job again supersedes the command that has started it before. The same file, an added service, a restart and
//! autoscaling supersede nothing, and an image that was rebuilt on the nodes under the same tag counts as a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::ServiceSpec;
use super::changes::changes;
use super::update_cause::RollbackOrigin;
use super::versions::TaskSpecDifference;
use crate::stack::labels::LABEL_LAST_DEPLOY;

const MAX_NAMED_FIELDS: usize = 4;

/// A change of a service's spec. Both specs are the same for a service that a deployment leaves as it is.
#[derive(Clone, Copy, Debug)]
pub struct SpecChange<'a> {
    /// The spec before the change; `None` if the change has created the service.
    pub before: Option<&'a ServiceSpec>,
    pub after: &'a ServiceSpec,
    /// Whether the cluster sets the replica count, which is then no part of the change.
    pub is_autoscaled: bool,
}

/// What has become of the version that a change has stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VersionStatus {
    Current,
    /// The version has failed, and the service's update policy has undone it.
    Reverted,
    Superseded(Supersession),
}

/// What a later change has done to a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Supersession {
    /// These fields have other values.
    Updated(Vec<String>),
    Scaled(u64),
    /// Each replica was stopped, which leaves the spec as it is.
    Stopped,
    RunAgain,
    RolledBack,
    Removed,
}

impl SpecChange<'_> {
    /// Compares the change with the spec that the service has now. `rollback` is set if a rollback has stored that spec.
    pub fn status(&self, now: &ServiceSpec, rollback: Option<RollbackOrigin>) -> VersionStatus {
        match (self.supersession(now), rollback) {
            (None, _) => VersionStatus::Current,
            (Some(_), Some(RollbackOrigin::UpdatePolicy)) => VersionStatus::Reverted,
            (Some(_), Some(RollbackOrigin::User)) => {
                VersionStatus::Superseded(Supersession::RolledBack)
            }
            (Some(found), None) => VersionStatus::Superseded(found),
        }
    }

    fn supersession(&self, now: &ServiceSpec) -> Option<Supersession> {
        let Self { before, after, is_autoscaled } = *self;
        if after == now {
            return None;
        }
        let mut like = ServiceSpec { mode: after.mode.clone(), ..now.clone() };
        // A restart keeps the version. A deployment raises the same counter for an image that was rebuilt under its tag.
        let is_restarted = now.task_template.force_update > after.task_template.force_update
            && now.labels.get(LABEL_LAST_DEPLOY) == after.labels.get(LABEL_LAST_DEPLOY);
        if is_restarted {
            like.task_template.force_update = after.task_template.force_update;
        }
        let has_other_tasks = match TaskSpecDifference::after_update(after, &like) {
            TaskSpecDifference::Same | TaskSpecDifference::Credentials => false,
            TaskSpecDifference::Placement | TaskSpecDifference::Different => true,
        };
        let has_other_ports = after.endpoint_mode() != now.endpoint_mode()
            || BTreeSet::from_iter(after.ingress_ports())
                != BTreeSet::from_iter(now.ingress_ports());
        let fields = changed_fields(after, &like);
        let is_overwritten = before
            .is_some_and(|it| changed_fields(it, after).iter().any(|own| fields.contains(own)));
        if has_other_tasks || has_other_ports || is_overwritten {
            return Some(Supersession::Updated(fields));
        }
        let sets_count = before.is_some_and(|it| it.mode.slots() != after.mode.slots());
        if let Some(count) = now.mode.slots().filter(|it| Some(*it) != after.mode.slots())
            && (sets_count || count == 0)
            && !is_autoscaled
        {
            return Some(Supersession::Scaled(count));
        }
        // A new run ends the one before it, except in a cron job.
        let has_started_run = after.mode.is_job()
            && !after.has_schedule()
            && before.is_none_or(|it| it.job_runs_on_update(after));
        (has_started_run && after.job_runs_on_update(now)).then_some(Supersession::RunAgain)
    }
}

fn changed_fields(from: &ServiceSpec, to: &ServiceSpec) -> Vec<String> {
    changes(from, to, &BTreeMap::new()).into_iter().map(|it| it.field).collect()
}

/// Formats as the end of a sentence about the service, such as `was scaled to 3`. Values are left out, as they may be secret.
impl fmt::Display for Supersession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Updated(fields) if fields.is_empty() => f.write_str("was updated"),
            Self::Updated(fields) => {
                let named: Vec<_> = fields
                    .iter()
                    .take(MAX_NAMED_FIELDS)
                    .map(|it| it.escape_debug().to_string())
                    .collect();
                let more = if fields.len() > named.len() { " and more" } else { "" };
                write!(f, "was updated ({}{more})", named.join(", "))
            }
            Self::Scaled(count) => write!(f, "was scaled to {count}"),
            Self::Stopped => f.write_str("was stopped"),
            Self::RunAgain => f.write_str("was run again"),
            Self::RolledBack => f.write_str("was returned to an earlier version"),
            Self::Removed => f.write_str("was removed"),
        }
    }
}
