//! Tells what a service that has not converged is waiting for, and whether waiting can help.

use std::time::Duration;

use swarm_domain::service::UpdateState;
use swarm_domain::task::Slot;
use swarm_domain::volume::VolumeNodeUnavailableReason;
use swarm_domain::{Node, Service, ServiceSpec, Task, Timestamp};
use swarm_state::State;
use swarm_state::cluster_volumes::placement::ClusterVolumeCandidates;
use swarm_state::scheduling::filter::NodeRejectionReason;
use swarm_state::scheduling::fit::CapacityEstimator;
use swarm_state::scheduling::remedy::RejectedNode;
use swarm_state::volumes::placement::VolumePlacementError;
use swarm_state::volumes::placer::VolumePlacementResolver;

use super::alarm::AlarmName;
use super::nodes::holds;
use super::services::progress::{is_counted, progress};
use super::services::{lost_task_note, waits_for_admin};
use super::volumes::data;
use super::volumes::failover::FailoverOutlook;

/// For how long a node that is down is expected to be rebooting.
const REBOOT_TIME: Duration = Duration::from_secs(5 * 60);

/// Whether an obstacle goes away without an operator, from least to most likely.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outlook {
    /// Only an operator can remove it.
    NeedsOperator,
    /// It is a fault that often passes, such as a restart of an engine.
    MayRecover,
    /// The cluster is about to remove it.
    Resolves,
}

impl Outlook {
    /// For how long the obstacle must persist until a command stops waiting; `None` if it goes on waiting.
    pub const fn timeout(self) -> Option<Duration> {
        match self {
            // Long enough for the scheduler to react to a change that was just made.
            Self::NeedsOperator => Some(Duration::from_secs(5)),
            Self::MayRecover => Some(Duration::from_secs(60)),
            Self::Resolves => None,
        }
    }
}

/// What keeps a service from converging.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// The cause, followed by the remedies.
    pub message: String,
    /// Whether waiting can help.
    pub outlook: Outlook,
}

/// Returns the most serious obstacle of a service. Tasks that are starting or failing on their nodes are none.
pub fn obstacle(state: &State, service: &Service, now: Timestamp) -> Option<Obstacle> {
    let spec = state.current_spec(service)?;
    let waiting = WaitingService { state, service, spec, now };
    if let Some(found) = waiting.for_data() {
        return Some(found);
    }
    let found = [waiting.for_placement(), waiting.for_lost_node(), waiting.for_node_of_old_task()];
    found.into_iter().flatten().min_by_key(|it| it.outlook)
}

struct WaitingService<'a> {
    state: &'a State,
    service: &'a Service,
    spec: &'a ServiceSpec,
    now: Timestamp,
}

impl<'a> WaitingService<'a> {
    fn live_tasks(&self) -> impl Iterator<Item = &'a Task> + use<'a> {
        self.state.tasks_of(self.service.id).map(AsRef::as_ref).filter(|task| task.is_live())
    }

    fn for_data(&self) -> Option<Obstacle> {
        let (state, placer) = (self.state, VolumePlacementResolver::default());
        if !self.spec.task_template.container_spec.mounts.iter().any(|it| !it.source.is_empty()) {
            return None;
        }
        let progress = progress(state, self.service);
        if progress.wanted > 0 && progress.running >= progress.wanted && !is_updating(self.service)
        {
            return None;
        }
        let (name, message) = data::problem_of_service(state, &placer, self.service)?;
        let of_task = |task: &Task| {
            let placement = state.data_placement(&placer, task)?;
            if let Some((copy, VolumeNodeUnavailableReason::Down(since))) =
                placement.away(state.data())
            {
                let fails_over = FailoverOutlook::of(state, copy).is_some_and(|it| it.is_planned);
                return Some(if fails_over {
                    Outlook::Resolves
                } else {
                    self.of_node_down_since(since)
                });
            }
            if matches!(&placement.obstacle, Some(VolumePlacementError::Uncertain(it)) if it.newer.is_empty())
            {
                return Some(Outlook::MayRecover);
            }
            let mut nodes = placement.copies.iter().filter_map(|it| state.node(it.node()));
            nodes.find(|_| name == AlarmName::DataBlocked).map(|node| self.of_busy_node(node))
        };
        let held =
            self.live_tasks().filter(|it| !it.status.serves() || state.is_on_unreachable_node(it));
        let outlook = held.filter_map(of_task).min().unwrap_or(Outlook::NeedsOperator);
        Some(Obstacle { message, outlook })
    }

    /// Returns the obstacle of the tasks for which the scheduler has found no node.
    fn for_placement(&self) -> Option<Obstacle> {
        let is_unplaced = |task: &&Task| task.node.is_none() && !task.status.error.is_empty();
        let mut unplaced = self.live_tasks().filter(is_unplaced).peekable();
        unplaced.peek()?;
        let mut estimator = CapacityEstimator::new(self.state, self.service)?;
        // The replicas of a replicated service are rejected for the same reasons.
        let count = if self.spec.mode.is_per_node() { usize::MAX } else { 1 };
        let found = unplaced.take(count).map(|task| self.of_unplaced_task(&mut estimator, task));
        found.min_by_key(|it| it.outlook)
    }

    fn of_unplaced_task(&self, estimator: &mut CapacityEstimator<'_>, task: &Task) -> Obstacle {
        let (state, name, error) = (self.state, &self.service.name, &task.status.error);
        let requests = self.spec.cluster_volume_requests(task.slot);
        let node_of = |id| state.node(id).map(AsRef::as_ref);
        let volumes =
            ClusterVolumeCandidates::new(state, &state.cluster_volumes, node_of, &requests, &[]);
        let candidates =
            state.nodes.values().filter(|it| task.target_node().is_none_or(|id| id == it.id));
        // A global service's own task is about to be replaced.
        let is_own = |reason: &NodeRejectionReason<'_>| {
            matches!((task.slot, reason), (Slot::Node(_), NodeRejectionReason::Replicas(_)))
        };
        let mut best: Option<(Outlook, usize, &Node)> = None;
        for node in candidates {
            let (mut outlook, mut reasons) = (Outlook::Resolves, 0);
            estimator.evaluate(node, &mut |reason| {
                if !is_own(&reason) {
                    outlook = outlook.min(self.of_rejection(node, &reason));
                    reasons += 1;
                }
            });
            if volumes.choose(node).is_err_and(|it| it.is_permanent()) {
                outlook = outlook.min(Outlook::MayRecover);
            }
            if outlook == Outlook::Resolves {
                return Obstacle { message: error.clone(), outlook };
            }
            // The node that needs the fewest changes has the most useful remedies.
            if best.is_none_or(|it| (outlook, it.1) > (it.0, reasons)) {
                best = Some((outlook, reasons, node));
            }
        }
        let (outlook, steps) = match best {
            None => (Outlook::MayRecover, String::new()),
            Some((outlook, _, node)) => {
                let rejected = RejectedNode { state, service: self.service, spec: self.spec, node };
                let mut remedies = Vec::new();
                estimator.evaluate(node, &mut |reason| {
                    remedies.extend(rejected.remedy(&reason).filter(|_| !is_own(&reason)));
                });
                (outlook, rejected.steps(&remedies))
            }
        };
        let steps = if steps.is_empty() { steps } else { format!("{steps}, or ") };
        Obstacle { message: format!("{error}: {steps}see `swarm service explain {name}`"), outlook }
    }

    fn of_rejection(&self, node: &Node, reason: &NodeRejectionReason<'_>) -> Outlook {
        use NodeRejectionReason as Reason;
        match reason {
            Reason::Down => self.of_node_down_since(node.status.since),
            Reason::Unknown | Reason::Disconnected | Reason::Degraded(_) => Outlook::MayRecover,
            // The other service may be about to get a node, or about to be created.
            Reason::AffinityUnmet(..) => Outlook::MayRecover,
            // These depend on the tasks of other nodes, too.
            Reason::Skew(_) | Reason::Spread(_) => self.of_busy_node(node).max(Outlook::MayRecover),
            Reason::Insufficient(_)
            | Reason::AntiAffinityUnmet(_)
            | Reason::AntiAffinityOfOther(_)
            | Reason::Port(..)
            | Reason::DevicesInUse(_)
            | Reason::Replicas(_)
            | Reason::NetworkTaskLimit
            | Reason::TaskLimit => self.of_busy_node(node),
            Reason::Unavailable(_)
            | Reason::Constraint(_)
            | Reason::InvalidConstraint(_)
            | Reason::Taint(_)
            | Reason::Platform(_)
            | Reason::DevicesMissing(_)
            | Reason::MissingSpreadLabel(_)
            | Reason::Encryption => Outlook::NeedsOperator,
        }
    }

    fn of_node_down_since(&self, since: Timestamp) -> Outlook {
        if self.now.since(since) < REBOOT_TIME { Outlook::Resolves } else { Outlook::NeedsOperator }
    }

    /// Returns the outlook for a node whose other tasks are in the way.
    fn of_busy_node(&self, node: &Node) -> Outlook {
        let state = self.state;
        let of_task = |task: &Task| match state.service(task.service) {
            Some(other) if task.is_live() && other.job.is_none() => match is_updating(other) {
                true if state.is_outdated(other, task) => Outlook::MayRecover,
                _ => Outlook::NeedsOperator,
            },
            _ => Outlook::Resolves,
        };
        let tasks = state.tasks_on(node.id).filter(|task| !task.status.state.is_terminal());
        tasks.map(|task| of_task(task)).max().unwrap_or(Outlook::NeedsOperator)
    }

    /// Returns the obstacle of the tasks on nodes that are down, which have not been replaced.
    fn for_lost_node(&self) -> Option<Obstacle> {
        let state = self.state;
        let mut counted = self.live_tasks().filter(|it| is_counted(state, self.service, it));
        let (task, note) = counted.find_map(|it| Some((it, lost_task_note(state, it)?)))?;
        let is_held = holds::active_hold(state.node(task.node?)?, self.now).is_some();
        let hold = is_held.then(|| holds::alarm(state, self.now)).flatten();
        Some(Obstacle {
            message: hold.map_or_else(|| format!("a task {note}"), |alarm| alarm.text),
            outlook: if task.is_fencing_exempt || waits_for_admin(state, task) {
                Outlook::MayRecover
            } else {
                Outlook::Resolves
            },
        })
    }

    /// Returns the obstacle of an update whose remaining tasks cannot be replaced, because of the state of their nodes.
    fn for_node_of_old_task(&self) -> Option<Obstacle> {
        let state = self.state;
        if !is_updating(self.service) {
            return None;
        }
        let has_other_node = state.nodes.values().any(|it| it.takes_tasks_without_shortage());
        let of_task = |task: &Task| {
            let is_tied = matches!(task.slot, Slot::Node(_)) || !task.volumes.is_empty();
            let is_once = state.current_spec(self.service).is_some_and(|it| it.is_once());
            let node = state
                .node(task.node?)
                .filter(|it| is_tied || !has_other_node || is_once && it.has_lost_engine())?;
            let (host, reason) = (node.title(), degradation(node)?);
            let message = format!(
                "the update leaves the task on {host} running until that node is repaired: {reason}"
            );
            Some(Obstacle { message, outlook: Outlook::MayRecover })
        };
        let remaining = self.live_tasks().filter(|it| state.is_outdated(self.service, it));
        remaining.map(of_task).collect::<Option<Vec<_>>>()?.into_iter().next()
    }
}

fn is_updating(service: &Service) -> bool {
    let state = service.update.as_ref().map(|it| it.state);
    matches!(state, Some(UpdateState::Updating | UpdateState::RollbackStarted))
}

fn degradation(node: &Node) -> Option<&str> {
    node.description.as_ref().map(|it| it.degraded.as_str()).filter(|it| !it.is_empty())
}

#[cfg(test)]
mod tests;
