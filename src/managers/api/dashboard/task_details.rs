//! `GET /x/v1/tasks/{id}`: what the cluster state says about one task, for the dashboard's task page.

pub(crate) mod containers;

use std::cmp::Reverse;

use axum::extract::{Path, State};
use axum::response::Response;
use swarm_api_types::tasks::{
    TaskAction, TaskCheckState, TaskContainerRole, TaskContainerSpec, TaskDetailsResponse,
    TaskMount, TaskNetworkAddress, TaskProbe, TaskSummary,
};
use swarm_app::Caller;
use swarm_app::access::remote_access;
use swarm_domain::collections::DynSort as _;
use swarm_domain::container::auxiliary::AuxiliaryRole;
use swarm_domain::container::probe::{Probe, ProbeKind, Probes};
use swarm_domain::container::{ContainerSpec, Mount};
use swarm_domain::secret::masking::masked_label;
use swarm_domain::task::check_output::with_output;
use swarm_domain::task::exit_status::ProcessExit;
use swarm_domain::task::probe_verdict::ProbeVerdict;
use swarm_domain::task::{Slot, TaskAddress};
use swarm_domain::volume::volume_name;
use swarm_domain::{Service, ServiceSpec, Task, TaskState, Timestamp};
use swarm_state::State as ClusterState;

use super::terminal;
use crate::context::HandlerContext;
use crate::docker::convert;
use crate::error::Error;
use crate::lookup;
use crate::protocol::extract::ApiRequest;
use crate::protocol::json_response::SnapshotResponse as _;

pub(crate) async fn inspect(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let task = lookup::task(&read.view, &text)?;
    let details = details(&read.view, task, &req.by.caller, ctx.deps.env.clock.now());
    Ok(read.json(&details.ok_or_else(|| Error::not_found("task", &text))?))
}

/// Returns the details of a task; `None` if the task's service is gone.
fn details(
    state: &ClusterState,
    task: &Task,
    caller: &Caller,
    now: Timestamp,
) -> Option<TaskDetailsResponse> {
    let service = state.service(task.service)?;
    let spec = &state.spec(task.service, task.spec)?.spec;
    let mut history: Vec<_> =
        state.all_tasks_of(service.id).filter(|other| other.slot == task.slot).collect();
    history.dyn_sort_by_key(|other| Reverse((other.meta.created_at, other.id)));
    let is_current = task.is_live() || history.first().is_some_and(|it| it.id == task.id);
    let slot = match task.slot {
        Slot::Number(number) => number.to_string(),
        Slot::Node(id) => state.node(id).map_or_else(|| id.to_string(), |node| node.title()),
    };
    let address = |it: &TaskAddress| {
        let network = state.networks.get(&it.network)?.name.clone();
        Some(TaskNetworkAddress { network, address: it.addr.to_string() })
    };
    let probes = Probes::of(spec).unwrap_or_default();
    Some(TaskDetailsResponse {
        summary: summary(state, task, caller, now),
        name: format!("{}.{slot}", service.name),
        service_id: service.id.to_string(),
        service: service.name.clone(),
        stack: state.stack_of_service(service.id).to_owned(),
        desired_state: task.desired,
        outdated: state.is_outdated(service, task),
        crash_loop: task.is_restarting(now).then(|| task.restart_summary()),
        restarts: task.restarts.count,
        starts_at: (task.not_before > now).then(|| task.not_before.to_string()),
        addresses: task.addresses.iter().filter_map(address).collect(),
        ports: task.status.ports.clone(),
        devices: task.devices.clone(),
        containers: container_specs(spec, task.slot),
        probes: probes.iter().map(|(kind, definition)| probe(task, kind, definition)).collect(),
        history: history.iter().map(|other| summary(state, other, caller, now)).collect(),
        actions: if is_current && !spec.is_internal() {
            actions(service, task)
        } else {
            Vec::new()
        },
        database: terminal::database_of(state, task).map(|it| it.name().to_owned()),
        terminal_denial: remote_access::authorize_exec(state, caller, task)
            .err()
            .map(|error| error.message),
    })
}

fn summary(state: &ClusterState, task: &Task, caller: &Caller, now: Timestamp) -> TaskSummary {
    let (status, node) = (&task.status, task.target_node());
    let exit = status.container.as_ref().and_then(|container| {
        Some(ProcessExit { code: container.exit_code?, oom_killed: container.oom_killed })
    });
    TaskSummary {
        id: task.id.to_string(),
        state: status.state,
        live: task.is_live(),
        paused: task.paused,
        created_at: task.meta.created_at.to_string(),
        changed_at: task.status_time().max(task.meta.created_at).to_string(),
        node_id: node.map(|id| id.to_string()),
        node: node.and_then(|id| state.node(id)).map(|node| node.title()),
        version: task.spec,
        error: convert::task_error(state, task, now),
        eviction: task.eviction.map(|reason| state.describe_eviction(reason, |it| caller.sees(it))),
        exit: exit.map(Into::into),
    }
}

/// Returns the actions that have an effect on the current task of a replica.
fn actions(service: &Service, task: &Task) -> Vec<TaskAction> {
    use TaskAction::{Pause, Restart, Start, Stop, Unpause};
    match task.status.state {
        _ if service.removing || task.desired == TaskState::Remove => Vec::new(),
        TaskState::Complete if service.job.is_some() => Vec::new(),
        _ if service.is_stopped(task.slot) || !task.is_live() => vec![Start],
        TaskState::Running if task.paused => vec![Unpause, Restart, Stop],
        TaskState::Running => vec![Restart, Pause, Stop],
        _ => vec![Restart, Stop],
    }
}

fn container_specs(spec: &ServiceSpec, slot: Slot) -> Vec<TaskContainerSpec> {
    let template = &spec.task_template;
    let mount = |it: &Mount| TaskMount {
        kind: it.kind,
        source: it.source.clone(),
        volume: volume_name(&it.source, &spec.name, slot).filter(|_| it.is_persistent_volume()),
        target: it.target.clone(),
        read_only: it.read_only,
    };
    let main: (&str, _, &ContainerSpec, _) =
        ("", TaskContainerRole::Main, &template.container_spec, template.resources.as_ref());
    let auxiliaries = template.companions.iter().map(|it| {
        let role = match it.role {
            AuxiliaryRole::Init => TaskContainerRole::Init,
            AuxiliaryRole::Beside => TaskContainerRole::Sidecar,
        };
        (it.name.as_str(), role, &it.container_spec, it.resources.as_ref())
    });
    let all = std::iter::once(main).chain(auxiliaries);
    all.map(|(name, role, container, resources)| TaskContainerSpec {
        name: name.to_owned(),
        role,
        image: container.image.clone(),
        memory_limit: resources.and_then(|it| it.limits.as_ref()).map_or(0, |it| it.memory_bytes),
        mounts: container.mounts.iter().map(mount).collect(),
    })
    .collect()
}

fn probe(task: &Task, kind: ProbeKind, definition: &Probe) -> TaskProbe {
    let (state, reason) = match task.probe_verdict(kind) {
        ProbeVerdict::Waiting => (TaskCheckState::Waiting, ""),
        ProbeVerdict::Passing => (TaskCheckState::Passing, ""),
        ProbeVerdict::Failing(reason) => (TaskCheckState::Failing, reason),
        ProbeVerdict::Inactive => (TaskCheckState::Inactive, ""),
    };
    let definition = masked_label(&kind.label(), &definition.to_string());
    let output = if reason.is_empty() { "" } else { &task.status.check_output };
    TaskProbe { kind: kind.as_str(), definition, state, reason: with_output(reason, output) }
}
