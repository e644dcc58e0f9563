//! Finds the node and the state of each replica in the tasks of Docker Swarm.
//!
//! Only tasks tell where a service's volume is. A replica that only reads a volume may move to the node of the service that
//! writes it.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use swarm_client::reply::{ApiTask, ApiVirtualIp};
use swarm_domain::collections::{CollectMap as _, DynSort as _};
use swarm_domain::service::import::ImportedReplicaState;
use swarm_domain::service::policy::RestartPolicy;
use swarm_domain::task::Slot;
use swarm_domain::text::units::parse_time;
use swarm_domain::{NodeId, ServiceSpec, TaskState, Timestamp};

use super::cluster_volumes::of_task;
use super::docker_swarm::{DockerService, DockerSwarm, is_ready};
use super::record::RecordedService;

/// The shortest restart delay that is a schedule rather than a pause after a failure.
const MIN_PERIOD: Duration = Duration::from_secs(60);

/// A replica of a service of Docker Swarm, with the node that it ran on last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PlacedReplica {
    /// The replica's number, counted from 1; `None` in a global service.
    pub(super) slot: Option<u32>,
    /// The node's ID in Docker Swarm.
    pub(super) node: String,
    pub(super) state: ImportedReplicaState,
    /// The end of the restart delay for which the replica waits.
    #[serde(default)]
    pub(super) not_before: Option<Timestamp>,
    /// The names of the replica's cluster volumes, by the source of their mounts.
    #[serde(default)]
    pub(super) cluster_volumes: BTreeMap<String, String>,
}

/// Describes where a service runs. `tasks` are its tasks, and `spec` is its spec in the new cluster.
pub(super) fn locate(
    docker: &DockerSwarm,
    service: &DockerService,
    spec: &ServiceSpec,
    tasks: &[&ApiTask],
) -> RecordedService {
    let is_up =
        |task: &ApiTask| docker.nodes.iter().any(|it| it.id == task.node_id && is_ready(it));
    let is_running = |task: &ApiTask| {
        task.status.state == "running" && task.desired_state != "shutdown" && is_up(task)
    };
    let iteration = service.job_status.as_ref().map(|it| it.job_iteration.index);
    let mut tasks = tasks.to_vec();
    tasks.retain(|it| {
        !it.node_id.is_empty()
            && it.desired_state != "remove"
            && it.job_iteration.map(|it| it.index) == iteration
    });
    tasks.dyn_sort_by_key(|it| (is_running(it), parse_time(&it.created_at)));
    // Docker counts the slots of a job from 0, and omits that number.
    let slot = |task: &ApiTask| {
        let number = task.slot.unwrap_or_default() + u64::from(spec.mode.is_job());
        u32::try_from(number).ok().filter(|_| !spec.mode.is_per_node())
    };
    let key = |task: &ApiTask| slot(task).ok_or_else(|| task.node_id.clone());
    let last: BTreeMap<_, &ApiTask> = tasks.iter().map(|it| (key(it), *it)).collect_map();
    let mut last: Vec<_> = last.into_values().collect();
    // The history may still have slots that were scaled away.
    last.dyn_sort_by_key(|it| !is_running(it));
    last.truncate(spec.mode.slots().and_then(|it| it.try_into().ok()).unwrap_or(usize::MAX));
    let replica = |task: &&ApiTask| {
        let state = final_state(spec, task)
            .or_else(|| is_up(task).then_some(ImportedReplicaState::Running))?;
        let not_before =
            restart_time(spec, task).filter(|_| state == ImportedReplicaState::Running);
        let (node, cluster_volumes) = (task.node_id.clone(), of_task(docker, task));
        Some(PlacedReplica { slot: slot(task), node, state, not_before, cluster_volumes })
    };
    let mut replicas: Vec<_> = last.iter().filter_map(replica).collect();
    replicas.dyn_sort_by_key(|it| it.slot);
    let volumes = replicas.iter().flat_map(|replica| {
        let node: NodeId = replica.node.parse().unwrap_or_default();
        let volumes = spec.tied_volumes(replica.slot.map_or(Slot::Node(node), Slot::Number));
        volumes
            .into_iter()
            .filter(|it| it.tie.is_writer())
            .map(|it| (replica.node.clone(), it.name))
    });
    RecordedService {
        id: service.id.clone(),
        name: spec.name.clone(),
        scale: spec.replicas(),
        running: last.iter().filter(|it| is_running(it)).count() as u64,
        constraints: serde_json::from_value(
            service.spec["TaskTemplate"]["Placement"]["Constraints"].clone(),
        )
        .unwrap_or_default(),
        depends_on_slot: service.spec["TaskTemplate"].to_string().contains(".Task.Slot"),
        volumes: volumes.collect(),
        replicas,
        grace_period: spec.stop_grace().duration(),
        virtual_ips: virtual_ips(docker, service),
        may_end: may_end(spec),
        is_idle: false,
    }
}

fn virtual_ips(docker: &DockerSwarm, service: &DockerService) -> BTreeMap<String, Ipv4Addr> {
    let entry = |it: &ApiVirtualIp| {
        Some((
            docker.overlay_name(&it.network_id)?.to_owned(),
            it.addr.parse::<Ipv4Net>().ok()?.addr(),
        ))
    };
    service.endpoint.virtual_ips.iter().flatten().filter_map(entry).collect_map()
}

/// Returns when a replica runs next, if its last task has ended or waits. Docker Swarm creates the next task as soon as one ends.
fn restart_time(spec: &ServiceSpec, task: &ApiTask) -> Option<Timestamp> {
    let since = match (task.desired_state.as_str(), task.status.state.as_str()) {
        ("ready", _) => &task.created_at,
        (_, "complete" | "failed" | "rejected") => &task.status.timestamp,
        _ => return None,
    };
    Some(parse_time(since)?.after(restart_delay(spec)))
}

/// Whether a service has a restart delay that is meant as a schedule.
pub(super) fn is_periodic(spec: &ServiceSpec) -> bool {
    restart_delay(spec) >= MIN_PERIOD
}

/// Whether a task that completes is not replaced at once.
pub(super) fn may_end(spec: &ServiceSpec) -> bool {
    is_periodic(spec)
        || !spec.restart_policy().replaces(TaskState::Complete, Timestamp::default(), [])
}

fn restart_delay(spec: &ServiceSpec) -> Duration {
    spec.restart_policy().delay.unwrap_or(RestartPolicy::DEFAULT_DELAY).duration()
}

/// Returns the state of a task that has ended and that the restart policy does not replace.
fn final_state(spec: &ServiceSpec, task: &ApiTask) -> Option<ImportedReplicaState> {
    let state = match task.status.state.as_str() {
        "complete" => ImportedReplicaState::Complete,
        "failed" | "rejected" => ImportedReplicaState::Failed,
        _ => return None,
    };
    (!spec.restart_policy().replaces(state.task_state(), Timestamp::default(), [])).then_some(state)
}

impl RecordedService {
    /// Returns the names of the local volumes to which the service writes, and of its cluster volumes.
    pub(super) fn volume_names(&self) -> impl Iterator<Item = &str> {
        let of_cluster = self.replicas.iter().flat_map(|it| it.cluster_volumes.values());
        self.volumes.iter().map(|(_, name)| name).chain(of_cluster).map(String::as_str)
    }

    pub(super) fn has_data(&self) -> bool {
        self.volume_names().next().is_some()
    }

    /// Returns the replicas that start again.
    pub(super) fn live_replicas(&self) -> impl Iterator<Item = &PlacedReplica> {
        self.replicas.iter().filter(|it| it.state == ImportedReplicaState::Running)
    }
}
