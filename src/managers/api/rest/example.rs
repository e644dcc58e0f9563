//! Examples for the OpenAPI document: a small cluster, encoded by the same code as real responses.

use std::sync::Arc;

use serde_json::{Value, json};
use swarm_domain::container::Healthcheck;
use swarm_domain::node::Role;
use swarm_domain::node::usage::{NodeUsage, Usage, UsageQuery};
use swarm_domain::service::instance::Registration;
use swarm_domain::service::time_zone::TimeZoneDatabase;
use swarm_domain::task::{ContainerStatus, CrashLoopState, Slot};
use swarm_domain::{
    Labels, Meta, Nanos, Node, NodeId, Revision, Service, ServiceId, ServiceSpec, Task, TaskId,
    TaskState, TaskStatus, Timestamp,
};
use swarm_health::RouteConflictWarnings;
use swarm_state::{State, View};

use crate::dashboard::cluster_stream as map;
use crate::docker::convert;
use crate::extensions::usage as usages;

/// The ID that all objects in the OpenAPI document's examples have, in its text form.
pub(crate) const ID: &str = "0000000000000000000000001";
const BYTES: [u8; 16] = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];
const AT: Timestamp = Timestamp(1_767_225_600_000_000_000);

fn labels() -> Labels {
    Labels::from([("team".to_owned(), "a".to_owned())])
}

/// Builds the cluster state for the OpenAPI examples: one node that runs one task of one service.
pub(super) fn state() -> (State, Task) {
    let (revision, spec_revision) = (Revision(12), Revision(12));
    let meta = Meta { created_at: AT, updated_at: AT, revision, spec_revision };
    let mut spec = ServiceSpec { name: "web".into(), labels: labels(), ..ServiceSpec::default() };
    spec.task_template.container_spec.image = "nginx:1.27".to_owned();
    let (service, version) = Service::create(ServiceId::from_bytes(BYTES), spec);
    let service = Service { meta, ..service };
    let node = Node { meta, ..Node::new(NodeId::from_bytes(BYTES), Role::Manager) };
    let container = ContainerStatus { id: "c0ffee".into(), pid: 4242, ..Default::default() };
    let status = TaskStatus {
        state: TaskState::Running,
        at: AT,
        message: "started".to_owned(),
        container: Some(container),
        ..TaskStatus::default()
    };
    let task = Task {
        id: TaskId::from_bytes(BYTES),
        meta,
        service: service.id,
        spec: version.number,
        slot: Slot::Number(1),
        node: Some(node.id),
        addresses: Vec::new(),
        desired: TaskState::Running,
        not_before: Timestamp(0),
        paused: false,
        eviction: None,
        devices: Vec::new(),
        cluster_volumes: Vec::new(),
        is_fencing_exempt: false,
        is_retained: false,
        run: 0,
        volumes: Vec::new(),
        restarts: CrashLoopState::default(),
        status,
    };
    let (mut state, row) = (State::default(), Arc::new(task.clone()));
    state.tasks_by_service.insert((service.id, task.id), Arc::clone(&row));
    state.tasks.insert(task.id, row);
    state.specs.insert((service.id, version.number), Arc::new(version));
    state.services.insert(service.id, Arc::new(service));
    state.nodes.insert(node.id, Arc::new(node));
    (state, task)
}

pub(crate) fn task() -> Value {
    let (state, task) = state();
    convert::task(&state, &task, AT)
}

pub(crate) fn service() -> Value {
    let (state, task) = state();
    let service = state.service(task.service);
    service
        .map(|service| {
            convert::service(
                &state,
                service,
                &RouteConflictWarnings::new(&state),
                &swarm_health::LocalImageIndex::new(&state),
                &TimeZoneDatabase::default(),
            )
        })
        .unwrap_or_default()
}

pub(crate) fn map() -> Value {
    json!(map::snapshot(&View::new(state().0)))
}

pub(crate) fn usage() -> Value {
    let (state, task) = state();
    let used = Usage { nano_cpus: 500_000_000, memory: 64 << 20, pids: 3, ..Usage::default() };
    let node = NodeId::from_bytes(BYTES);
    let reading = NodeUsage {
        node,
        at: AT,
        host: used,
        tasks: [(task.id, used)].into(),
        ..NodeUsage::default()
    };
    json!(usages::usage_response(&state, &UsageQuery::default(), &[reading]))
}

pub(crate) fn registration() -> Value {
    let healthcheck = Healthcheck {
        test: vec!["HTTP".to_owned(), "/healthz".to_owned()],
        interval: Some(Nanos::from_secs(5)),
        timeout: Some(Nanos::from_secs(3)),
        retries: Some(2),
        ..Healthcheck::default()
    };
    json!(Registration {
        name: "db".to_owned(),
        address: "192.0.2.5:5432".to_owned(),
        version: "17.2".to_owned(),
        labels: labels(),
        healthcheck: Some(healthcheck),
        ttl: Some(Nanos::from_secs(30)),
        ..Registration::default()
    })
}
