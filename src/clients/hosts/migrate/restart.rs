//! Starts the services of a restored Docker Swarm on the nodes on which they ran.
//!
//! Docker Swarm knows nothing of volumes, and would start a database with an empty one on any node. Its nodes are still paused,
//! so each service is first scaled to zero and constrained to its former nodes. Removing a constraint restarts no task.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use anyhow::{Context as _, bail};
use serde_json::{Value, json};
use swarm_client::Client;
use swarm_client::engine_api::objects::ObjectKind;
use swarm_client::filters::FilterArgs;
use swarm_client::reply::ApiTask;
use swarm_domain::node::Availability;

use super::either_cluster::{CompletedTasks, TaskCensus, UPDATE_TIMEOUT, set_availability};
use super::record::{MigrationRecord, RecordedService};
use super::volume_handover;
use crate::{READY_TIMEOUT, retry_until};

/// A step in which only one node is active, and services grow by the slots that belong there.
#[derive(Debug)]
pub(super) struct SlotRound<'a> {
    pub(super) node: &'a str,
    /// The services that grow, each with its new number of replicas.
    pub(super) scales: Vec<(&'a RecordedService, usize)>,
}

/// Plans the start of services whose slots have identities. Docker Swarm fills slots in order, on the only active node.
pub(super) fn slot_rounds<'a>(services: &[&'a RecordedService]) -> Vec<SlotRound<'a>> {
    let ordered = services.iter().filter(|it| it.depends_on_slot && it.scale.is_some());
    let mut waiting: Vec<(_, VecDeque<&str>)> =
        ordered.map(|it| (*it, it.live_replicas().map(|it| it.node.as_str()).collect())).collect();
    let mut rounds = Vec::new();
    while let Some(node) = waiting.iter().filter_map(|(_, nodes)| nodes.front().copied()).min() {
        let growing = waiting.iter_mut().filter(|(_, nodes)| nodes.front() == Some(&node));
        let scales = growing.map(|(service, nodes)| {
            nodes.drain(..nodes.iter().take_while(|it| **it == node).count());
            (*service, service.live_replicas().count() - nodes.len())
        });
        rounds.push(SlotRound { node, scales: scales.collect() });
    }
    rounds
}

/// Returns the services that have something to run.
fn due_services(record: &MigrationRecord) -> Vec<&RecordedService> {
    record.services.iter().filter(|it| !it.is_idle && it.live_replicas().next().is_some()).collect()
}

/// Starts the services on their former nodes, and returns the tasks that had completed before.
pub(super) async fn start_services(
    engine: &Client,
    record: &MigrationRecord,
) -> anyhow::Result<CompletedTasks> {
    let services = due_services(record);
    let nodes: Vec<_> = record
        .nodes
        .iter()
        .filter(|it| !it.is_left_out && it.spec.availability != Availability::Drain)
        .collect();
    for node in &nodes {
        set_availability(engine, &node.id, Availability::Pause).await?;
    }
    for service in &services {
        update(engine, service, |spec| stop_and_constrain(spec, service, record)).await?;
    }
    let is_left = |task: &ApiTask| {
        let is_reachable = task.node_id.is_empty() || nodes.iter().any(|it| it.id == task.node_id);
        is_reachable && task.desired_state != "shutdown"
    };
    for service in services.iter().filter(|it| it.scale.is_some()) {
        wait_for_tasks(engine, service, 0, is_left).await?;
    }
    volume_handover::reset_attachments(engine, record).await?;
    let completed = TaskCensus::read(engine, record, &CompletedTasks::new()).await?.completed;
    for SlotRound { node, scales } in slot_rounds(&services) {
        set_availability(engine, node, Availability::Active).await?;
        for (service, count) in scales {
            update(engine, service, |spec| set_scale(spec, Some(count as u64))).await?;
            wait_for_tasks(engine, service, count, |it| is_left(it) && !it.node_id.is_empty())
                .await?;
        }
        set_availability(engine, node, Availability::Pause).await?;
    }
    for node in &nodes {
        set_availability(engine, &node.id, Availability::Active).await?;
    }
    for service in &services {
        update(engine, service, |spec| set_scale(spec, service.scale)).await?;
    }
    Ok(completed)
}

/// Gives the services their own constraints back, except those that lack tasks.
pub(super) async fn remove_constraints(
    engine: &Client,
    record: &MigrationRecord,
    failures: &BTreeMap<String, String>,
) -> anyhow::Result<()> {
    let services = due_services(record);
    // The second update removes the constraints from the spec to which a rollback returns.
    for service in services.iter().chain(&services).filter(|it| !failures.contains_key(&it.name)) {
        update(engine, service, |spec| {
            spec["TaskTemplate"]["Placement"]["Constraints"] = json!(service.constraints)
        })
        .await?;
    }
    Ok(())
}

pub(super) fn stop_and_constrain(
    spec: &mut Value,
    service: &RecordedService,
    record: &MigrationRecord,
) {
    set_scale(spec, service.scale.map(|_| 0));
    let task = &mut spec["TaskTemplate"];
    // Docker Swarm would not replace a task that has exited with 0 on its stop signal, or only after a long delay.
    if service.may_end
        || !matches!(task["RestartPolicy"]["Condition"].as_str(), None | Some("" | "any"))
    {
        task["ForceUpdate"] = json!(task["ForceUpdate"].as_u64().unwrap_or_default() + 1);
    }
    if service.scale.is_some() {
        let own: BTreeSet<_> = service.live_replicas().map(|it| &it.node).collect();
        let excluded = record
            .nodes
            .iter()
            .filter(|it| !own.contains(&it.id))
            .map(|it| format!("node.id!={}", it.id));
        task["Placement"]["Constraints"] =
            service.constraints.iter().cloned().chain(excluded).collect();
    }
}

fn set_scale(spec: &mut Value, replicas: Option<u64>) {
    if let Some(replicas) = replicas {
        spec["Mode"]["Replicated"]["Replicas"] = replicas.into();
    }
}

/// Changes the spec of a service, unless the user has removed it. Docker Swarm keeps its registry credentials.
async fn update(
    engine: &Client,
    service: &RecordedService,
    edit: impl Fn(&mut Value),
) -> anyhow::Result<()> {
    let attempt = async || {
        let mut found: Value = match engine.inspect_object(ObjectKind::Service, &service.id).await {
            Err(error) if swarm_client::is_not_found(&error) => return Ok(()),
            found => found?,
        };
        edit(&mut found["Spec"]);
        let version = found["Version"]["Index"].as_u64().unwrap_or_default();
        engine.update_object(ObjectKind::Service, (&service.id, version), &found["Spec"]).await
    };
    retry_until(UPDATE_TIMEOUT, attempt)
        .await
        .with_context(|| format!("cannot update the service {}", service.name))
}

/// Waits until a service has exactly `count` tasks of a kind.
async fn wait_for_tasks(
    engine: &Client,
    service: &RecordedService,
    count: usize,
    is_counted: impl Fn(&ApiTask) -> bool,
) -> anyhow::Result<()> {
    let check = async || {
        let tasks = engine.list_tasks(&FilterArgs::default()).await?;
        match tasks.iter().filter(|it| it.service_id == service.id && is_counted(it)).count() {
            found if found == count => Ok(()),
            found => bail!(
                "the service {0} has {found} tasks instead of {count}: see `docker service ps {0}` on a manager",
                service.name
            ),
        }
    };
    retry_until(READY_TIMEOUT, check).await
}
