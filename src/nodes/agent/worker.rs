//! The worker starts one runner per assigned task, and notifies each runner of changes to its assignment.
//!
//! Running containers are adopted: a runner inspects before it acts, so a restart of the agent does
//! not touch them. Containers of the cluster without an assignment are removed, but only after a
//! manager has sent the assignments to this process.

mod attachment;

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_domain::task::attachment::event_key;
use swarm_domain::{AssignmentSet, Task, TaskId, TaskState};
use swarm_env::InjectedBug;
use swarm_runtime::ContainerChangeHint;
use tokio::sync::{Notify, mpsc, watch};

use self::attachment::NetworkAttachmentTaskRunner;
use super::runner::{TaskRunner, TaskRunnerContext};
use super::step::{DesiredTaskState, ObservedContainer};
use super::task_assignment::{TaskAssignment, TaskRunnerInputs};
use crate::fencing::status::{LeaderContact, VolumeLeases};

/// Capacity of each of the worker's two notification queues. One reports task runners that have finished; the other
/// reports containers whose tasks are not assigned to this node.
const QUEUE_CAPACITY: usize = 256;

#[derive(Debug)]
struct RunnerHandle {
    wanted: watch::Sender<TaskAssignment>,
    hint: Arc<Notify>,
    /// For a network attachment task: the ID by which engine events refer to its standalone container.
    attached: Option<TaskId>,
}

#[derive(Debug)]
pub(super) struct TaskRunnerSupervisor {
    context: Arc<TaskRunnerContext>,
    runners: BTreeMap<TaskId, RunnerHandle>,
    ended: mpsc::Sender<TaskId>,
}

/// Whether a task's assignment was read from the on-disk journal or has just come from a manager. In the first case, the
/// task's container may exist already.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TaskAssignmentOrigin {
    /// The assignment was read from the journal, so a previous agent process may have created the container.
    Journal,
    /// A manager has just sent the assignment: the container does not exist yet.
    Session,
}

/// Starts and updates one task runner for each task that is assigned to this node, for as long as the agent runs.
pub(super) async fn run(context: Arc<TaskRunnerContext>) {
    let (ended, mut over) = mpsc::channel(QUEUE_CAPACITY);
    let mut sets = context.channels.assignments.set.subscribe();
    let mut confirmed = context.channels.assignments.confirmed.subscribe();
    let mut contacts = context.channels.fencing.contact.subscribe();
    let mut leases = context.channels.fencing.volume_leases.subscribe();
    let mut disconnected = context.channels.network.disconnected_tasks.subscribe();
    let mut hints = Arc::clone(&context.runtime).watch();
    let sweep = Arc::new(Notify::new());
    let mut orphans = sweeper(&context, &sweep);
    let mut worker = TaskRunnerSupervisor { context, runners: BTreeMap::new(), ended };
    let set = Arc::clone(&sets.borrow_and_update());
    worker.apply(&set, TaskAssignmentOrigin::Journal);
    loop {
        tokio::select! {
            biased;
            Ok(()) = leases.changed() => worker.update_leases(&leases.borrow_and_update()),
            Some(task) = over.recv() => worker.on_runner_finished(task, &sets.borrow()),
            changed = sets.changed() => {
                if changed.is_err() {
                    return;
                }
                let set = Arc::clone(&sets.borrow_and_update());
                worker.apply(&set, TaskAssignmentOrigin::Session);
            }
            Some(hint) = hints.recv() => {
                if hint.is_none() {
                    sweep.notify_one();
                }
                worker.hint(hint);
            }
            Ok(()) = disconnected.changed() => disconnected.borrow_and_update().iter().for_each(|task| worker.hint(Some(*task))),
            Ok(()) = contacts.changed() => worker.update_contact(*contacts.borrow_and_update()),
            Ok(()) = confirmed.changed() => sweep.notify_one(),
            Some(orphan) = orphans.recv() => worker.remove_orphan(orphan, &sets.borrow()),
        }
    }
}

/// Starts an async task that lists this node's containers and task files on request, to find orphaned ones. It runs
/// separately, so that a slow engine does not block the worker's main loop.
fn sweeper(context: &Arc<TaskRunnerContext>, request: &Arc<Notify>) -> mpsc::Receiver<TaskId> {
    let (orphans, receiver) = mpsc::channel(QUEUE_CAPACITY);
    let (context, request) = (Arc::clone(context), Arc::clone(request));
    let scope = context.scope.clone();
    scope.spawn("sweeper", async move {
        loop {
            request.notified().await;
            if !*context.channels.assignments.confirmed.borrow() {
                continue;
            }
            let (files, images) = (context.files.clone(), context.image_mounts.clone());
            let with_files = move || &files.tasks() | &images.tasks();
            let mut found = context.scope.blocking(with_files).await.unwrap_or_default();
            match context.runtime.list().await {
                Ok(tasks) => found.extend(tasks),
                // The next connection to the engine triggers the next sweep.
                Err(error) => tracing::debug!(%error, "cannot list the containers on this node"),
            }
            for task in found {
                if orphans.send(task).await.is_err() {
                    return;
                }
            }
        }
    });
    receiver
}

impl TaskRunnerSupervisor {
    /// Starts and updates runners to match a set of assignments.
    fn apply(&mut self, set: &AssignmentSet, origin: TaskAssignmentOrigin) {
        for task in set.tasks() {
            match self.runners.get(&task.id) {
                Some(running) => update(running, set, task),
                None => self.start_runner(set, task, origin),
            }
        }
        for (id, running) in &self.runners {
            if set.task(*id).is_none() {
                running.wanted.send_if_modified(|wanted| {
                    let changed = wanted.goal != DesiredTaskState::Gone;
                    wanted.goal = DesiredTaskState::Gone;
                    changed
                });
            }
        }
    }

    /// Passes the node's current connectivity to the leader on to the runners of at-most-once tasks, which must stop
    /// during a network partition.
    fn update_contact(&self, contact: LeaderContact) {
        for running in self.runners.values() {
            running.wanted.send_if_modified(|wanted| {
                wanted.contact = contact;
                wanted.is_once()
            });
        }
    }

    /// Passes the node's volume leases on to the runners, and wakes those that they concern.
    fn update_leases(&self, leases: &Arc<VolumeLeases>) {
        let effect = |it: &TaskAssignment| {
            (it.fencing(), it.lease_state(), it.may_be_duplicate(), it.requested_stop())
        };
        for running in self.runners.values() {
            running.wanted.send_if_modified(|wanted| {
                let before = effect(wanted);
                wanted.leases = Arc::clone(leases);
                before != effect(wanted)
            });
        }
    }

    fn start_runner(
        &mut self,
        set: &AssignmentSet,
        task: &Arc<Task>,
        origin: TaskAssignmentOrigin,
    ) {
        let goal = DesiredTaskState::of(task.desired);
        let inputs = inputs(set, task, goal).map(Arc::new);
        let known = self.context.channels.tasks.status(task.id);
        let status = match known {
            Some(known) => known.join(task.status.clone()),
            None => task.status.clone(),
        };
        let fresh = origin == TaskAssignmentOrigin::Session && status.state <= TaskState::Assigned
            || self.context.env.faults.has(InjectedBug::AdoptsNothing);
        let seen = if fresh { ObservedContainer::Absent } else { ObservedContainer::Unknown };
        let contact = *self.context.channels.fencing.contact.borrow();
        let leases = Arc::clone(&self.context.channels.fencing.volume_leases.borrow());
        let order = TaskAssignment { goal, is_paused: task.paused, inputs, contact, leases };
        self.spawn(task.id, order, status, seen);
    }

    fn spawn(
        &mut self,
        task: TaskId,
        wanted: TaskAssignment,
        status: swarm_domain::TaskStatus,
        seen: ObservedContainer,
    ) {
        let (wanted, receiver) = watch::channel(wanted);
        let hint = Arc::new(Notify::new());
        let context = Arc::clone(&self.context);
        let inputs = receiver.borrow().inputs.clone();
        let is_attachment = inputs.as_ref().is_some_and(|it| it.spec.is_attachment());
        let attached = inputs.and_then(|it| event_key(it.spec.attached()?));
        let (ended, hints) = (self.ended.clone(), Arc::clone(&hint));
        self.context.scope.spawn("runner", async move {
            if is_attachment {
                let (wanted, hint) = (receiver, hints);
                NetworkAttachmentTaskRunner { context, task, wanted, hint, status }.run().await;
            } else {
                TaskRunner::new(context, task, receiver, hints, status, seen).run().await;
            }
            // The worker ends only together with all runners, so a failed send needs no handling.
            ended.send(task).await.unwrap_or_default();
        });
        self.runners.insert(task, RunnerHandle { wanted, hint, attached });
    }

    fn on_runner_finished(&mut self, task: TaskId, set: &AssignmentSet) {
        self.runners.remove(&task);
        // The task was assigned again while its runner was ending.
        if let Some(task) = set.task(task) {
            self.start_runner(set, task, TaskAssignmentOrigin::Journal);
        }
    }

    fn hint(&self, hint: ContainerChangeHint) {
        match hint {
            Some(task) => {
                let standing = self.runners.values().filter(|it| it.attached == hint);
                for running in self.runners.get(&task).into_iter().chain(standing) {
                    running.hint.notify_one();
                }
            }
            None => {
                self.context.channels.tasks.engine_changed();
                for running in self.runners.values() {
                    running.hint.notify_one();
                }
            }
        }
    }

    /// Removes the orphaned container or files of a task that were found on this node, unless the task is assigned to
    /// this node.
    fn remove_orphan(&mut self, task: TaskId, set: &AssignmentSet) {
        if self.runners.contains_key(&task) || set.task(task).is_some() {
            return;
        }
        tracing::info!(task.id = %task, "removing the containers and files of a task that is not assigned to this node");
        let wanted = TaskAssignment {
            goal: DesiredTaskState::Gone,
            is_paused: false,
            inputs: None,
            contact: LeaderContact::default(),
            leases: Arc::default(),
        };
        self.spawn(task, wanted, swarm_domain::TaskStatus::default(), ObservedContainer::Unknown);
    }
}

/// Notifies a task runner that its task's desired state or inputs have changed.
fn update(running: &RunnerHandle, set: &AssignmentSet, task: &Arc<Task>) {
    running.wanted.send_if_modified(|wanted| {
        // A desired state never goes back: a task that has left the assignments is not started again.
        let goal = wanted.goal.max(DesiredTaskState::of(task.desired));
        let mut changed = (goal, task.paused) != (wanted.goal, wanted.is_paused);
        (wanted.goal, wanted.is_paused) = (goal, task.paused);
        if wanted.inputs.is_none() {
            wanted.inputs = inputs(set, task, goal).map(Arc::new);
            changed |= wanted.inputs.is_some();
        }
        changed
    });
}

/// Collects what a task's container is created from. Secrets and configs are included only if the task is meant to run.
fn inputs(
    set: &AssignmentSet,
    task: &Arc<Task>,
    goal: DesiredTaskState,
) -> Option<TaskRunnerInputs> {
    let version = set.spec(task.service, task.spec)?;
    let (spec, leads) = (Arc::clone(&version.spec), version.mount_scope);
    let containers = || spec.task_template.containers();
    let (secrets, configs) = if goal <= DesiredTaskState::Run {
        (
            containers()
                .flat_map(|it| &it.secrets)
                .map(|it| set.secret(it.secret_id).cloned())
                .collect::<Option<Vec<_>>>()?,
            containers()
                .flat_map(|it| &it.configs)
                .map(|it| set.config(it.config_id).cloned())
                .collect::<Option<Vec<_>>>()?,
        )
    } else {
        (Vec::new(), Vec::new())
    };
    let volume_limits = version.volume_limits.clone();
    Some(TaskRunnerInputs {
        task: Arc::clone(task),
        spec,
        leads,
        volume_limits,
        restricted_images: version.restricted_images.clone(),
        secrets,
        configs,
    })
}
