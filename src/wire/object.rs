//! Converts objects, changes and rejections to and from messages: the content of the Raft log, snapshots and proposals.

use std::sync::Arc;

use prost::Message as _;
use swarm_domain::{
    ClaimId, ClusterImageId, ClusterVolumeId, ConfigId, GitSourceId, NetworkId, NodeId, Revision,
    SecretId, ServiceId, StackContentId, StackId, TaskId,
};
use swarm_state::{Change, Object, ObjectKey, Precondition, Rejection};

use super::parts::{
    encode_id, encode_ip, encode_json, id, invalid_field, ip, json, required, socket,
};
use super::{DecodeError, types};

/// Encodes a change of the cluster state for the Raft log.
#[must_use]
pub fn encode_change(change: &Change) -> Vec<u8> {
    types::Change::from(change).encode_to_vec()
}

/// Decodes a change of the cluster state from the Raft log.
///
/// # Errors
/// When the bytes are not a change that this release supports.
pub fn decode_change(bytes: &[u8]) -> Result<Change, DecodeError> {
    let message = types::Change::decode(bytes);
    message.map_err(|error| invalid_field("change", error.to_string()))?.try_into()
}

/// Encodes an object of the cluster state, such as a service, for a Raft snapshot.
#[must_use]
pub fn encode_object(object: &Object) -> Vec<u8> {
    types::Object::from(object).encode_to_vec()
}

/// Decodes an object of the cluster state, such as a service, from a Raft snapshot.
///
/// # Errors
/// When the bytes are not an object that this release supports.
pub fn decode_object(bytes: &[u8]) -> Result<Object, DecodeError> {
    let message = types::Object::decode(bytes);
    message.map_err(|error| invalid_field("object", error.to_string()))?.try_into()
}

impl From<&Object> for types::Object {
    fn from(it: &Object) -> Self {
        use types::object::Kind;
        let kind = match it {
            Object::Cluster(it) => Kind::Cluster((&**it).into()),
            Object::Node(it) => Kind::Node((&**it).into()),
            Object::Service(it) => Kind::Service((&**it).into()),
            Object::SpecVersion(it) => Kind::SpecVersion((&**it).into()),
            Object::Task(it) => Kind::Task((&**it).into()),
            Object::Network(it) => Kind::Network((&**it).into()),
            Object::NetworkNode(it) => Kind::NetworkNode((&**it).into()),
            Object::GitSource(it) => Kind::GitSource((&**it).into()),
            Object::Secret(it) => Kind::Secret((&**it).into()),
            Object::Config(it) => Kind::Config((&**it).into()),
            Object::Claim(it) => Kind::Claim((&**it).into()),
            Object::ClusterImage(it) => Kind::ClusterImage((&**it).into()),
            Object::ClusterVolume(it) => Kind::ClusterVolume((&**it).into()),
            Object::Stack(it) => Kind::Stack((&**it).into()),
            Object::StackContent(it) => Kind::StackContent((&**it).into()),
            Object::Audit(it) => Kind::Audit((&**it).into()),
        };
        Self { kind: Some(kind) }
    }
}

impl TryFrom<types::Object> for Object {
    type Error = DecodeError;

    fn try_from(it: types::Object) -> Result<Self, DecodeError> {
        use types::object::Kind;
        Ok(match required("object.kind", it.kind)? {
            Kind::Cluster(it) => Self::Cluster(Arc::new(it.try_into()?)),
            Kind::Node(it) => Self::Node(Arc::new(it.try_into()?)),
            Kind::Service(it) => Self::Service(Arc::new(it.try_into()?)),
            Kind::SpecVersion(it) => Self::SpecVersion(Arc::new(it.try_into()?)),
            Kind::Task(it) => Self::Task(Arc::new(it.try_into()?)),
            Kind::Network(it) => Self::Network(Arc::new(it.try_into()?)),
            Kind::NetworkNode(it) => Self::NetworkNode(Arc::new(it.try_into()?)),
            Kind::GitSource(it) => Self::GitSource(Arc::new(it.try_into()?)),
            Kind::Secret(it) => Self::Secret(Arc::new(it.try_into()?)),
            Kind::Config(it) => Self::Config(Arc::new(it.try_into()?)),
            Kind::Claim(it) => Self::Claim(Arc::new(it.try_into()?)),
            Kind::ClusterImage(it) => Self::ClusterImage(Arc::new(it.try_into()?)),
            Kind::ClusterVolume(it) => Self::ClusterVolume(Arc::new(it.try_into()?)),
            Kind::Stack(it) => Self::Stack(Arc::new(it.try_into()?)),
            Kind::StackContent(it) => Self::StackContent(Arc::new(it.try_into()?)),
            Kind::Audit(it) => Self::Audit(Arc::new(it.try_into()?)),
        })
    }
}

impl From<&ObjectKey> for types::ObjectKey {
    fn from(it: &ObjectKey) -> Self {
        let (kind, id, second, number) = match it {
            ObjectKey::Cluster => (1, None, None, 0),
            ObjectKey::Node(id) => (2, Some(id.to_bytes()), None, 0),
            ObjectKey::Service(id) => (3, Some(id.to_bytes()), None, 0),
            ObjectKey::SpecVersion(id, number) => (4, Some(id.to_bytes()), None, *number),
            ObjectKey::Task(id) => (5, Some(id.to_bytes()), None, 0),
            ObjectKey::Network(id) => (6, Some(id.to_bytes()), None, 0),
            ObjectKey::NetworkNode(network, node) => {
                (7, Some(network.to_bytes()), Some(node.to_bytes()), 0)
            }
            ObjectKey::Secret(id) => (8, Some(id.to_bytes()), None, 0),
            ObjectKey::Config(id) => (9, Some(id.to_bytes()), None, 0),
            ObjectKey::Claim(id) => (10, Some(id.to_bytes()), None, 0),
            ObjectKey::ClusterImage(id) => (11, Some(id.to_bytes()), None, 0),
            ObjectKey::Stack(id) => (12, Some(id.to_bytes()), None, 0),
            ObjectKey::StackContent(stack, id) => {
                (13, Some(stack.to_bytes()), Some(id.to_bytes()), 0)
            }
            ObjectKey::GitSource(id) => (14, Some(id.to_bytes()), None, 0),
            ObjectKey::ClusterVolume(id) => (19, Some(id.to_bytes()), None, 0),
            ObjectKey::Audit(number) => (60, None, None, *number),
        };
        let bytes = |id: Option<[u8; 16]>| id.map(encode_id).unwrap_or_default();
        Self { kind, id: bytes(id), second: bytes(second), number }
    }
}

impl TryFrom<types::ObjectKey> for ObjectKey {
    type Error = DecodeError;

    fn try_from(it: types::ObjectKey) -> Result<Self, DecodeError> {
        Ok(match it.kind {
            1 => Self::Cluster,
            2 => Self::Node(id("id", &it.id, NodeId::from_slice)?),
            3 => Self::Service(id("id", &it.id, ServiceId::from_slice)?),
            4 => Self::SpecVersion(id("id", &it.id, ServiceId::from_slice)?, it.number),
            5 => Self::Task(id("id", &it.id, TaskId::from_slice)?),
            6 => Self::Network(id("id", &it.id, NetworkId::from_slice)?),
            7 => {
                let node = id("second", &it.second, NodeId::from_slice)?;
                Self::NetworkNode(id("id", &it.id, NetworkId::from_slice)?, node)
            }
            8 => Self::Secret(id("id", &it.id, SecretId::from_slice)?),
            9 => Self::Config(id("id", &it.id, ConfigId::from_slice)?),
            10 => Self::Claim(id("id", &it.id, ClaimId::from_slice)?),
            11 => Self::ClusterImage(id("id", &it.id, ClusterImageId::from_slice)?),
            12 => Self::Stack(id("id", &it.id, StackId::from_slice)?),
            13 => {
                let content = id("second", &it.second, StackContentId::from_slice)?;
                Self::StackContent(id("id", &it.id, StackId::from_slice)?, content)
            }
            14 => Self::GitSource(id("id", &it.id, GitSourceId::from_slice)?),
            19 => Self::ClusterVolume(id("id", &it.id, ClusterVolumeId::from_slice)?),
            60 => Self::Audit(it.number),
            other => return Err(invalid_field("kind", format!("unknown object kind {other}"))),
        })
    }
}

impl From<Precondition> for types::Expect {
    fn from(it: Precondition) -> Self {
        let (kind, revision) = match it {
            Precondition::Any => (0, 0),
            Precondition::Absent => (1, 0),
            Precondition::Present => (2, 0),
            Precondition::SpecAt(revision) => (3, revision.0),
            Precondition::At(revision) => (4, revision.0),
        };
        Self { kind, revision }
    }
}

impl TryFrom<types::Expect> for Precondition {
    type Error = DecodeError;

    fn try_from(it: types::Expect) -> Result<Self, DecodeError> {
        Ok(match it.kind {
            0 => Self::Any,
            1 => Self::Absent,
            2 => Self::Present,
            3 => Self::SpecAt(Revision(it.revision)),
            4 => Self::At(Revision(it.revision)),
            other => return Err(invalid_field("expect", format!("unknown precondition {other}"))),
        })
    }
}

impl From<&Change> for types::Change {
    fn from(it: &Change) -> Self {
        use types::change::Kind;
        let kind = match it {
            Change::Put { object, expect } => Kind::Put(types::Put {
                object: Some(object.into()),
                expect: Some((*expect).into()),
            }),
            Change::Delete { key, expect } => Kind::Delete(types::Delete {
                key: Some(key.into()),
                expect: Some((*expect).into()),
            }),
            Change::ReportTask { task, node, status } => Kind::ReportTask(types::ReportTask {
                task: encode_id(task.to_bytes()),
                node: encode_id(node.to_bytes()),
                status: Some((&**status).into()),
            }),
            Change::ReportNode { node, description, addr } => Kind::ReportNode(types::ReportNode {
                node: encode_id(node.to_bytes()),
                description_json: encode_json(&**description),
                addr: encode_ip(*addr),
            }),
            Change::ReportTrust { node, trust } => Kind::ReportTrust(types::ReportTrust {
                node: encode_id(node.to_bytes()),
                trust: *trust,
            }),
            Change::JoinManager { node, addr } => Kind::JoinManager(types::JoinManager {
                node: encode_id(node.to_bytes()),
                addr: addr.to_string(),
            }),
            Change::SetClockBack(it) => {
                Kind::SetClockBack(types::SetClockBack { by: it.by.0, since: it.since.0 })
            }
            Change::Note { text } => Kind::Note(types::Note { text: text.clone() }),
        };
        Self { kind: Some(kind) }
    }
}

impl TryFrom<types::Change> for Change {
    type Error = DecodeError;

    fn try_from(it: types::Change) -> Result<Self, DecodeError> {
        use types::change::Kind;
        Ok(match required("change.kind", it.kind)? {
            Kind::Put(it) => Self::Put {
                object: required("object", it.object)?.try_into()?,
                expect: it.expect.unwrap_or_default().try_into()?,
            },
            Kind::Delete(it) => Self::Delete {
                key: required("key", it.key)?.try_into()?,
                expect: it.expect.unwrap_or_default().try_into()?,
            },
            Kind::ReportTask(it) => Self::ReportTask {
                task: id("task", &it.task, TaskId::from_slice)?,
                node: id("node", &it.node, NodeId::from_slice)?,
                status: Box::new(required("status", it.status)?.try_into()?),
            },
            Kind::ReportNode(it) => Self::ReportNode {
                node: id("node", &it.node, NodeId::from_slice)?,
                description: Box::new(json("description_json", &it.description_json)?),
                addr: ip("addr", &it.addr)?,
            },
            Kind::ReportTrust(it) => Self::ReportTrust {
                node: id("node", &it.node, NodeId::from_slice)?,
                trust: it.trust,
            },
            Kind::JoinManager(it) => Self::JoinManager {
                node: id("node", &it.node, NodeId::from_slice)?,
                addr: socket("addr", &it.addr)?,
            },
            Kind::SetClockBack(it) => Self::SetClockBack(swarm_state::clock::ClockCorrection {
                by: swarm_domain::Nanos(it.by),
                since: swarm_domain::Timestamp(it.since),
            }),
            Kind::Note(it) => Self::Note { text: it.text },
        })
    }
}

/// The kinds of cluster objects that the error for a rejected Raft proposal can name.
const KINDS: [&str; 13] = [
    "cluster",
    "node",
    "service",
    "spec version",
    "task",
    "network",
    "network node",
    "git source",
    "secret",
    "config",
    "claim",
    "cluster image",
    "cluster volume",
];

fn kind_named(name: &str) -> &'static str {
    KINDS.into_iter().find(|known| *known == name).unwrap_or("object")
}

impl From<&Rejection> for types::Rejection {
    fn from(it: &Rejection) -> Self {
        let about = |number: u32, kind: &str, name: &str| Self {
            kind: number,
            object: kind.to_owned(),
            name: name.to_owned(),
            ..Self::default()
        };
        match it {
            Rejection::NameInUse { kind, name } => about(1, kind, name),
            Rejection::Stale { expected, actual } => {
                Self { expected: expected.0, actual: actual.0, ..about(2, "", "") }
            }
            Rejection::NotFound { kind, id } => about(3, kind, id),
            Rejection::Exists { kind, id } => about(4, kind, id),
            Rejection::Referenced { kind, name, by } => {
                Self { by: by.clone(), ..about(5, kind, name) }
            }
            Rejection::TooManyManagers { max } => {
                Self { expected: u64::try_from(*max).unwrap_or(u64::MAX), ..about(6, "", "") }
            }
            Rejection::Broken { rule } => about(7, "", rule),
        }
    }
}

impl From<types::Rejection> for Rejection {
    /// Decodes the reason why a proposal was rejected. An unknown kind of reason, from a newer release, is decoded as a
    /// generic rejection.
    fn from(it: types::Rejection) -> Self {
        let kind = kind_named(&it.object);
        match it.kind {
            1 => Self::NameInUse { kind, name: it.name },
            2 => Self::Stale { expected: Revision(it.expected), actual: Revision(it.actual) },
            3 => Self::NotFound { kind, id: it.name },
            4 => Self::Exists { kind, id: it.name },
            5 => Self::Referenced { kind, name: it.name, by: it.by },
            6 => Self::TooManyManagers { max: usize::try_from(it.expected).unwrap_or(usize::MAX) },
            7 => Self::Broken { rule: it.name },
            other => Self::Broken { rule: format!("refused for reason {other}: {}", it.name) },
        }
    }
}

#[cfg(test)]
mod tests;
