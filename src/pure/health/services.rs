//! Checks whether a service is in its desired state, and advises what to do if it is not.

pub(crate) mod balance;
pub mod canary_promotion;
pub(crate) mod drains;
pub(crate) mod jobs;
pub mod progress;
pub mod reasons;
pub(crate) mod socket_mounts;
pub mod task_failures;
pub(crate) mod workers;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_domain::collections::DynSort as _;
use swarm_domain::node::Availability;
use swarm_domain::service::UpdateState;
use swarm_domain::service::instance::InstanceHealth;
use swarm_domain::service::progress::{ReplicaCounts, ReplicaState};
use swarm_domain::task::Slot;
use swarm_domain::{Service, Task, TaskState, Timestamp};
use swarm_state::State;
use swarm_state::network::silent_nodes::ReachedSilentNodes;
use swarm_state::volumes::group::{VolumeGroupMember, refusal_to_run};

use self::progress::progress_with_slots;
use self::reasons::{Reason, ReasonKind, join};
use self::workers::{has_finished_run, slots_between_runs};

/// A new task that is not running after this time counts as blocking its update; pulling large
/// images takes a while.
pub(super) const TASK_START_TIMEOUT: Duration = Duration::from_secs(120);

/// The number of consecutive failures of replacement tasks after which an update or a drain counts as stuck, while the
/// old task keeps running.
const STUCK_FAILURE_THRESHOLD: usize = 2;

/// The maximum number of reasons for a service's missing tasks. Each task may have an error of its own.
const MAX_TASK_REASONS: usize = 5;

/// A service's progress towards its desired state, and the reason why tasks are missing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceHealth {
    /// The service's name.
    pub service: String,
    pub progress: ReplicaCounts,
    /// The reason why one of the service's missing tasks is not running; may be empty. In a health report, it has the texts of
    /// all `reasons`.
    pub reason: String,
    /// The distinct reasons of all missing tasks, beginning with `reason`. A health report adds those of other kinds.
    pub reasons: Vec<Reason>,
    /// Whether a missing task has failed or cannot start, rather than still starting. In a health report, any other
    /// problem of the service counts too.
    pub is_failing: bool,
}

impl ServiceHealth {
    /// Whether the service has fewer running tasks than desired.
    pub const fn lacks_tasks(&self) -> bool {
        self.progress.running < self.progress.wanted
    }

    fn with_reasons(mut self, first: String, others: impl Iterator<Item = String>) -> Self {
        for text in std::iter::once(first.clone()).chain(others).filter(|it| !it.is_empty()) {
            if self.reasons.len() == MAX_TASK_REASONS {
                break;
            }
            if self.reasons.iter().all(|it| it.text != text) {
                self.reasons.push(Reason { kind: ReasonKind::MissingTasks, text });
            }
        }
        Self { reason: first, ..self }
    }
}

/// If a task is still wanted on a node that is down, returns what is known about it.
pub fn lost_task_note(state: &State, task: &Task) -> Option<String> {
    let node = state.node(task.node.filter(|_| task.is_live())?).filter(|it| it.is_silent())?;
    let mut volumes = task
        .cluster_volumes
        .iter()
        .filter(|it| it.is_self_fencing)
        .filter_map(|it| state.cluster_volumes.get(&it.volume));
    if let Some((volume, wait)) =
        volumes.find_map(|it| Some((it, state.wait_for_lost_node(it, node)?)))
    {
        return Some(format!(
            "has the cluster volume {}, which waits for {wait}",
            volume.spec.name
        ));
    }
    let host = node.title();
    Some(match waits_for_admin(state, task) {
        true => format!(
            "may still run on {host}: start that, or run `{}`",
            state.node_removal_command(node)
        ),
        false => format!("may still run on {host}, which is down"),
    })
}

/// Whether a task is not replaced because its container may still run: only the daemon of its node has stopped, or the node
/// has not confirmed that it fences the task.
pub(super) fn waits_for_admin(state: &State, task: &Task) -> bool {
    let node = task.node.and_then(|id| state.node(id));
    node.zip(state.fencing_of(task)).is_some_and(|(node, mode)| {
        node.has_stopped_fencing(mode)
            || node.confirms_exemption(task.id) && !task.is_fencing_exempt
    })
}

/// Returns a service's progress, with the reasons why tasks are missing.
pub fn service_health(state: &State, service: &Service) -> ServiceHealth {
    health_without(state, service, BTreeSet::new)
}

/// Like [`service_health`], but wants no task in the slots of a worker that are between two runs.
pub fn service_health_at(state: &State, service: &Service, now: Timestamp) -> ServiceHealth {
    health_without(state, service, || slots_between_runs(state, service, now))
}

fn health_without(
    state: &State,
    service: &Service,
    idle_slots: impl FnOnce() -> BTreeSet<Slot>,
) -> ServiceHealth {
    let (progress, slots) = progress_with_slots(state, service);
    let mut known = ServiceHealth { service: service.name.clone(), progress, ..Default::default() };
    if !known.lacks_tasks() {
        return known;
    }
    let mut idle = idle_slots();
    idle.retain(|it| matches!(slots.get(it), Some(ReplicaState::Starting | ReplicaState::Vacant)));
    let busy = progress.wanted.saturating_sub(u64::try_from(idle.len()).unwrap_or(u64::MAX));
    known.progress.wanted = busy.max(progress.running);
    if !known.lacks_tasks() {
        return known;
    }
    if service.is_external() {
        let unhealthy =
            service.instances.iter().filter(|it| it.health == InstanceHealth::Unhealthy);
        let mut texts = unhealthy.map(|it| format!("{}: {}", it.at, it.message));
        let first = texts.next();
        known.is_failing = first.is_some();
        return known.with_reasons(first.unwrap_or_default(), texts);
    }
    let is_missing = |task: &&Task| {
        slots.get(&task.slot) != Some(&ReplicaState::Running) && !idle.contains(&task.slot)
    };
    let mut missing: Vec<&Task> =
        state.tasks_of(service.id).map(|it| &**it).filter(is_missing).collect();
    let (first, is_failing) = why_missing(state, &missing);
    missing.dyn_sort_by_key(|task| task.slot);
    // The alarm of a service names all volumes that it waits for.
    let others = missing.chunk_by(|a, b| a.slot == b.slot).filter(|tasks| {
        matches!(
            slots.get(&tasks[0].slot),
            Some(ReplicaState::Starting | ReplicaState::Vacant | ReplicaState::GivenUp(_))
        ) && tasks.iter().all(|task| state.data_away(task).is_none())
    });
    let others = others.map(|tasks| why_missing(state, tasks)).filter(|it| it.1).map(|it| it.0);
    ServiceHealth { is_failing, ..known }.with_reasons(first, others)
}

/// Returns the main reason why the slots of some tasks have no running one, and whether that is a failure.
fn why_missing(state: &State, tasks: &[&Task]) -> (String, bool) {
    let (mut waiting, mut failed, mut lost) = (None, None, None);
    // A failure from before a lost task or a worker's finished run is not why its slot is vacant.
    let ends_history =
        |task: &&&Task| lost_task_note(state, task).is_some() || has_finished_run(state, task);
    let mut history_ends: BTreeMap<Slot, Timestamp> = BTreeMap::new();
    for task in tasks.iter().filter(ends_history) {
        let end = history_ends.entry(task.slot).or_default();
        *end = task.meta.created_at.max(*end);
    }
    for task in tasks {
        let status = &task.status;
        if let Some(note) = lost_task_note(state, task) {
            lost = Some(note);
        } else if task.is_live() {
            let text = if status.error.is_empty() { &status.message } else { &status.error };
            waiting = waiting.max(Some((!status.error.is_empty(), status.at, text)));
        }
        if let Some((claim, away)) = state.data_away(task) {
            return (away.text(&claim.host, None), true);
        }
        let is_past = history_ends.get(&task.slot).is_some_and(|it| task.meta.created_at < *it);
        if matches!(status.state, TaskState::Failed | TaskState::Rejected) && !is_past {
            failed = failed.max(Some((status.at, &status.error)));
        }
    }
    // A task that waits to start has no reason, so use the error of the task before it.
    match (waiting, failed) {
        (Some((true, _, text)), _) | (_, Some((_, text))) => (text.clone(), true),
        (Some((false, _, text)), None) => (text.clone(), false),
        (None, None) => lost.map_or((String::new(), false), |note| (note, true)),
    }
}

/// Returns the message for a service in a crash loop, even if its task is running at the moment.
pub(super) fn crash_loop(state: &State, service: &Service, now: Timestamp) -> Option<String> {
    let restarts = state.tasks_of(service.id).filter(|task| task.is_restarting(now));
    let worst = restarts.max_by_key(|task| task.restarts.count)?;
    let ended = state.tasks_of(service.id).filter(|task| task.slot == worst.slot);
    let ended = ended.filter(|task| task.status.state.is_terminal());
    let last = ended.max_by_key(|task| task.status_time()).map(|task| task.status.error.as_str());
    let reason = last.filter(|it| !it.is_empty()).map(|it| format!(" ({it})")).unwrap_or_default();
    let (restart_summary, name) = (worst.restart_summary(), &service.name);
    Some(format!(
        "its container keeps exiting, {restart_summary}{reason}: see `swarm service logs {name}`"
    ))
}

/// Returns the message for a rolling update that has failed, hangs, or has left outdated tasks behind.
pub(super) fn stuck_update(
    state: &State,
    silent: &ReachedSilentNodes,
    service: &Service,
    now: Timestamp,
) -> Option<String> {
    let name = &service.name;
    let update = service.update.as_ref().filter(|it| it.target == service.current);
    let is_outdated = |task: &Task| state.is_outdated(service, task);
    match update.map(|it| (it.state, &it.message)) {
        Some((UpdateState::Paused, message)) if service.previous.is_some() => Some(format!(
            "{message}: fix it with `swarm service update`, or roll back with `swarm service \
             rollback {name}`"
        )),
        Some((UpdateState::Paused | UpdateState::RollbackPaused, message)) => {
            Some(format!("{message}: fix it with `swarm service update`"))
        }
        Some((UpdateState::Updating | UpdateState::RollbackStarted, _)) => join([
            waiting_update(state, silent, service),
            hanging_update(state, service, now),
            failing_replacements(state, service),
        ]),
        Some((UpdateState::Completed | UpdateState::RollbackCompleted, _)) | None => {
            let tasks = state.tasks_of(service.id);
            // Tasks on a paused node are not replaced.
            let takes = |task: &Task| {
                task.node.and_then(|id| state.node(id)).is_some_and(|node| node.takes_tasks())
            };
            let old = tasks.filter(|it| it.is_live() && is_outdated(it) && takes(it)).count();
            let outdated = (old > 0).then(|| {
                format!("{old} of its tasks run an earlier version: `swarm service update --force {name}`")
            });
            join([outdated, failing_replacements(state, service)])
        }
    }
}

/// Returns the reason why some tasks of a service are not stopped, if that is a silent node.
fn silent_node_wait(
    state: &State,
    silent: &ReachedSilentNodes,
    service: &Service,
    must_stop: &dyn Fn(&Task) -> bool,
) -> Option<String> {
    // Usually there is none, and no task has to be read.
    if *silent == ReachedSilentNodes::default() {
        return None;
    }
    let mut tasks = state.tasks_of(service.id).filter(|it| it.is_live() && must_stop(it));
    let node = tasks.find_map(|task| silent.awaited_by(state, task))?;
    Some(state.silent_node_wait_message(node))
}

fn waiting_update(state: &State, silent: &ReachedSilentNodes, service: &Service) -> Option<String> {
    // An update passes over a task on a silent node once that task has a replacement.
    let is_superseded = |task: &Task| {
        let mut live = state.tasks_of(service.id).filter(|it| it.is_live());
        state.is_on_unreachable_node(task)
            && live.any(|it| it.slot == task.slot && it.id != task.id)
    };
    let is_due = |task: &Task| state.is_outdated(service, task) && !is_superseded(task);
    silent_node_wait(state, silent, service, &is_due).map(|reason| format!("its update {reason}"))
}

pub(super) fn waiting_drain(
    state: &State,
    silent: &ReachedSilentNodes,
    service: &Service,
) -> Option<String> {
    let is_drained = |task: &Task| {
        let node = task.node.and_then(|id| state.node(id));
        node.is_some_and(|it| it.spec.availability == Availability::Drain)
    };
    silent_node_wait(state, silent, service, &is_drained).map(|reason| format!("a drain {reason}"))
}

/// Returns the message for an update with a task that does not start.
fn hanging_update(state: &State, service: &Service, now: Timestamp) -> Option<String> {
    let name = &service.name;
    let held_up = state.tasks_of(service.id).find(|task| {
        task.is_live()
            && !task.status.serves()
            && now.since(task.meta.created_at) >= TASK_START_TIMEOUT
            && !state.is_outdated(service, task)
    })?;
    let status = &held_up.status;
    let reason = if status.error.is_empty() { &status.message } else { &status.error };
    let advice = match held_up.node {
        Some(_) => format!("see `swarm service ps {name}`"),
        None if fits_in_place_of_old_task(state, service, held_up) => format!(
            "add capacity, or let old tasks stop first: `swarm service update --update-order \
             stop-first {name}`"
        ),
        None => format!("see `swarm service explain {name}`"),
    };
    Some(format!("its update hangs ({reason}): {advice}"))
}

/// Whether a task could start if the one that it replaces were stopped. Otherwise stopping that one only causes an outage.
fn fits_in_place_of_old_task(state: &State, service: &Service, new: &Task) -> bool {
    let Some((service, spec)) = state.service(service.id).zip(state.current_spec(service)) else {
        return false;
    };
    let member = [VolumeGroupMember::new(service, spec, new.slot)];
    let old = state.tasks_of(service.id).filter(|it| it.is_live() && it.slot == new.slot);
    old.filter_map(|it| state.node(it.node?))
        .any(|node| refusal_to_run(state, node, &member).is_none())
}

/// Returns the message for new tasks that fail repeatedly while the old task keeps running.
fn failing_replacements(state: &State, service: &Service) -> Option<String> {
    let has_failed =
        |task: &Task| matches!(task.status.state, TaskState::Failed | TaskState::Rejected);
    if state.tasks_of(service.id).filter(|task| has_failed(task)).count() < STUCK_FAILURE_THRESHOLD
    {
        return None;
    }
    let mut slots: BTreeMap<_, Vec<&Task>> = BTreeMap::new();
    for task in state.tasks_of(service.id) {
        slots.entry(task.slot).or_default().push(task);
    }
    let last = slots.into_values().find_map(|slot| {
        let serving = slot.iter().filter(|it| it.is_live() && it.status.serves());
        let since = serving.map(|it| it.meta.created_at).min()?;
        let is_failed = |task: &&Task| {
            has_failed(task) && task.meta.created_at > since && !state.is_outdated(service, task)
        };
        let failed: Vec<&Task> = slot.into_iter().filter(is_failed).collect();
        let last = failed.iter().copied().max_by_key(|it| it.status_time());
        last.filter(|_| failed.len() >= STUCK_FAILURE_THRESHOLD)
    })?;
    let (reason, name) = (&last.status.error, &service.name);
    Some(format!(
        "its new tasks fail, so the old ones keep running ({reason}): fix it with `swarm \
         service update`; see `swarm service ps {name}`"
    ))
}

/// Returns the message for a job with failed tasks that are not restarted.
pub(super) fn stalled_job(state: &State, service: &Service) -> Option<String> {
    if service.cron_history.active_runs().next().is_none() && !service.cron_history.runs.is_empty()
    {
        return None;
    }
    let (mut slots, mut last) = (BTreeMap::new(), None);
    for task in state.tasks_of(service.id).filter(|task| service.is_in_current_run(task)) {
        if task.is_live() {
            return None;
        }
        let is_done = task.status.state == TaskState::Complete;
        *slots.entry(task.slot).or_insert(false) |= is_done;
        if !is_done {
            last = last.max(Some((task.status_time(), &task.status.error)));
        }
    }
    let failed = slots.values().filter(|is_done| !**is_done).count();
    let reason = last.map_or("", |(_, reason)| reason);
    (failed > 0).then(|| {
        format!(
            "{failed} of its tasks have failed and are not started again ({reason}): fix the \
             cause, or run the whole job again with `swarm service update --force {}`",
            service.name
        )
    })
}

#[cfg(test)]
mod tests {
    use swarm_domain::node::Reachability;
    use swarm_state::Precondition;
    use swarm_state::fixtures::{commit, create, node, placed, put, small};

    use super::*;

    #[test]
    fn a_lost_node_is_the_reason_rather_than_an_earlier_failure() {
        let task = |number, state| Task { slot: Slot::Number(1), ..placed(number, 1, 1, state) };
        let mut failed = Task { desired: TaskState::Shutdown, ..task(1, TaskState::Failed) };
        failed.status.error = "task: non-zero exit (255)".to_owned();
        let mut lost = node(1);
        lost.status.reachability = Reachability::Unreachable;
        let mut state = small();
        for change in
            [put(lost, Precondition::Any), create(failed), create(task(2, TaskState::Running))]
        {
            commit(&mut state, vec![change]).0.unwrap();
        }
        let reason = service_health(&state, state.services.values().next().unwrap()).reason;
        assert!(reason.starts_with("may still run on"), "{reason}");
    }
}
