//! Creates, starts and removes one-off tasks (`swarm run --like SERVICE`).
//!
//! A one-off task belongs to a [`OneOffSession`] on the manager that serves its client. Every manager removes the one-off
//! tasks whose session has ended, or whose manager is lost.
//!
//! The task runs in an internal service that is built from a replica's spec, and has no volume claims of its own. The planner
//! prepares it (`planner/modes/one_off`), and `api/extensions/one_off` attaches to its container before it starts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use swarm_domain::admission::VolumeHostPathLimit;
use swarm_domain::collections::{CollectMap as _, DynSort as _};
use swarm_domain::service::one_off::{OneOffCommand, OneOffTemplate};
use swarm_domain::task::Slot;
use swarm_domain::{NodeId, Service, ServiceId, ServiceSpec, SpecVersion, Task, TaskState};
use swarm_state::{Change, Object, Precondition, State, View};
use tokio::sync::watch;

use super::admit;
use crate::admission_webhooks::SpecAdmission;
use crate::error::{Error, GrpcStatusCode};
use crate::{App, ChangeOrigin, RequestStateSnapshot, lookup, services};

/// How long the end of a session waits for the removal of its task.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a one-off task may wait for a node.
const SCHEDULING_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a node may take to pull the image and create the container of a one-off task.
const PREPARATION_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// The registry of the one-off tasks whose clients are connected to this daemon. Each task is identified by the internal
/// service that was created to run it. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct OneOffSessionRegistry(Arc<Mutex<BTreeSet<ServiceId>>>);

impl OneOffSessionRegistry {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<ServiceId>> {
        self.0.lock()
    }
}

#[derive(Debug)]
pub struct OneOffRequest {
    /// The name or ID of the service whose spec the one-off task is based on.
    pub service: String,
    /// The service replica on which the one-off task is based: the replica's number, or for a global service the
    /// replica's node.
    pub slot: Option<String>,
    pub command: OneOffCommand,
}

/// A guard that ties a one-off task to a client's connection. The task is removed soon after the guard is dropped.
#[derive(Debug)]
pub struct OneOffSession {
    app: App,
    id: ServiceId,
    views: watch::Receiver<View>,
    template: OneOffTemplate,
    /// The name of the internal service that was created to run the one-off task.
    pub name: String,
}

/// Creates a one-off task, which waits for [`OneOffSession::start`] once its container exists.
pub async fn create(
    app: &App,
    by: &ChangeOrigin,
    request: &OneOffRequest,
) -> Result<OneOffSession, Error> {
    let read = app.read_to_change().await?;
    let manager = app.control.state().node.ok_or_else(Error::no_dispatcher)?;
    let id = ServiceId::from_bytes(app.env.entropy.id());
    let (template, service, version) = build(&read, by, request, id, manager)?;
    app.one_off_sessions.lock().insert(id);
    let (views, name) = (read.store.watch(), service.name.clone());
    let mut session = OneOffSession { app: app.clone(), id, views, template, name };
    let changes = [Object::Service(Arc::new(service)), Object::SpecVersion(Arc::new(version))];
    let changes = changes.map(|object| Change::Put { object, expect: Precondition::Absent });
    // The caller is authorized for the template. The spec has labels that only the cluster may set.
    let (daemon, mut admission) = (ChangeOrigin::daemon(), SpecAdmission::new(by));
    app.propose_with_admission(&read.store, &daemon, changes.into(), &mut admission).await?;
    session.wait_until_created().await?;
    Ok(session)
}

/// Authorizes a request for a one-off task, and builds the internal service that will run the task.
fn build(
    read: &RequestStateSnapshot,
    by: &ChangeOrigin,
    request: &OneOffRequest,
    id: ServiceId,
    manager: NodeId,
) -> Result<(OneOffTemplate, Service, SpecVersion), Error> {
    let view = &read.view;
    let refused = |text: String| Error::conflict(text);
    let original = lookup::service(view, &request.service)?;
    let current = services::current_version(read, original)?;
    let name = &original.name;
    let slot = resolve_slot(view, original, &current.spec, request.slot.as_deref())?;
    by.caller.authorize_account(|account| view.authorize_one_off(account, current, slot))?;
    if current.spec.is_internal() || !original.instances.is_empty() {
        let text = format!("{name} has no tasks to copy: choose a service from `swarm service ls`");
        return Err(Error::invalid(text));
    }
    if request.command.arguments.is_empty() {
        return Err(Error::invalid("Cmd: a one-off task needs a command"));
    }
    view.check_replica_is_idle(original, &current.spec, slot, "").map_err(refused)?;
    let choice = view.one_off_node(original, &current.spec, slot).map_err(refused)?;
    let spec = current.spec.with_one_off_command(slot, &request.command, choice);
    spec.validate().map_err(|error| Error::invalid(error.to_string()))?;
    let mut spec = spec.into_one_off(slot, id, manager);
    super::socket_mounts::apply_role(view, &mut spec);
    admit::admit(view, &spec, None)?;
    super::runnable::check(view, &spec, None)?;
    let template = OneOffTemplate { service: name.clone(), slot };
    let (service, version) = Service::create(id, spec);
    let rules = view.rules_for_one_off(original, &service.name);
    // Several sources may expand to one name. The limit of a deployer's mount comes last, so that it is the one kept.
    let mut limits: Vec<_> = current.volume_limits.iter().collect();
    limits.dyn_sort_by_key(|(_, limit)| matches!(limit, VolumeHostPathLimit::NoHostPaths));
    let volume_limits =
        limits.into_iter().map(|(it, limit)| (template.volume_source(it), limit.clone()));
    let version = SpecVersion {
        mount_scope: current.mount_scope,
        volume_limits: volume_limits.collect_map(),
        restricted_images: current.restricted_images.clone(),
        ..version
    };
    Ok((template, Service { rules, ..service }, version))
}

fn resolve_slot(
    state: &State,
    service: &Service,
    spec: &ServiceSpec,
    text: Option<&str>,
) -> Result<Slot, Error> {
    let name = &service.name;
    let Some(text) = text else {
        return state.default_one_off_slot(service, spec).ok_or_else(|| {
            let text = format!(
                "no node meets the constraints of {name}: see `swarm service explain {name}`"
            );
            Error::control(GrpcStatusCode::FailedPrecondition, text)
        });
    };
    if spec.mode.is_per_node() {
        return Ok(Slot::Node(lookup::node(state, text)?.id));
    }
    let exists = |number: &u32| {
        let slot = Slot::Number(*number);
        (1..=spec.mode.slots().unwrap_or(1).max(1)).contains(&u64::from(*number))
            || state.tasks_of(service.id).any(|task| task.slot == slot)
            || state.claim_table.of_slot(name, slot).next().is_some()
    };
    text.parse().ok().filter(exists).map(Slot::Number).ok_or_else(|| {
        Error::missing(format!(
            "service {name} has no replica {text}: see `swarm service ps {name}`"
        ))
    })
}

impl OneOffSession {
    /// Waits until the one-off task's internal service, which the Raft leader has already committed, appears in this
    /// manager's copy of the cluster state.
    async fn wait_until_created(&mut self) -> Result<(), Error> {
        let id = self.id;
        let has_task = |view: &View| view.tasks_of(id).next().is_some();
        let created = self.views.wait_for(has_task);
        match self.app.env.clock.timeout(SCHEDULING_TIMEOUT, created).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(Error::no_leader()),
        }
    }

    fn task_in(&self, view: &State) -> Result<Arc<Task>, Error> {
        let (name, template) = (&self.name, &self.template.service);
        let is_removed = view.service(self.id).is_none_or(|it| it.removing);
        let has_ended = |task: &Task| {
            [TaskState::Complete, TaskState::Failed, TaskState::Rejected]
                .contains(&task.status.state)
        };
        let reason = match view.tasks_of(self.id).next() {
            Some(task) if has_ended(task) || task.is_live() && !is_removed => {
                return Ok(Arc::clone(task));
            }
            _ if is_removed => format!("the task or service {template} was removed"),
            Some(task) if view.is_on_unreachable_node(task) => "its node is unreachable".to_owned(),
            Some(_) | None => {
                "its node was drained or cut off, or one of its volumes was moved, restored or detached"
                    .to_owned()
            }
        };
        Err(Error::conflict(format!(
            "the one-off task {name} was stopped, because {reason}: check what the command has done before you run it again"
        )))
    }

    /// Waits until this session's one-off task meets a condition. The wait is cancellation safe.
    pub async fn wait_for(
        &self,
        condition: impl Fn(&Task) -> bool + Send,
    ) -> Result<Arc<Task>, Error> {
        let mut views = self.views.clone();
        loop {
            let view = views.borrow_and_update().clone();
            let task = self.task_in(&view)?;
            if condition(&task) {
                return Ok(task);
            }
            views.changed().await.map_err(|_| Error::no_leader())?;
        }
    }

    pub async fn wait_until_prepared(&self) -> Result<Arc<Task>, Error> {
        for (state, timeout) in
            [(TaskState::Assigned, SCHEDULING_TIMEOUT), (TaskState::Ready, PREPARATION_TIMEOUT)]
        {
            let reached = self.wait_for(move |task| task.status.state >= state);
            match self.app.env.clock.timeout(timeout, reached).await {
                Ok(task) => drop(task?),
                Err(_) => break,
            }
        }
        let task = self.wait_for(|_| true).await?;
        if task.status.state == TaskState::Ready {
            return Ok(task);
        }
        let (name, status) = (&self.name, &task.status);
        let reason = if status.error.is_empty() { &status.message } else { &status.error };
        Err(Error::conflict(format!("the one-off task {name} cannot start: {reason}")))
    }

    /// Signals the node of the one-off task to start the task's already created container. Fails if the task was stopped
    /// meanwhile, or if an at-most-once replica has begun to run.
    pub async fn start(&self) -> Result<(), Error> {
        let start = |read: &RequestStateSnapshot| {
            let (view, task) = (&read.view, self.task_in(&read.view)?);
            let original = lookup::service(view, &self.template.service)?;
            let spec = &services::current_version(read, original)?.spec;
            view.check_replica_is_idle(original, spec, self.template.slot, &self.name)
                .map_err(Error::conflict)?;
            let expect = Precondition::At(task.meta.revision);
            let next = Task { desired: task.desired.max(TaskState::Running), ..Task::clone(&task) };
            Ok(vec![Change::Put { object: Object::Task(Arc::new(next)), expect }])
        };
        self.app.change(&ChangeOrigin::daemon(), start).await
    }

    /// Ends the client's session and removes its one-off task. If the task has ended, also waits briefly until the task
    /// is gone from the cluster state, so that the client's next command does not see it.
    pub async fn finish(self) {
        let (app, id, mut views) = (self.app.clone(), self.id, self.views.clone());
        drop(self);
        remove_abandoned(&app).await;
        let is_settled = |view: &View| {
            view.service(id).is_none() || view.tasks_of(id).any(|task| task.may_run())
        };
        app.env.clock.timeout(REMOVAL_TIMEOUT, views.wait_for(is_settled)).await.ok();
    }
}

impl Drop for OneOffSession {
    fn drop(&mut self) {
        self.app.one_off_sessions.lock().remove(&self.id);
    }
}

/// Returns the state changes that remove a service's one-off tasks, to be committed together with the removal of the
/// service.
pub(crate) fn removals(state: &State, template: &Service) -> Vec<Change> {
    let one_offs = state.one_offs_of(&template.name).into_iter();
    one_offs.filter(|it| !it.removing).map(services::removal).collect()
}

/// The changes that remove the one-off tasks which no client uses any more.
pub fn abandoned(app: &App, state: &State) -> Vec<Change> {
    let (own, now) = (app.control.state().node, app.env.clock.now());
    let is_abandoned = |(service, spec): &(&Arc<Service>, &ServiceSpec)| {
        let has_no_client = if spec.one_off_manager() == own {
            !app.one_off_sessions.lock().contains(&service.id)
        } else {
            state.has_lost_its_manager(spec, now)
        };
        let template = spec.one_off_template().and_then(|it| state.service_named(&it.service));
        !service.removing
            && (has_no_client || template.is_none_or(|it| it.removing))
            && !state.awaits_fencing(service, spec, now)
    };
    state.one_offs().filter(is_abandoned).map(|(service, _)| services::removal(service)).collect()
}

pub async fn remove_abandoned(app: &App) {
    let removed = app.change(&ChangeOrigin::daemon(), |read| Ok(abandoned(app, &read.view))).await;
    if let Err(error) = removed {
        tracing::debug!(%error, "cannot remove one-off tasks without a client: will retry");
    }
}
