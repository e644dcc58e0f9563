//! The bodies of the routes that import, place, reach and update services: capacity, placement, rebalancing, port forwarding
//! and registry credentials. The body of the autoscaling route is the policy of `domain`.

pub mod one_off;
pub mod service_actions;
pub mod service_detail;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use swarm_domain::service::disruption::describe_availability;
use swarm_domain::service::import::ImportedReplica;

/// The body of `POST /x/v1/services/import`, which creates a service whose replicas have run on the nodes before.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceImportRequest {
    /// The service's spec, as for `POST /services/create`.
    pub spec: Value,
    pub replicas: Vec<ImportedReplica>,
    /// The virtual IPs that the service keeps if they are free, by the name of their network.
    #[serde(default, rename = "VirtualIPs")]
    pub virtual_ips: BTreeMap<String, Ipv4Addr>,
}

/// The response to `GET /x/v1/services/{id}/room`: how many tasks of the service the cluster has capacity for.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceCapacityResponse {
    pub running: u64,
    /// The total number of the service's tasks that the cluster has capacity for.
    pub room: u64,
}

/// The response to `GET /x/v1/services/{id}/explain`, which explains the placement of the service's tasks on the nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PlacementExplanationResponse {
    pub service: String,
    pub waiting: Vec<PendingTaskRow>,
    /// The most recent evicted task of each replica of the service; absent in the responses of managers of older
    /// releases.
    #[serde(default)]
    pub evictions: Vec<EvictedTaskRow>,
    pub nodes: Vec<NodePlacementAssessment>,
    /// Suggestions to the user for freeing capacity so that more tasks of the service can be scheduled.
    pub ways: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disruption_budget: Option<ApiDisruptionBudget>,
}

/// A service's available replicas, compared with the number that its disruption budget requires.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ApiDisruptionBudget {
    pub replicas: u64,
    /// The number of replicas that have a ready task on a reachable node.
    pub available: u64,
    /// The number of replicas that must stay available.
    pub required: u64,
    /// The IDs of the tasks that a node drain may not stop now, because that would violate the service's disruption
    /// budget.
    pub protected_tasks: Vec<String>,
}

impl ApiDisruptionBudget {
    /// Describes the available and the required replicas for messages.
    pub fn describe(&self) -> String {
        describe_availability(self.available, self.replicas, self.required)
    }
}

/// A pending task and the reason why it has no node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PendingTaskRow {
    pub task: String,
    pub reason: String,
}

/// A task that the cluster has taken off a node, and the reason.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct EvictedTaskRow {
    pub task: String,
    pub node: String,
    /// When the evicted task stopped, in RFC 3339 format.
    pub time: String,
    pub reason: String,
}

/// The tasks of a service on one node, and whether the node can take more.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodePlacementAssessment {
    pub node: String,
    pub tasks: Vec<String>,
    /// The number of additional tasks that fit on the node.
    pub room: u64,
    /// The reasons why the service's tasks cannot be scheduled on the node.
    pub reasons: Vec<String>,
    /// The service's tasks whose volume data is stored on the node.
    pub data: Vec<String>,
}

/// The response of `/x/v1/rebalance`: the task moves that rebalance the nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RebalanceResponse {
    pub moves: Vec<PlannedTaskMoveRow>,
    /// The tasks that rebalancing does not move although another node is less loaded; absent in the responses of managers
    /// of older releases.
    #[serde(default)]
    pub staying: Option<Vec<UnmovedTasksRow>>,
}

/// The tasks of a service that rebalancing leaves on a node, and the reason.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct UnmovedTasksRow {
    pub tasks: Vec<String>,
    pub node: String,
    pub reason: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PlannedTaskMoveRow {
    pub task: String,
    pub from: String,
    pub to: String,
}

/// The response to `GET /x/v1/ports/{id}/{port}`: the task that port forwarding would connect to.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ForwardTarget {
    pub name: String,
}

/// The response to `POST /x/v1/registry-auth`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RegistryAuthResponse {
    /// The names of the services whose registry credentials were updated.
    pub services: Vec<String>,
    /// The names of the stacks whose git sources got the credentials.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub git_sources: Vec<String>,
}
