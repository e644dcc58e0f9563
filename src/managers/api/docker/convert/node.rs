//! Nodes as Docker's JSON.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Map, Value};
use swarm_domain::collections::CollectMap as _;
use swarm_domain::node::device::HeldDevice;
use swarm_domain::node::{Description, Membership, Reachability};
use swarm_domain::{Cluster, Node, NodeId};
use swarm_raft::Leadership;
use swarm_state::State;

use super::{common_members, put, spec_value, tls_info, value};
use crate::protocol::schemas;

/// Converts nodes to Docker's JSON, using the cluster data that all nodes in a response share.
#[derive(Debug)]
pub(crate) struct NodeConverter {
    leadership: Leadership,
    trust: u64,
    tls_info: Option<Value>,
    /// The `TLSInfo` JSON that is shown for nodes which have not yet confirmed that they trust the cluster's current root
    /// CA certificates.
    tls_info_before: Option<Value>,
    /// The devices that tasks hold, for each node that reports devices.
    held_devices: BTreeMap<NodeId, Vec<HeldDevice>>,
}

impl NodeConverter {
    pub(crate) fn new(state: &State, leadership: Leadership) -> Self {
        let cluster = state.cluster.as_ref();
        let now = |it: &Arc<Cluster>| tls_info(Some(&it.roots_pem()), &it.issuer().root_pem);
        // During a rotation such nodes trust the old root only. After it, they also trust a root
        // that the state no longer holds, so their roots are left out.
        let before = |it: &Arc<Cluster>| {
            let old = &it.authority.root_pem;
            tls_info(it.trust.rotation.is_some().then_some(old.as_str()), old)
        };
        let with_devices = state.nodes.values().filter(|node| !node.devices().is_empty());
        Self {
            held_devices: with_devices
                .map(|node| (node.id, state.held_devices(node.id)))
                .collect_map(),
            leadership,
            trust: cluster.map_or(0, |cluster| cluster.trust.generation),
            tls_info: cluster.map(now),
            tls_info_before: cluster.map(before),
        }
    }

    /// A node as `GET /nodes/{id}` shows it.
    pub(crate) fn node(&self, node: &Node) -> Value {
        let mut members = common_members(node.id.to_string(), &node.meta, node.meta.spec_revision);
        put(&mut members, "Spec", spec_value(&node.spec, schemas::NODE));
        let described = node.description.as_ref().map(Description::for_clients);
        let mut description = value(&described.unwrap_or_default());
        let info = if node.trust < self.trust { &self.tls_info_before } else { &self.tls_info };
        if let (Some(info), Some(members)) = (info, description.as_object_mut()) {
            put(members, "TLSInfo", info.clone());
        }
        put(&mut members, "Description", description);
        put(&mut members, "Status", status(node));
        if let Some(held) = self.held_devices.get(&node.id) {
            put(&mut members, "AssignedDevices", value(held));
        }
        if let Some(manager) = manager_status(node, self.leadership) {
            put(&mut members, "ManagerStatus", manager);
        }
        Value::Object(members)
    }
}

fn status(node: &Node) -> Value {
    let mut members = Map::new();
    put(&mut members, "State", Value::from(node.status.reachability.as_str()));
    let message = match (node.status.message.as_str(), &node.description) {
        ("", Some(description)) => description.degradation_message().unwrap_or_default(),
        (message, _) => message.to_owned(),
    };
    if !message.is_empty() {
        put(&mut members, "Message", Value::String(message));
    }
    let addr = node.status.addr.or_else(|| node.manager.map(|manager| manager.addr.ip()));
    if let Some(addr) = addr {
        put(&mut members, "Addr", Value::String(addr.to_string()));
    }
    Value::Object(members)
}

fn manager_status(node: &Node, leadership: Leadership) -> Option<Value> {
    let manager = node.manager.filter(|it| it.membership != Membership::Removed)?;
    let leads = leadership.leader.is_some_and(|(leader, _)| leader == manager.raft_id);
    let reachability = match node.status.reachability {
        _ if leads => "reachable",
        _ if manager.silent => "unreachable",
        Reachability::Reachable if node.is_voter() => "reachable",
        // Clients count the reachable managers to know whether they may stop one.
        Reachability::Reachable | Reachability::Unknown => "unknown",
        Reachability::Unreachable => "unreachable",
    };
    let mut members = Map::new();
    if leads {
        put(&mut members, "Leader", Value::Bool(true));
    }
    put(&mut members, "Reachability", Value::from(reachability));
    put(&mut members, "Addr", Value::String(manager.addr.to_string()));
    Some(Value::Object(members))
}
