//! I17: an update takes no more slots out of service at a time than its policy permits. Only tasks
//! that the update itself stops count: not those that fail, are drained, or are on a lost node.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::node::{Availability, Reachability};
use swarm_domain::service::UpdateState;
use swarm_domain::service::policy::{UpdateOrder, UpdatePolicy};
use swarm_domain::task::Slot;
use swarm_domain::{Position, Service, ServiceId, Task, TaskId, TaskState, Timestamp};
use swarm_state::View;

use super::{CLOCK_TOLERANCE, TaskSnapshot, describe};

/// The target version of an update in progress, and the time at which the update began.
type Update = (u64, Timestamp);

/// The updates that the rules have observed.
#[derive(Default)]
pub(super) struct Updates {
    /// The current version of each service. It only rises, except where a rollback restores the
    /// previous one.
    versions: BTreeMap<ServiceId, u64>,
    /// The slots whose running task an update has stopped, and that have no new running task yet.
    withdrawn: BTreeMap<ServiceId, (Update, BTreeSet<Slot>)>,
    /// The number of slots that updates took out of service.
    pub(super) turns: u64,
}

impl Updates {
    /// Checks the updates of all services; `tasks` has the tasks' states at the position `before`.
    pub(super) fn check(
        &mut self,
        view: &View,
        before: Position,
        tasks: &BTreeMap<TaskId, TaskSnapshot>,
    ) -> Option<String> {
        self.versions.retain(|id, _| view.service(*id).is_some());
        self.withdrawn.retain(|id, _| view.service(*id).is_some());
        view.services.values().find_map(|service| {
            let version = self.versions.insert(service.id, service.current).unwrap_or_default();
            if version > service.current && service.previous != Some(version) {
                let name = &service.name;
                return Some(format!("I17: {name} went from {version} to {}", service.current));
            }
            self.service(view, service, before, tasks)
        })
    }

    fn service(
        &mut self,
        view: &View,
        service: &Service,
        before: Position,
        tasks: &BTreeMap<TaskId, TaskSnapshot>,
    ) -> Option<String> {
        let Some((update, policy)) = active_update(view, service) else {
            self.withdrawn.remove(&service.id);
            return None;
        };
        let (known, slots) = self.withdrawn.entry(service.id).or_default();
        if *known != update {
            (*known, *slots) = (update, BTreeSet::new());
        }
        slots.retain(|slot| is_waited_for(view, service, *slot));
        for task in view.tasks_of(service.id) {
            let was = tasks.get(&task.id);
            let ran = was.is_some_and(|it| {
                it.state == TaskState::Running && it.desired <= TaskState::Running
            });
            let is_withdrawn = ran
                && task.spec != service.current
                && task.desired == TaskState::Shutdown
                && task.status.state <= TaskState::Running
                // A task that changed earlier was stopped by the previous update.
                && task.meta.updated_at >= update.1;
            let stands_in = |it: &Task| {
                it.slot == task.slot && it.is_live() && it.status.state == TaskState::Running
            };
            if is_withdrawn
                && !view.tasks_of(service.id).any(|it| stands_in(it))
                && is_undisturbed(view, task, before)
                && is_waited_for(view, service, task.slot)
            {
                self.turns += u64::from(slots.insert(task.slot));
            }
        }
        // Slots that the previous update stopped and that this update has not reached yet do not
        // count.
        let has_turn = |slot: &&Slot| {
            view.tasks_of(service.id).any(|it| {
                it.slot == **slot && it.spec == update.0 && it.meta.created_at >= update.1
            })
        };
        let slots: Vec<Slot> = slots.iter().filter(has_turn).copied().collect();
        let most = usize::try_from(policy.parallelism).unwrap_or(usize::MAX);
        let may = most == 0 || policy.order == Some(UpdateOrder::StartFirst) || slots.len() <= most;
        (!may).then(|| {
            let name = &service.name;
            let story: Vec<_> = view
                .tasks_of(service.id)
                .filter(|it| slots.contains(&it.slot))
                .map(|it| describe(it))
                .collect();
            format!(
                "I17: the update {update:?} of {name} has withdrawn {} at a time, and may {most}: {story:#?}",
                slots.len()
            )
        })
    }
}

/// The update of a service that is in progress, and its policy.
fn active_update(view: &View, service: &Service) -> Option<(Update, UpdatePolicy)> {
    let update = service.update.as_ref().filter(|it| it.target == service.current)?;
    let spec = view.current_spec(service)?;
    let given = match update.state {
        UpdateState::Updating => &spec.update_config,
        UpdateState::RollbackStarted => &spec.rollback_config,
        UpdateState::Paused
        | UpdateState::Completed
        | UpdateState::RollbackPaused
        | UpdateState::RollbackCompleted => return None,
    };
    let default = UpdatePolicy { parallelism: 1, ..UpdatePolicy::default() };
    let policy = given.clone().unwrap_or(default);
    Some(((update.target, update.started_at), policy))
}

/// Whether a slot is to have a task, while no task of the newest version runs in it or has ended.
fn is_waited_for(view: &View, service: &Service, slot: Slot) -> bool {
    let all = || view.tasks_of(service.id).filter(|it| it.slot == slot);
    let is_wanted = all().any(|it| it.desired <= TaskState::Running);
    let is_served =
        all().any(|it| it.spec == service.current && it.status.state >= TaskState::Running);
    is_wanted && !is_served
}

/// Whether only an update can have stopped a task: its node has had no problem since `before`.
fn is_undisturbed(view: &View, task: &Task, before: Position) -> bool {
    task.node.and_then(|id| view.node(id)).is_some_and(|node| {
        node.status.reachability == Reachability::Reachable
            && node.spec.availability == Availability::Active
            && node.meta.revision.0 <= before.index
            && node.meta.updated_at.after(5 * CLOCK_TOLERANCE) < view.clock
    })
}
