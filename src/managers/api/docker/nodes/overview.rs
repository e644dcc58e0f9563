//! `GET /x/v1/nodes` and `GET /x/v1/nodes/{id}`: nodes with their resource usage, reservations and alarms.

use std::collections::BTreeMap;

use axum::extract::{Path, State};
use axum::response::Response;
use swarm_api_types::nodes::{
    CpuAndMemoryAmounts, NodeDetailsResponse, NodeFileSystemSpace, NodeSummary,
};
use swarm_app::nodes::NodeSpecPatch;
use swarm_app::{Caller, lookup};
use swarm_domain::collections::CollectMap as _;
use swarm_domain::node::usage::{Disk, NodeUsage, UsageQuery, UsageReportKind};
use swarm_domain::{Node, NodeId, TaskState};
use swarm_health::raised_alarms_of_node;

use crate::context::{HandlerContext, RequestStateSnapshot};
use crate::error::Error;
use crate::monitoring::alarms::{self, AlarmCheckResult};
use crate::monitoring::status;
use crate::protocol::extract::ApiRequest;
use crate::protocol::json_response::SnapshotResponse as _;

/// `GET /x/v1/nodes`: lists all nodes.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let query = UsageQuery { about: UsageReportKind::Nodes, ..UsageQuery::default() };
    let summaries = NodeSummaryBuilder::new(&ctx, &read, &req.by.caller, &query).await;
    Ok(read.json(&read.view.nodes.values().map(|node| summaries.of(node)).collect::<Vec<_>>()))
}

/// `GET /x/v1/nodes/{id}`: shows one node, and which of its settings the caller may change.
pub(crate) async fn details(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let (node, caller) = (lookup::node(&read.view, &text)?, &req.by.caller);
    let query =
        UsageQuery { about: UsageReportKind::Nodes, node: Some(node.id), ..UsageQuery::default() };
    let summary = NodeSummaryBuilder::new(&ctx, &read, caller, &query).await.of(node);
    let may_remove = |remove_labels: Vec<String>| {
        let patch = NodeSpecPatch { remove_labels, ..NodeSpecPatch::default() };
        patch.apply(caller, &read.view, node).is_ok()
    };
    let removable = node.spec.labels.keys().filter(|key| may_remove(vec![(*key).clone()]));
    let description = node.description.as_ref();
    let platform = description.map(|it| format!("{}/{}", it.platform.os, it.platform.architecture));
    Ok(read.json(&NodeDetailsResponse {
        summary,
        joined: node.meta.created_at.to_string(),
        state_since: (node.status.since.0 > 0).then(|| node.status.since.to_string()),
        platform: platform.unwrap_or_default(),
        engine_version: description.map(|it| it.engine.engine_version.clone()).unwrap_or_default(),
        labels: node.spec.labels.clone(),
        may_update: may_remove(Vec::new()),
        removable_labels: removable.cloned().collect(),
    }))
}

/// Summarizes nodes, using the data that all nodes in a response share.
struct NodeSummaryBuilder<'a> {
    read: &'a RequestStateSnapshot,
    caller: &'a Caller,
    check: AlarmCheckResult,
    usage: BTreeMap<NodeId, NodeUsage>,
}

impl<'a> NodeSummaryBuilder<'a> {
    async fn new(
        ctx: &HandlerContext,
        read: &'a RequestStateSnapshot,
        caller: &'a Caller,
        query: &UsageQuery,
    ) -> Self {
        let usage =
            ctx.deps.usage.usage(query).await.into_iter().map(|it| (it.node, it)).collect_map();
        let mut check = alarms::check(ctx);
        check.keep_visible_alarms(caller);
        Self { read, caller, check, usage }
    }

    fn of(&self, node: &Node) -> NodeSummary {
        let (view, usage) = (&self.read.view, self.usage.get(&node.id));
        let leader = self.read.leadership().leader.map(|(id, _)| id);
        let running = view.tasks_on(node.id).filter(|task| {
            task.is_live()
                && task.status.state == TaskState::Running
                && self.caller.sees_service(view, task.service)
        });
        let (description, reserved) = (node.description.as_ref(), view.reserved_on(node.id));
        let capacity = description.map(|it| (it.resources.nano_cpus, it.resources.memory_bytes));
        let alarms = raised_alarms_of_node(&self.check.inputs(), &self.check.raised, node);
        NodeSummary {
            id: node.id.to_string(),
            name: node.title(),
            role: node.spec.role,
            leader: node.manager.is_some_and(|it| Some(it.raft_id) == leader),
            state: node.status.reachability.as_str().to_owned(),
            availability: node.spec.availability,
            addr: node.status.addr.map(|addr| addr.to_string()),
            release: description.map(|it| it.agent_version.clone()).unwrap_or_default(),
            running_tasks: running.count(),
            capacity: amounts(capacity.unwrap_or_default()),
            reserved: amounts((reserved.nano_cpus, reserved.memory)),
            used: usage.map(|it| CpuAndMemoryAmounts {
                nano_cpus: it.host.nano_cpus,
                memory_bytes: it.host.memory,
            }),
            disks: usage.map(file_systems).unwrap_or_default(),
            alarms: alarms.iter().map(|it| status::alarm(it, Some(view))).collect(),
        }
    }
}

fn amounts((nano_cpus, memory): (i64, i64)) -> CpuAndMemoryAmounts {
    let [nano_cpus, memory_bytes] =
        [nano_cpus, memory].map(|it| u64::try_from(it).unwrap_or_default());
    CpuAndMemoryAmounts { nano_cpus, memory_bytes }
}

fn file_systems(usage: &NodeUsage) -> Vec<NodeFileSystemSpace> {
    let space = |kind, path, disk: Disk| NodeFileSystemSpace {
        kind,
        path,
        size_bytes: disk.size,
        free_bytes: disk.free,
    };
    if usage.directories.is_empty() {
        return usage.disk.map(|disk| space(None, String::new(), disk)).into_iter().collect();
    }
    usage.directories.iter().map(|it| space(Some(it.kind), it.path.clone(), it.disk)).collect()
}
