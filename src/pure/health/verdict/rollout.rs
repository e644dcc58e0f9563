//! How far the replicas of a service have come towards its current version, and for how long they are monitored.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_domain::access::stack_of;
use swarm_domain::route::has_routing_labels;
use swarm_domain::service::policy::UpdatePolicy;
use swarm_domain::service::progress::{ReplicaCounts, ReplicaState};
use swarm_domain::service::verdict::Convergence;
use swarm_domain::service::{UpdateStatus, job::CronJobRun};
use swarm_domain::task::Slot;
use swarm_domain::{Service, ServiceSpec, Task, TaskState, Timestamp};
use swarm_state::State;

use crate::services::progress::{is_counted, progress, progress_of_tasks};
use crate::services::workers::{has_finished_run, slots_between_runs};

/// The shortest monitor period of a service with a route. In this time, its node reports a closed port.
const MIN_ROUTE_MONITOR_PERIOD: Duration = Duration::from_secs(3);
/// For how much longer running tasks are monitored while their update has not completed, as during a long delay.
const UPDATE_GRACE_PERIOD: Duration = Duration::from_secs(30);
/// For how long failures are put down to other services that are starting. Those may be waiting for the failing one.
pub(crate) const MAX_DEPENDENCY_WAIT: Duration = Duration::from_secs(5 * 60);

pub(crate) struct Rollout<'a> {
    pub(crate) state: &'a State,
    pub(crate) service: &'a Service,
    pub(crate) spec: &'a ServiceSpec,
    /// The tasks that need no replacement to have the current version, ended ones included.
    pub(super) tasks: Vec<&'a Task>,
    pub(super) counts: ReplicaCounts,
    pub(super) slots: BTreeMap<Slot, ReplicaState<'a>>,
    pub(crate) convergence: Convergence,
    /// When the caller's wait has begun.
    pub(super) since: Timestamp,
    pub(crate) now: Timestamp,
}

impl<'a> Rollout<'a> {
    pub(crate) fn of(
        state: &'a State,
        service: &'a Service,
        since: Timestamp,
        now: Timestamp,
    ) -> Option<Self> {
        let spec = &**state.current_spec(service)?;
        let tasks = state.tasks_of(service.id).map(AsRef::as_ref).filter(|task| {
            task.desired < TaskState::Remove
                && is_counted(state, service, task)
                && !state.is_outdated(service, task)
        });
        let tasks = Vec::from_iter(tasks);
        let (mut counts, slots) = progress_of_tasks(state, service, tasks.iter().copied());
        // The replica of a worker works between two runs too, once this version has finished one.
        let mut idle = slots_between_runs(state, service, now);
        let finished = tasks.iter().filter(|it| !idle.is_empty() && has_finished_run(state, it));
        let finished: BTreeSet<Slot> = finished.map(|it| it.slot).collect();
        idle.retain(|it| finished.contains(it) && slots.get(it) != Some(&ReplicaState::Running));
        counts.running = counts.wanted.min(counts.running + u64::try_from(idle.len()).ok()?);
        let convergence = Convergence::Running;
        let mut rollout =
            Self { state, service, spec, tasks, counts, slots, convergence, since, now };
        rollout.convergence = if rollout.has_nothing_to_run() || counts.completed == counts.total {
            Convergence::Completed
        } else if counts.converged() < counts.total {
            Convergence::Partial
        } else if rollout.is_updating() {
            Convergence::Updating
        } else {
            Convergence::Running
        };
        Some(rollout)
    }

    /// Whether the service is external, or a cron job of which no user has requested a run.
    pub(super) fn has_nothing_to_run(&self) -> bool {
        let Self { service, spec, .. } = *self;
        let is_manual = |run: &CronJobRun| run.due == Timestamp::default();
        service.is_external()
            || service.is_cron_job(spec)
                && !service.job.is_some_and(|run| run.is_requested())
                && !service.cron_history.active_runs().any(is_manual)
    }

    pub(super) fn subject(&self) -> String {
        self.spec.verdict_subject()
    }

    pub(super) fn is_updating(&self) -> bool {
        self.service.update.as_ref().is_some_and(UpdateStatus::is_active)
    }

    /// Returns when the newest serving task has become ready, or the wait has begun if that is later.
    pub(crate) fn last_progress(&self) -> Timestamp {
        let serving = self.tasks.iter().filter(|it| it.is_live() && it.status.serves());
        serving.map(|it| it.meta.updated_at).fold(self.since, Ord::max)
    }

    pub(crate) fn monitor_period(&self) -> Duration {
        if self.spec.mode.is_job() || self.counts.total == 0 {
            return Duration::ZERO;
        }
        let given = self.spec.update_config.as_ref().and_then(|it| it.monitor);
        let period =
            given.filter(|it| it.0 > 0).unwrap_or(UpdatePolicy::DEFAULT_MONITOR).duration();
        if has_routing_labels(&self.spec.labels) {
            period.max(MIN_ROUTE_MONITOR_PERIOD)
        } else {
            period
        }
    }

    /// Returns when the replicas have been monitored for long enough; `None` while some do not run the version.
    pub(crate) fn monitor_end(&self) -> Option<Timestamp> {
        let grace = if self.is_updating() { UPDATE_GRACE_PERIOD } else { Duration::ZERO };
        let end = self.last_progress().after(self.monitor_period().saturating_add(grace));
        (self.convergence > Convergence::Partial).then_some(end)
    }

    /// Returns the other services of the stack, which this one may need. Cron jobs come and go, and do not count.
    pub(crate) fn others(&self) -> impl Iterator<Item = Rollout<'a>> {
        let (state, id, stack) = (self.state, self.service.id, stack_of(&self.spec.labels));
        let services = (!stack.is_empty()).then(|| state.stack_services(stack));
        let others = services
            .into_iter()
            .flatten()
            .filter(move |(service, spec)| service.id != id && !spec.has_schedule());
        others.filter_map(|(service, _)| Self::of(state, service, self.since, self.now))
    }

    pub(super) fn has_failed_task(&self) -> bool {
        self.tasks.iter().any(|task| has_failed(task))
    }

    /// Whether a node pulls, starts or runs a task of a service that has not converged, and none has failed.
    pub(crate) fn is_starting(&self) -> bool {
        let is_active = |task: &&Task| task.is_live() && task.status.state >= TaskState::Preparing;
        self.convergence == Convergence::Partial
            && self.tasks.iter().any(is_active)
            && !self.has_failed_task()
    }

    /// Whether the service is starting, and no task of any version does its work meanwhile.
    pub(crate) fn is_unavailable_while_starting(&self) -> bool {
        self.is_starting()
            && (self.spec.mode.is_job() || progress(self.state, self.service).running == 0)
    }
}

/// Whether a task has failed by itself, as opposed to being evicted.
pub(super) fn has_failed(task: &Task) -> bool {
    matches!(task.status.state, TaskState::Failed | TaskState::Rejected) && task.eviction.is_none()
}
