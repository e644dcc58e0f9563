//! Actions on a single slot of a service: stop, start, restart, pause or remove one container while the others keep
//! running.

use std::sync::Arc;

use swarm_domain::service::slot_command::ReplicaCommandKind;
use swarm_domain::task::Slot;
use swarm_domain::{Service, ServiceSpec, SpecVersion, Task, TaskState};
use swarm_state::{Change, Object, Precondition, State};

use crate::error::{Error, ErrorKind, GrpcStatusCode};
use crate::{App, ChangeOrigin, RequestStateSnapshot, lookup, services};

#[derive(Debug)]
pub struct ResolvedContainerReference<'a> {
    pub service: &'a Arc<Service>,
    /// The replica slot that the container reference names, such as 2 in `web.2`; `None` if it names the whole service.
    pub slot: Option<Slot>,
    /// The newest task of the replica that the container reference names, or of the whole service if it names no replica.
    pub task: Option<&'a Arc<Task>>,
}

/// Finds a service by its name or ID, or one of its containers: by name as `swarm service ps` (`web.2`) or `docker ps`
/// (`web.2.<task>`) shows it, or by the task's ID.
pub fn find<'a>(state: &'a State, text: &str) -> Result<ResolvedContainerReference<'a>, Error> {
    let of = |service: &'a Arc<Service>, slot: Option<Slot>| {
        let tasks = state.tasks_of(service.id).filter(|task| task.desired < TaskState::Remove);
        let tasks = tasks.filter(|task| slot.is_none_or(|slot| task.slot == slot));
        let task = tasks.max_by_key(|task| (task.is_live(), task.meta.created_at));
        ResolvedContainerReference { service, slot, task }
    };
    if let Ok(service) = lookup::service(state, text) {
        return Ok(of(service, None));
    }
    let missing = || Error::not_found("container", text);
    let (name, last) = text.rsplit_once('.').unwrap_or(("", text));
    if let Ok(service) = lookup::service(state, name)
        && let Some(slot) = parse_slot(state, service, last)
    {
        let found = of(service, Some(slot));
        let is_there = found.task.is_some() || service.is_stopped(slot);
        return if is_there { Ok(found) } else { Err(missing()) };
    }
    let task = lookup::task(state, last).map_err(|error| match error.kind {
        ErrorKind::NotFound => missing(),
        _ => error,
    })?;
    let service = state.service(task.service).ok_or_else(missing)?;
    let is_standalone = state.current_spec(service).is_none_or(|spec| spec.is_attachment());
    if is_standalone { Err(missing()) } else { Ok(of(service, Some(task.slot))) }
}

/// Parses a slot number or, for services with one task per node, a node name.
fn parse_slot(state: &State, service: &Service, text: &str) -> Option<Slot> {
    if state.current_spec(service)?.mode.is_per_node() {
        return lookup::node(state, text).ok().map(|node| Slot::Node(node.id));
    }
    text.parse().ok().map(Slot::Number)
}

/// An action on a single container of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplicaSlotAction {
    Stop,
    Start,
    Restart,
    Remove,
}

/// Whether a reference names a single container or a whole service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplicaActionTargetKind {
    Container,
    Service,
}

/// Applies an action to the container that `text` names. Does nothing if `text` names a whole service.
pub(crate) async fn apply_action(
    app: &App,
    by: &ChangeOrigin,
    text: &str,
    action: ReplicaSlotAction,
) -> Result<ReplicaActionTargetKind, Error> {
    let read = app.read_to_change().await?;
    if find(&read.view, text)?.slot.is_none() {
        return Ok(ReplicaActionTargetKind::Service);
    }
    app.change(by, |read| changes(read, text, action)).await?;
    Ok(ReplicaActionTargetKind::Container)
}

fn changes(
    read: &RequestStateSnapshot,
    text: &str,
    action: ReplicaSlotAction,
) -> Result<Vec<Change>, Error> {
    let ResolvedContainerReference { service, slot: place, task } = find(&read.view, text)?;
    let slot = place.ok_or_else(|| Error::not_found("container", text))?;
    let is_live = task.is_some_and(|task| task.is_live());
    let has_ended = task.is_some_and(|task| task.status.state == TaskState::Complete);
    let is_stopped = service.is_stopped(slot);
    let command = match action {
        ReplicaSlotAction::Remove => return removal_changes(read, service, text, slot),
        // A completed task of a job is neither stopped nor run again.
        _ if service.job.is_some() && has_ended => return Ok(Vec::new()),
        ReplicaSlotAction::Stop if is_stopped => return Ok(Vec::new()),
        ReplicaSlotAction::Start if is_live && !is_stopped => return Ok(Vec::new()),
        ReplicaSlotAction::Stop => ReplicaCommandKind::Stopped,
        ReplicaSlotAction::Restart if !is_stopped => ReplicaCommandKind::Restart,
        ReplicaSlotAction::Start | ReplicaSlotAction::Restart => ReplicaCommandKind::Start,
    };
    Ok(vec![put(service, service.with_slot_command(slot, command))])
}

/// Returns the state change that records a user's command, such as stop or restart, for one replica of a service. The
/// change fails if the service was modified in the meantime, for example by the orchestrator.
fn put(service: &Service, next: Service) -> Change {
    let expect = Precondition::At(service.meta.revision);
    Change::Put { object: Object::Service(Arc::new(next)), expect }
}

/// Returns the state changes that remove one specific replica of a service and reduce the service's replica count by one.
fn removal_changes(
    read: &RequestStateSnapshot,
    service: &Service,
    text: &str,
    slot: Slot,
) -> Result<Vec<Change>, Error> {
    let name = &service.name;
    let refuse = |why: &str| {
        let text = format!("{text} cannot be removed from {name}: {why}");
        Err(Error::control(GrpcStatusCode::FailedPrecondition, text))
    };
    if service.autoscale.is_some() {
        return refuse(&format!("{name} is autoscaled, DELETE /api/scaling/policies/{name} first"));
    }
    let known = &services::current_version(read, service)?.spec;
    let Some(count) = known.replicas() else {
        return refuse(
            "the service is not in replicated mode, so it has no replica count; stop the \
             container, or change the constraints",
        );
    };
    let mut spec = ServiceSpec::clone(known);
    spec.mode = spec.mode.scaled(count.saturating_sub(1)).unwrap_or(spec.mode);
    let (next, version): (Service, SpecVersion) = services::with_new_spec(read, service, spec)?;
    let version = Object::SpecVersion(Arc::new(version));
    Ok(vec![
        put(service, next.with_slot_command(slot, ReplicaCommandKind::Remove)),
        Change::Put { object: version, expect: Precondition::Absent },
    ])
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseState {
    Paused,
    Resumed,
}

/// Pauses or resumes the running containers that `text` names.
pub async fn set_pause_state(
    app: &App,
    by: &ChangeOrigin,
    text: &str,
    set_pause_state: PauseState,
) -> Result<(), Error> {
    app.change(by, |read| pause_changes(read, text, set_pause_state)).await
}

fn pause_changes(
    read: &RequestStateSnapshot,
    text: &str,
    set_pause_state: PauseState,
) -> Result<Vec<Change>, Error> {
    let paused = set_pause_state == PauseState::Paused;
    let ResolvedContainerReference { service, slot, .. } = find(&read.view, text)?;
    let runs = |task: &&Arc<Task>| task.is_live() && task.status.state == TaskState::Running;
    let tasks = read.view.tasks_of(service.id).filter(runs);
    let tasks: Vec<_> = tasks.filter(|it| slot.is_none_or(|slot| it.slot == slot)).collect();
    if tasks.is_empty() {
        return Err(Error::conflict(format!("container {text} is not running")));
    }
    let change = |task: &Arc<Task>| {
        let next = Task { paused, ..Task::clone(task) };
        let expect = Precondition::At(task.meta.revision);
        Change::Put { object: Object::Task(Arc::new(next)), expect }
    };
    Ok(tasks.into_iter().filter(|task| task.paused != paused).map(change).collect())
}
