//! The progress of a service towards its desired state, as shown in listings, progress displays, the dashboard, alarms
//! and metrics.
//!
//! Progress counts slots, not tasks. Each slot counts once, however many tasks it has had or has now, since an update may
//! start the new task alongside the old one. `ServiceStatus` in Docker's API counts tasks instead, as Docker does.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::mode::Mode;
use super::policy::RestartPolicy;
use crate::collections::{CollectMap as _, DynSort as _};
use crate::task::condition::{is_listed_as_not_ready, is_listed_as_vanished};
use crate::{Node, ServiceSpec, TaskState, Timestamp};

/// The number of a service's replicas (task slots) that are running, desired, completed and stopped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaCounts {
    /// Slots whose task is running and ready.
    pub running: u64,
    /// Slots that should have a running task now.
    pub wanted: u64,
    /// Slots whose task has completed and will not be restarted.
    pub completed: u64,
    pub stopped: u64,
    /// All slots of the service.
    pub total: u64,
    /// Whether the service is a job, whose tasks run to completion.
    pub is_job: bool,
}

/// The replicas (task slots) that a service should have: a fixed number, or one on each of certain nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DesiredReplicas<P> {
    /// Numbered slots, for replicated services and jobs.
    Numbered {
        /// The total number of replicas (task slots) that the service should have.
        total: u64,
        /// The maximum number of slots that run concurrently.
        at_once: u64,
    },
    OnNodes(BTreeSet<P>),
}

/// The fields of a task that determine the state of the replica (task slot) to which it belongs.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaTaskSummary<'a, P> {
    pub slot: P,
    pub created_at: Timestamp,
    pub ended_at: Timestamp,
    pub desired: TaskState,
    pub state: TaskState,
    pub error: &'a str,
}

/// The state of one replica (task slot) of a service, derived from its current and earlier tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaState<'a> {
    /// A task is running and ready.
    Running,
    /// A task is starting, or is running but not ready.
    Starting,
    /// The slot currently has no task.
    Vacant,
    /// The last task completed and will not be replaced.
    Completed,
    Stopped,
    /// The last task failed with this error and will not be replaced.
    GivenUp(&'a str),
}

impl ReplicaCounts {
    pub fn new<P: Ord>(
        mode: &Mode,
        slots: &DesiredReplicas<P>,
        states: &BTreeMap<P, ReplicaState<'_>>,
    ) -> Self {
        let (total, at_once) = match slots {
            DesiredReplicas::Numbered { total, at_once } => (*total, *at_once),
            DesiredReplicas::OnNodes(nodes) => (number(nodes.len()), u64::MAX),
        };
        let count =
            |state: ReplicaState<'_>| number(states.values().filter(|it| **it == state).count());
        let completed = count(ReplicaState::Completed).min(total);
        let stopped = count(ReplicaState::Stopped).min(total - completed);
        let wanted = (total - completed - stopped).min(at_once);
        let running = count(ReplicaState::Running).min(wanted);
        Self { running, wanted, completed, stopped, total, is_job: mode.is_job() }
    }

    /// The number of slots in their desired state. For a job, these are the completed and stopped slots.
    pub const fn converged(&self) -> u64 {
        let at_rest = self.completed + self.stopped;
        if self.is_job { at_rest } else { at_rest + self.running }
    }
}

/// Formats as `2/3`, or as `2/3 (5/20 completed, 1 stopped)` if slots have completed or were stopped.
impl fmt::Display for ReplicaCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { running, wanted, completed, stopped, total, is_job } = self;
        write!(f, "{running}/{wanted}")?;
        match (*is_job || *completed > 0, *stopped > 0) {
            (true, true) => write!(f, " ({completed}/{total} completed, {stopped} stopped)"),
            (true, false) => write!(f, " ({completed}/{total} completed)"),
            (false, true) => write!(f, " ({stopped} stopped)"),
            (false, false) => Ok(()),
        }
    }
}

impl<P: Ord + Copy> DesiredReplicas<P> {
    /// Computes the replicas (task slots) that a service should have: its current replica count or, for a global service,
    /// one on each eligible node. A node that is not eligible still counts if a task is running or has completed there.
    pub fn of(
        mode: &Mode,
        replicas: Option<u64>,
        states: &BTreeMap<P, ReplicaState<'_>>,
        nodes: impl FnOnce() -> BTreeSet<P>,
    ) -> Self {
        let extent = mode.extent().map(|it| (it.total, it.at_once));
        if let Some((total, at_once)) = replicas.map(|count| (count, count)).or(extent) {
            return Self::Numbered { total, at_once };
        }
        let mut nodes = nodes();
        nodes.extend(states.iter().filter(|(_, state)| state.is_filled()).map(|(slot, _)| *slot));
        Self::OnNodes(nodes)
    }

    /// Whether a slot that had a task is still one of the service's desired slots.
    pub fn has(&self, slot: &P) -> bool {
        match self {
            Self::Numbered { .. } => true,
            Self::OnNodes(nodes) => nodes.contains(slot),
        }
    }
}

impl ReplicaState<'_> {
    const fn is_filled(self) -> bool {
        match self {
            Self::Running | Self::Starting | Self::Completed | Self::Stopped => true,
            Self::Vacant | Self::GivenUp(_) => false,
        }
    }
}

/// Whether a global service has a slot on this node. A global job has none on nodes that joined after it `began`.
pub fn has_slot_on(node: &Node, spec: &ServiceSpec, began: Option<Timestamp>) -> bool {
    let placement = spec.task_template.placement.as_ref();
    node.takes_tasks()
        && node.spec.is_tolerated_by(spec)
        && began.is_none_or(|began| node.meta.created_at <= began)
        && placement.is_none_or(|it| it.allows(node) && it.runs_on(node))
}

/// The states of all slots that have or had a task, or that a user has `stopped`.
pub fn slot_states<'a, P: Ord + Copy>(
    policy: &RestartPolicy,
    stopped: impl Iterator<Item = P>,
    mut tasks: Vec<ReplicaTaskSummary<'a, P>>,
) -> BTreeMap<P, ReplicaState<'a>> {
    tasks.retain(|task| task.desired < TaskState::Remove);
    tasks.dyn_sort_by_key(|task| (task.slot, task.created_at));
    let slots = tasks.chunk_by(|a, b| a.slot == b.slot);
    let slots = slots.filter_map(|of| Some((of.first()?.slot, state_of(policy, of))));
    let mut states: BTreeMap<P, ReplicaState<'a>> = slots.collect_map();
    states.extend(stopped.map(|slot| (slot, ReplicaState::Stopped)));
    states
}

/// The state of a slot, given its tasks from oldest to newest.
fn state_of<'a, P>(
    policy: &RestartPolicy,
    tasks: &[ReplicaTaskSummary<'a, P>],
) -> ReplicaState<'a> {
    let is_live = |it: &&ReplicaTaskSummary<'a, P>| {
        it.desired <= TaskState::Running && it.state <= TaskState::Running
    };
    // A task listing may prefix the error with additional text.
    let reached = |task: &ReplicaTaskSummary<'a, P>| match task.state {
        TaskState::Running if is_listed_as_not_ready(task.error) => TaskState::Starting,
        TaskState::Running if is_listed_as_vanished(task.error) => TaskState::Starting,
        state => state,
    };
    match tasks.iter().filter(is_live).map(reached).max() {
        Some(TaskState::Running) => return ReplicaState::Running,
        Some(_) => return ReplicaState::Starting,
        None => {}
    }
    let has_ended = |task: &&ReplicaTaskSummary<'a, P>| {
        matches!(task.state, TaskState::Complete | TaskState::Failed | TaskState::Rejected)
    };
    let last = tasks.split_last().filter(|(last, _)| has_ended(last));
    let Some((last, earlier)) = last else { return ReplicaState::Vacant };
    let earlier = earlier.iter().filter(has_ended).map(|task| task.ended_at);
    if policy.replaces(last.state, last.ended_at, earlier) {
        ReplicaState::Vacant
    } else if last.state == TaskState::Complete {
        ReplicaState::Completed
    } else {
        ReplicaState::GivenUp(last.error)
    }
}

fn number(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::policy::RestartCondition;

    const RUNNING: TaskState = TaskState::Running;
    const DONE: TaskState = TaskState::Complete;
    const STOPPED: TaskState = TaskState::Shutdown;

    /// Computes the progress from tasks given as slot, desired state and state, oldest first.
    fn of(
        mode: &Mode,
        condition: RestartCondition,
        tasks: &[(u32, TaskState, TaskState)],
    ) -> ReplicaCounts {
        let policy = RestartPolicy { condition: Some(condition), ..RestartPolicy::default() };
        let task = |(age, (slot, desired, state)): (u64, &(u32, TaskState, TaskState))| {
            let at = Timestamp(age);
            let (slot, desired, state) = (*slot, *desired, *state);
            ReplicaTaskSummary {
                slot,
                created_at: at,
                ended_at: at,
                desired,
                state,
                error: "exit 1",
            }
        };
        let tasks = (0..).zip(tasks).map(task).collect();
        let states = slot_states(&policy, std::iter::empty(), tasks);
        let slots = DesiredReplicas::of(mode, mode.replicas(), &states, || [1, 2].into());
        ReplicaCounts::new(mode, &slots, &states)
    }

    fn text(
        mode: &Mode,
        condition: RestartCondition,
        tasks: &[(u32, TaskState, TaskState)],
    ) -> String {
        of(mode, condition, tasks).to_string()
    }

    #[test]
    fn a_slot_counts_once_during_a_start_first_update() {
        let (mode, any) = (Mode::Replicated { replicas: Some(2) }, RestartCondition::Any);
        let mut tasks = vec![(1, RUNNING, RUNNING), (2, RUNNING, RUNNING)];
        tasks.push((1, RUNNING, TaskState::Preparing));
        assert_eq!(text(&mode, any, &tasks), "2/2");
        tasks[2].2 = RUNNING;
        assert_eq!(text(&mode, any, &tasks), "2/2");
        tasks[0].1 = STOPPED;
        tasks[1].1 = STOPPED;
        assert_eq!(text(&mode, any, &tasks), "1/2", "a task that was told to stop does not count");
    }

    #[test]
    fn a_completed_slot_is_neither_missing_nor_running() {
        let mode = Mode::Replicated { replicas: Some(1) };
        let ended = [(1, STOPPED, DONE)];
        assert_eq!(text(&mode, RestartCondition::OnFailure, &ended), "0/0 (1/1 completed)");
        assert_eq!(of(&mode, RestartCondition::OnFailure, &ended).converged(), 1);
        // Its successor is started after the delay.
        assert_eq!(text(&mode, RestartCondition::Any, &ended), "0/1");
        let failed = [(1, STOPPED, TaskState::Failed)];
        assert_eq!(text(&mode, RestartCondition::None, &failed), "0/1");
    }

    #[test]
    fn a_stopped_slot_is_not_missing() {
        let mode = Mode::Replicated { replicas: Some(3) };
        let states = slot_states(&RestartPolicy::default(), [2].into_iter(), Vec::new());
        let slots = DesiredReplicas::of(&mode, mode.replicas(), &states, BTreeSet::new);
        let progress = ReplicaCounts::new(&mode, &slots, &states);
        assert_eq!((progress.to_string(), progress.converged()), ("0/2 (1 stopped)".to_owned(), 1));
    }

    #[test]
    fn a_job_reports_running_and_completed_slots() {
        let mode = Mode::ReplicatedJob { max_concurrent: Some(2), total_completions: Some(4) };
        let once = RestartCondition::OnFailure;
        assert_eq!(text(&mode, once, &[]), "0/2 (0/4 completed)");
        let mut tasks = vec![(1, STOPPED, DONE), (2, RUNNING, RUNNING), (3, RUNNING, RUNNING)];
        assert_eq!(text(&mode, once, &tasks), "2/2 (1/4 completed)");
        tasks.iter_mut().for_each(|task| task.2 = DONE);
        assert_eq!(text(&mode, once, &tasks), "0/1 (3/4 completed)");
        tasks.push((4, STOPPED, DONE));
        assert_eq!(text(&mode, once, &tasks), "0/0 (4/4 completed)");
        assert_eq!(of(&mode, once, &tasks).converged(), 4);
    }

    #[test]
    fn a_global_service_counts_nodes_that_have_no_task_yet() {
        let (mode, any) = (Mode::Global {}, RestartCondition::Any);
        assert_eq!(text(&mode, any, &[]), "0/2");
        let mut tasks = vec![(1, RUNNING, RUNNING), (3, RUNNING, RUNNING)];
        assert_eq!(text(&mode, any, &tasks), "2/3", "a paused node keeps its task");
        tasks[1].1 = STOPPED;
        assert_eq!(text(&mode, any, &tasks), "1/2");
        let done = [(1, STOPPED, DONE), (2, STOPPED, DONE), (3, STOPPED, DONE)];
        let job = Mode::GlobalJob {};
        assert_eq!(text(&job, RestartCondition::OnFailure, &done), "0/0 (3/3 completed)");
    }
}
