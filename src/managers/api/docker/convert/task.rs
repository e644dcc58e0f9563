//! Tasks as Docker's JSON.

use serde_json::{Map, Value, json};
use swarm_app::Caller;
use swarm_domain::container::resources::GenericResource;
use swarm_domain::node::device::granted_generic_resources;
use swarm_domain::task::{ContainerStatus, CrashLoopState, Slot};
use swarm_domain::{Service, Task, TaskState, Timestamp};
use swarm_state::State;

use super::service::task_spec_json;
use super::{common_members, network_attachment, put, value};

/// A task as `GET /tasks/{id}` shows it.
pub(crate) fn task(state: &State, task: &Task, now: Timestamp) -> Value {
    let mut members = common_members(task.id.to_string(), &task.meta, task.meta.revision);
    put(&mut members, "Labels", json!({}));
    let template = state.spec(task.service, task.spec).map(|it| task_spec_json(&it.spec));
    put(&mut members, "Spec", template.unwrap_or_else(|| json!({})));
    put(&mut members, "ServiceID", Value::String(task.service.to_string()));
    let run = state.service(task.service).and_then(|service| service.job);
    if let Slot::Number(slot) = task.slot {
        // Docker's clients count the tasks of a job from 0.
        put(&mut members, "Slot", (slot - u32::from(run.is_some())).into());
    }
    if let Some(run) = run {
        let iteration = match task.run {
            0 => run.iteration - u64::from(task.spec < run.since),
            number => number,
        };
        put(&mut members, "JobIteration", json!({ "Index": iteration }));
    }
    if let Some(node) = task.target_node() {
        put(&mut members, "NodeID", Value::String(node.to_string()));
    }
    put(&mut members, "Status", status(state, task, now));
    put(&mut members, "DesiredState", Value::from(desired(state, task).as_str()));
    if task.restarts.count > 0 {
        let CrashLoopState { count, since } = task.restarts;
        put(&mut members, "Restarts", json!({ "Count": count, "Since": since.to_string() }));
    }
    let attachments: Vec<Value> =
        task.addresses.iter().filter_map(|it| network_attachment(state, it)).collect();
    if !attachments.is_empty() {
        put(&mut members, "NetworksAttachments", Value::Array(attachments));
    }
    if let Some(resources) = generic_resources(state, task) {
        put(&mut members, "GenericResources", value(&resources));
    }
    if !task.devices.is_empty() {
        put(&mut members, "AssignedDevices", value(&task.devices));
    }
    Value::Object(members)
}

/// Returns the generic resources that a task's main container has on its node; `None` if it has none.
fn generic_resources(state: &State, task: &Task) -> Option<Vec<GenericResource>> {
    let resources = state.spec(task.service, task.spec)?.spec.task_template.resources.as_ref()?;
    let node = &state.node(task.node?)?.description.as_ref()?.resources;
    let granted =
        granted_generic_resources(task.devices_of(""), resources.reservations.as_ref(), node);
    (!granted.is_empty()).then_some(granted)
}

/// Adds restart information to the error text in a task's JSON: when the next attempt is due, and how often the task's
/// container has exited recently.
pub(crate) fn add_restart_info(shown: &mut Value, state: &State, task: &Task, now: Timestamp) {
    let delay = task.not_before.since(now).as_secs();
    let is_over = task.status.state.is_terminal();
    let waits = delay > 0 && (task.status.state < TaskState::Starting || is_over);
    let next = waits.then(|| format!("next try in {delay} s"));
    let often = task.is_restarting(now).then(|| task.restart_summary());
    let parts: Vec<String> = next.into_iter().chain(often).collect();
    if parts.is_empty() {
        return;
    }
    // A task in backoff has no error of its own, so show the error of the previous task.
    let own = Some(task.status.error_with_output()).filter(|error| !error.is_empty());
    let reason = own.or_else(|| {
        let ended = state.tasks_of(task.service).filter(|it| it.slot == task.slot);
        let ended = ended.filter(|it| it.status.state.is_terminal() && !it.status.error.is_empty());
        ended.max_by_key(|it| it.status_time()).map(|it| it.status.error_with_output())
    });
    let reason = reason.map(|error| format!(": {error}")).unwrap_or_default();
    if let Some(Value::Object(status)) = shown.get_mut("Status") {
        let summary = parts.join(", ");
        status.insert("Err".to_owned(), format!("{summary}{reason}").into());
        if waits {
            status.insert("Countdown".to_owned(), summary.into());
        }
    }
}

/// Adds the reason why a task was evicted to the task's JSON: as an identifier in the `Eviction` field, and as a readable
/// description in front of the error text.
pub(crate) fn add_eviction(shown: &mut Value, state: &State, task: &Task, caller: &Caller) {
    let Some(reason) = task.eviction else { return };
    let Some(Value::Object(status)) = shown.get_mut("Status") else { return };
    let mut text = format!("evicted: {}", state.describe_eviction(reason, |it| caller.sees(it)));
    if let Some(Value::String(error)) = status.get("Err") {
        text = format!("{text}; {error}");
    }
    put(status, "Err", text.into());
    put(status, "Eviction", reason.as_str().into());
}

/// Returns the desired state of a task as Docker shows it. For a job's tasks, Docker shows `complete` instead of
/// `running`.
pub(crate) fn desired(state: &State, task: &Task) -> TaskState {
    let is_job = state.service(task.service).is_some_and(|service| service.job.is_some());
    let is_done = task.status.state == TaskState::Complete && task.desired == TaskState::Shutdown;
    if is_job && (task.desired == TaskState::Running || is_done) {
        return TaskState::Complete;
    }
    task.desired
}

fn status(state: &State, task: &Task, now: Timestamp) -> Value {
    let status = &task.status;
    let mut members = Map::new();
    let at = if status.at.0 == 0 { task.meta.created_at } else { task.status_time() };
    put(&mut members, "Timestamp", Value::String(at.to_string()));
    put(&mut members, "State", Value::from(status.state.as_str()));
    put(&mut members, "Message", Value::from(status.message.clone()));
    let error = task_error(state, task, now);
    if !error.is_empty() {
        put(&mut members, "Err", Value::from(error));
    }
    if !status.check_output.is_empty() {
        put(&mut members, "CheckOutput", Value::from(status.check_output.clone()));
    }
    if let Some(container) = &status.container {
        put(&mut members, "ContainerStatus", container_status(container));
    }
    let ports =
        if status.ports.is_empty() { json!({}) } else { json!({"Ports": value(&status.ports)}) };
    put(&mut members, "PortStatus", ports);
    Value::Object(members)
}

/// Returns the error of a task, or the reason why the task waits or was stopped; empty if there is none.
pub(crate) fn task_error(state: &State, task: &Task, now: Timestamp) -> String {
    let reported = task.status.error_with_output();
    let error = match state.data_away(task) {
        Some((claim, away)) => away.text(&claim.host, Some(now)),
        None if !reported.is_empty() => reported,
        None if is_stopped(state, task) => "stopped manually".to_owned(),
        None if state.waits_for_predecessor(task) => "waiting for the old task to stop".to_owned(),
        None => swarm_health::services::lost_task_note(state, task)
            .unwrap_or_else(|| port_conflicts(state, task)),
    };
    match state.disruption_budget_wait(task) {
        Some(wait) if error.is_empty() => wait,
        Some(wait) => format!("{wait}; {error}"),
        None => error,
    }
}

/// Whether a task is the most recent task of a replica slot that a user has stopped.
fn is_stopped(state: &State, task: &Task) -> bool {
    let service = state.service(task.service).filter(|service| service.is_stopped(task.slot));
    let own = |service: &Service| {
        let tasks = state.tasks_of(service.id).filter(|other| other.slot == task.slot);
        tasks.max_by_key(|other| other.meta.created_at).map(|last| last.id)
    };
    service.and_then(|service| own(service)) == Some(task.id)
}

/// Returns the message that lists the nodes on which other processes hold a running task's published ports; empty if
/// there are none.
fn port_conflicts(state: &State, task: &Task) -> String {
    if task.status.state != TaskState::Running {
        return String::new();
    }
    let Some(service) = state.service(task.service) else { return String::new() };
    let conflicts = state.nodes.values().filter_map(|node| {
        let description = node.description.as_ref()?;
        let ports = description.taken_ports.get(&service.name)?;
        let ports: Vec<_> = ports.iter().map(String::as_str).collect();
        Some(format!("{} on {}", ports.join(", "), description.hostname))
    });
    let conflicts: Vec<_> = conflicts.collect();
    if conflicts.is_empty() {
        return String::new();
    }
    format!("port taken by another program: {}", conflicts.join("; "))
}

fn container_status(container: &ContainerStatus) -> Value {
    json!({
        "ContainerID": container.id,
        "PID": container.pid,
        "ExitCode": container.exit_code.unwrap_or_default(),
    })
}

/// The name of a task's container: `web.1.<task id>`, `web.<node id>.<task id>`.
pub(crate) fn task_name(state: &State, task: &Task) -> String {
    let service = state.service(task.service);
    service.map_or_else(|| task.name(&task.service.to_string()), |it| task.name(&it.name))
}
