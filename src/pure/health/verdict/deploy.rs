//! The verdict on a stack's deployment, from those on its services.

use swarm_domain::Timestamp;
use swarm_domain::service::supersession::{SpecChange, Supersession, VersionStatus};
use swarm_domain::service::verdict::{Verdict, VerdictState};
use swarm_domain::stack::labels::LABEL_HOOK;
use swarm_domain::stack::{DeployRecord, StackSnapshot};
use swarm_state::State;

use super::service_verdict;

/// Returns the worst verdict on the services of a deployment, and of several failures the first.
/// Hooks and cron jobs do not count. `before` and `after` are the stack before and after the deployment's changes.
pub fn deploy_verdict(
    state: &State,
    stack: &str,
    record: &DeployRecord,
    (before, after): (&StackSnapshot, &StackSnapshot),
    now: Timestamp,
) -> Verdict {
    if let Some((service, change)) = supersession(state, stack, before, after) {
        let message = format!("superseded by another change: service {service} {change}");
        return Verdict { state: VerdictState::Superseded, message, ..Verdict::default() };
    }
    let changes = &record.changes;
    let awaited = state
        .stack_services(stack)
        .filter(|(_, spec)| !spec.labels.contains_key(LABEL_HOOK) && !spec.has_schedule());
    let verdicts = awaited.filter_map(|(service, _)| {
        let verdict = service_verdict(state, service, record.started_at, now);
        let is_changed = changes.omitted > 0
            || changes.created.contains(&service.name)
            || changes.updated.contains(&service.name);
        let is_own_update =
            service.update.as_ref().is_some_and(|it| it.started_at >= record.started_at);
        match verdict.reverted_update.filter(|_| is_own_update) {
            Some(reverted) => Some(reverted),
            None if is_changed => Some(verdict.current),
            None => Some(verdict.current).filter(Verdict::concerns_unchanged_service),
        }
    });
    let rank = |it: &Verdict| {
        let task = it.task.as_ref().and_then(|task| state.task(task.id));
        let failed_at = task.map_or(now, |task| task.meta.updated_at);
        (it.state, it.cause.is_some(), std::cmp::Reverse(failed_at))
    };
    let succeeded = || Verdict { state: VerdictState::Succeeded, ..Verdict::default() };
    verdicts.max_by_key(rank).unwrap_or_else(succeeded)
}

/// Returns a service that no longer has the version of a deployment, and what has happened to it.
fn supersession<'a>(
    state: &State,
    stack: &str,
    before: &StackSnapshot,
    after: &'a StackSnapshot,
) -> Option<(&'a str, Supersession)> {
    let present = state.stack_snapshot(stack);
    after.services.iter().filter(|(_, it)| !it.is_hook()).find_map(|(name, deployed)| {
        let Some(now) = present.services.get(name) else {
            return Some((name.as_str(), Supersession::Removed));
        };
        let change = SpecChange {
            before: before.services.get(name).map(|it| &it.spec),
            after: &deployed.spec,
            is_autoscaled: deployed.autoscale.is_some() || now.autoscale.is_some(),
        };
        let update = state.service_named(name)?.update.as_ref();
        match change.status(&now.spec, update.and_then(|it| it.rollback_origin())) {
            VersionStatus::Superseded(found) => Some((name.as_str(), found)),
            VersionStatus::Current | VersionStatus::Reverted => None,
        }
    })
}
