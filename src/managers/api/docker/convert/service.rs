//! Services as Docker's JSON.

use std::time::Duration;

use serde_json::{Map, Value, json};
use swarm_api_types::status::{RouteFailure, ServiceObstacle};
use swarm_app::services::CreatedService;
use swarm_domain::service::autoscale::AutoscaleState;
use swarm_domain::service::instance::ExternalInstance;
use swarm_domain::service::policy::UpdatePolicy;
use swarm_domain::service::time_zone::TimeZoneDatabase;
use swarm_domain::service::update_cause::UpdateFailure;
use swarm_domain::service::{Service, ServiceSpec, UpdateState, UpdateStatus};
use swarm_domain::task::TaskAddress;
use swarm_domain::{TaskState, Timestamp};
use swarm_health::services::progress::is_counted;
use swarm_health::{LocalImageIndex, RouteConflictWarnings};
use swarm_state::State;

use super::network::addresses;
use super::{common_members, defaults, job, put, spec_value, value};
use crate::protocol::schemas;

/// How long a rollback is shown as started, even if it has already completed.
const MIN_ROLLBACK_DISPLAY_TIME: Duration = Duration::from_secs(2);

/// Adds a service's autoscaling policy and the autoscaler's last scaling decision to the service's JSON.
fn put_autoscaling(members: &mut Map<String, Value>, state: &State, service: &Service) {
    if let Some(policy) = &state.autoscaling_policy(service) {
        put(members, "Autoscale", value(policy));
    }
    if let Some(scaled) = &service.scaled {
        let AutoscaleState { replicas, before, at, message, .. } = scaled;
        let at = at.to_string();
        let shown = json!({"Before": before, "Replicas": replicas, "At": at, "Message": message});
        put(members, "Autoscaled", shown);
    }
}

/// Adds to a service's JSON the reason why its running tasks cannot serve requests from the reverse proxy.
fn put_route_failure(members: &mut Map<String, Value>, state: &State, service: &Service) {
    if let Some(failing) = swarm_health::routes::backends::FailingBackends::of(state, service) {
        let failure = RouteFailure {
            message: failing.message(),
            is_misconfigured: failing.is_misconfigured(),
        };
        put(members, "RouteFailure", value(&failure));
    }
}

/// Adds to a service's JSON what the service is waiting for, which clients of release 0.8 judge by themselves.
pub(crate) fn show_obstacle(shown: &mut Value, state: &State, service: &Service, now: Timestamp) {
    if let Some(found) = swarm_health::waits::obstacle(state, service, now) {
        let timeout_seconds = found.outlook.timeout().map(|it| it.as_secs());
        shown["Obstacle"] = value(&ServiceObstacle { message: found.message, timeout_seconds });
    }
}

/// A service as `GET /services/{id}` shows it.
pub(crate) fn service(
    state: &State,
    service: &Service,
    route_conflicts: &RouteConflictWarnings<'_>,
    images: &LocalImageIndex<'_>,
    zones: &TimeZoneDatabase,
) -> Value {
    let mut members =
        common_members(service.id.to_string(), &service.meta, service.meta.spec_revision);
    let mut spec = state.current_spec(service).map_or(Value::Null, |spec| spec_json(spec));
    // Clients wait for as many tasks as this number says, whether the user or autoscaling has set
    // it.
    let replicas = state.current_spec(service).and_then(|spec| service.replicas(spec));
    if let Some((shown, replicas)) = spec.pointer_mut("/Mode/Replicated/Replicas").zip(replicas) {
        *shown = replicas.into();
    }
    put_autoscaling(&mut members, state, service);
    put_route_failure(&mut members, state, service);
    if images.has_newer_image(service) {
        put(&mut members, "NewerImage", true.into());
    }
    let admin_rules = state.admin_rules_of(service);
    if !admin_rules.is_empty() {
        put(&mut members, "AdminRules", admin_rules.iter().map(ToString::to_string).collect());
    }
    if let Some(nodes) = state.current_spec(service).and_then(|spec| state.data_nodes(spec)) {
        put(&mut members, "DataNodes", nodes.iter().map(ToString::to_string).collect());
    }
    let unmounted = state.unmounted_data(service);
    if !unmounted.is_empty() {
        let sources = unmounted.iter().map(|it| it.location.source.as_str());
        put(&mut members, "UnmountedSources", sources.collect());
    }
    let warnings = swarm_app::services::warnings::lasting(state, service, route_conflicts);
    if !warnings.is_empty() {
        put(&mut members, "Warnings", warnings.into());
    }
    if service.is_external() {
        put(&mut members, "Instances", instances_json(service));
    }
    let stopped: Vec<String> = service.stopped_slots().map(|slot| slot.to_string()).collect();
    if !stopped.is_empty() {
        put(&mut members, "Stopped", stopped.into());
    }
    let endpoint = spec.get("EndpointSpec").cloned().unwrap_or_else(|| json!({}));
    put(&mut members, "Spec", spec);
    if let Some(previous) = service.previous.and_then(|number| state.spec(service.id, number)) {
        put(&mut members, "PreviousSpec", spec_json(&previous.spec));
    }
    let mut shown = Map::new();
    put(&mut shown, "Spec", endpoint);
    let ports = state.current_spec(service).map(|spec| service.published(spec));
    if let Some(ports) = ports.filter(|ports| !ports.is_empty()) {
        put(&mut shown, "Ports", value(&ports));
    }
    let virtual_ips = service.virtual_ips.iter().flat_map(|it| virtual_ip(state, it));
    let virtual_ips: Vec<_> = virtual_ips.collect();
    if !virtual_ips.is_empty() {
        put(&mut shown, "VirtualIPs", Value::Array(virtual_ips));
    }
    put(&mut members, "Endpoint", Value::Object(shown));
    if let Some(update) = &service.update {
        put(&mut members, "UpdateStatus", update_status(&with_check_output(state, update)));
    }
    job::put_job_status(&mut members, state, service, zones);
    Value::Object(members)
}

/// Returns a service's virtual IP in a network, and the corresponding IPv6 address.
fn virtual_ip(state: &State, it: &TaskAddress) -> Vec<Value> {
    let addresses = state
        .networks
        .get(&it.network)
        .map_or_else(|| vec![format!("{}/32", it.addr)], |network| addresses(network, it.addr));
    let shown = |addr| json!({ "NetworkID": it.network.to_string(), "Addr": addr });
    addresses.into_iter().map(shown).collect()
}

/// A service's spec with Docker's defaults, and without registry credentials, which are never shown.
pub(crate) fn spec_json(spec: &ServiceSpec) -> Value {
    let mut shown = common_spec_json(spec);
    defaults::fill_in_service(&mut shown);
    shown
}

pub(super) fn task_spec_json(spec: &ServiceSpec) -> Value {
    common_spec_json(spec).get_mut("TaskTemplate").map(Value::take).unwrap_or_default()
}

fn common_spec_json(spec: &ServiceSpec) -> Value {
    let mut shown = spec.clone();
    shown.task_template.container_spec.pull_options = None;
    // An earlier release may have stored the spec without defaults.
    shown.fill_in();
    UpdatePolicy::write_out(&mut shown.update_config, &mut shown.rollback_config);
    let mut shown = spec_value(&shown, schemas::SERVICE);
    if let Some(template) = shown.get_mut("TaskTemplate") {
        defaults::fill_in_task_template(template);
    }
    shown
}

/// Adds the output of a task's failed check to the message of the update that this task has stopped.
fn with_check_output(state: &State, update: &UpdateStatus) -> UpdateStatus {
    let mut update = update.clone();
    let Some(UpdateFailure::Task(id)) = update.cause.failure else { return update };
    if let Some(task) = state.task(id).filter(|it| !it.status.check_output.is_empty()) {
        let (stored, shown) = (&task.status.error, task.status.error_with_output());
        update.message = update.message.replace(&format!("({stored})"), &format!("({shown})"));
    }
    update
}

fn update_status(update: &UpdateStatus) -> Value {
    let mut members = Map::new();
    put(&mut members, "State", Value::from(update.state.as_str()));
    if update.started_at > Timestamp(0) {
        put(&mut members, "StartedAt", Value::String(update.started_at.to_string()));
    }
    if let Some(at) = update.completed_at {
        put(&mut members, "CompletedAt", Value::String(at.to_string()));
    }
    put(&mut members, "Message", Value::from(update.message.clone()));
    Value::Object(members)
}

/// Shows a service's rollback as started during its first seconds, even if it has completed. A rollback completes at once
/// if the old tasks still run. The Docker CLI, which polls five times a second, reports a rollback only if it sees the
/// started state.
pub(crate) fn show_new_rollback(shown: &mut Value, service: &Service, now: Timestamp) {
    let Some(update) = &service.update else { return };
    let is_new = now < update.started_at.after(MIN_ROLLBACK_DISPLAY_TIME);
    if update.state == UpdateState::RollbackCompleted && is_new {
        let message = shown["UpdateStatus"]["Message"].as_str().unwrap_or_default();
        let update = UpdateStatus { message: message.to_owned(), ..update.clone() };
        let begun = UpdateStatus {
            state: UpdateState::RollbackStarted,
            completed_at: None,
            message: update.message_before_completion().to_owned(),
            ..update
        };
        shown["UpdateStatus"] = update_status(&begun);
    }
}

/// Returns Docker's `ServiceStatus` of a service: the numbers of running, desired and completed tasks. The numbers follow
/// Docker's rules, not those of `domain::progress`. For a job, the desired number is the number of tasks that may run
/// concurrently, and only the current run counts. A task that is shutting down does not count, though its container may
/// still run.
pub(crate) fn service_status(state: &State, service: &Service) -> Value {
    let (mut running, mut wanted, mut completed) = (0u64, 0u64, 0u64);
    for task in state.tasks_of(service.id).filter(|task| is_counted(state, service, task)) {
        let is_done = service.job.is_some() && task.status.state == TaskState::Complete;
        let is_wanted = task.desired <= TaskState::Running && !is_done;
        let is_ready = !task.status.condition().is_not_ready();
        let runs = task.status.state == TaskState::Running && !state.is_on_unreachable_node(task);
        running += u64::from(is_wanted && runs && is_ready);
        wanted += u64::from(is_wanted);
        completed += u64::from(task.status.state == TaskState::Complete);
    }
    if service.is_external() {
        (running, wanted) = (count(service.healthy().count()), count(service.instances.len()));
    }
    let spec = state.current_spec(service);
    let extent = spec.and_then(|spec| spec.mode.extent());
    let at_once = extent.map(|it| it.at_once);
    let replicas = spec.and_then(|spec| service.replicas(spec)).filter(|_| !service.is_external());
    json!({
        "RunningTasks": running,
        "DesiredTasks": replicas.or(at_once).unwrap_or(wanted),
        "CompletedTasks": completed,
    })
}

fn count(length: usize) -> u64 {
    u64::try_from(length).unwrap_or(u64::MAX)
}

pub(crate) fn created_service(created: CreatedService) -> Value {
    let mut made = json!({ "ID": created.id.to_string() });
    if !created.warnings.is_empty() {
        made["Warnings"] = created.warnings.into();
    }
    made
}

/// Converts the registered instances of an external service to JSON for `GET /services/{id}`.
fn instances_json(service: &Service) -> Value {
    let one = |it: &ExternalInstance| {
        let mut shown = serde_json::to_value(&it.registration).unwrap_or_default();
        for (key, value) in [("ID", &it.alias.id), ("Endpoint", &it.alias.endpoint)] {
            if !value.is_empty() {
                shown[key] = value.clone().into();
            }
        }
        shown["Health"] = it.health.as_str().into();
        shown["Since"] = it.since.to_string().into();
        shown["Message"] = it.message.clone().into();
        if it.expires_at > Timestamp(0) {
            shown["ExpiresAt"] = it.expires_at.to_string().into();
        }
        shown
    };
    service.instances.iter().map(one).collect()
}
