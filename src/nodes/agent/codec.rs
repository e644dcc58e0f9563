//! Conversion between the agent's types and the bytes of its journal and messages, through `wire`.

use std::net::SocketAddr;

use prost::Message as _;
use swarm_domain::node::assignment::AssignmentDiff;
use swarm_domain::{NodeId, Position, TaskId, TaskStatus};
use swarm_wire::node::{ManagerAddr, Managers, TaskReport};
use swarm_wire::types;

/// Encodes a change to this node's task assignments as Protobuf bytes.
pub(super) fn encode_diff(diff: &AssignmentDiff) -> Vec<u8> {
    types::AssignmentDiff::from(diff).encode_to_vec()
}

/// Decodes a change to this node's task assignments from Protobuf bytes; `None` if the bytes are invalid.
pub(super) fn decode_diff(bytes: &[u8]) -> Option<AssignmentDiff> {
    AssignmentDiff::try_from(types::AssignmentDiff::decode(bytes).ok()?).ok()
}

/// Converts a task's status to its Protobuf message.
pub(super) fn report(task: TaskId, status: &TaskStatus) -> TaskReport {
    TaskReport { task: task.encode(), status: Some(status.into()) }
}

pub(super) fn encode_status(task: TaskId, status: &TaskStatus) -> Vec<u8> {
    report(task, status).encode_to_vec()
}

pub(super) fn decode_status(bytes: &[u8]) -> Option<(TaskId, TaskStatus)> {
    let report = TaskReport::decode(bytes).ok()?;
    let status = TaskStatus::try_from(report.status?).ok()?;
    Some((TaskId::from_slice(&report.task)?, status))
}

pub(super) fn encode_managers(managers: &[(NodeId, SocketAddr)]) -> Vec<u8> {
    let managers = managers
        .iter()
        .map(|(node, addr)| ManagerAddr { node: node.encode(), addr: addr.to_string() })
        .collect();
    Managers { managers }.encode_to_vec()
}

pub(super) fn decode_managers(bytes: &[u8]) -> Option<Vec<(NodeId, SocketAddr)>> {
    Some(managers(&Managers::decode(bytes).ok()?))
}

/// Converts a Protobuf list of managers to node IDs and addresses; entries with an invalid ID or address are left out.
pub(super) fn managers(message: &Managers) -> Vec<(NodeId, SocketAddr)> {
    message
        .managers
        .iter()
        .filter_map(|manager| {
            Some((NodeId::from_slice(&manager.node)?, manager.addr.parse().ok()?))
        })
        .collect()
}

/// Converts a Raft log position to its Protobuf message.
pub(super) const fn position(position: Position) -> types::Position {
    types::Position { term: position.term, index: position.index }
}
