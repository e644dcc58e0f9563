//! Converts objects, changes and rejections to and from messages: the content of the Raft log, snapshots and proposals.

use std::sync::Arc;

use prost::Message as _;
use swarm_domain::{
    ClaimId, ClusterImageId, ClusterVolumeId, ConfigId, GitSourceId, NetworkId, NodeId, Revision,
    SecretId, ServiceId, StackContentId, StackId, TaskId,
};
use swarm_state::{Change, Object, ObjectKey, Precondition, Rejection};
use swarm_wire::parts::{encode_ip, encode_json, id, invalid_field, ip, json, required, socket};
use swarm_wire::{DecodeError, types};

/// A part of the state that has a protobuf message.
pub trait Protobuf: Sized {
    type Message;

    fn to_message(&self) -> Self::Message;

    fn from_message(message: Self::Message) -> Result<Self, DecodeError>;
}

pub fn encode_change(change: &Change) -> Vec<u8> {
    change.to_message().encode_to_vec()
}

pub fn decode_change(bytes: &[u8]) -> Result<Change, DecodeError> {
    let message = types::Change::decode(bytes);
    Change::from_message(message.map_err(|error| invalid_field("change", error.to_string()))?)
}

/// Encodes an object of the cluster state, such as a service, for a Raft snapshot.
pub fn encode_object(object: &Object) -> Vec<u8> {
    object.to_message().encode_to_vec()
}

/// Decodes an object of the cluster state, such as a service, from a Raft snapshot.
pub fn decode_object(bytes: &[u8]) -> Result<Object, DecodeError> {
    let message = types::Object::decode(bytes);
    Object::from_message(message.map_err(|error| invalid_field("object", error.to_string()))?)
}

impl Protobuf for Object {
    type Message = types::Object;

    fn to_message(&self) -> types::Object {
        use types::object::Kind;
        let kind = match self {
            Self::Cluster(it) => Kind::Cluster((&**it).into()),
            Self::Node(it) => Kind::Node((&**it).into()),
            Self::Service(it) => Kind::Service((&**it).into()),
            Self::SpecVersion(it) => Kind::SpecVersion((&**it).into()),
            Self::Task(it) => Kind::Task((&**it).into()),
            Self::Network(it) => Kind::Network((&**it).into()),
            Self::NetworkNode(it) => Kind::NetworkNode((&**it).into()),
            Self::GitSource(it) => Kind::GitSource((&**it).into()),
            Self::Secret(it) => Kind::Secret((&**it).into()),
            Self::Config(it) => Kind::Config((&**it).into()),
            Self::Claim(it) => Kind::Claim((&**it).into()),
            Self::ClusterImage(it) => Kind::ClusterImage((&**it).into()),
            Self::ClusterVolume(it) => Kind::ClusterVolume((&**it).into()),
            Self::Stack(it) => Kind::Stack((&**it).into()),
            Self::StackContent(it) => Kind::StackContent((&**it).into()),
            Self::Audit(it) => Kind::Audit((&**it).into()),
        };
        types::Object { kind: Some(kind) }
    }

    fn from_message(it: types::Object) -> Result<Self, DecodeError> {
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

impl Protobuf for ObjectKey {
    type Message = types::ObjectKey;

    fn to_message(&self) -> types::ObjectKey {
        let (kind, id, second, number) = match self {
            Self::Cluster => (1, None, None, 0),
            Self::Node(id) => (2, Some(id.encode()), None, 0),
            Self::Service(id) => (3, Some(id.encode()), None, 0),
            Self::SpecVersion(id, number) => (4, Some(id.encode()), None, *number),
            Self::Task(id) => (5, Some(id.encode()), None, 0),
            Self::Network(id) => (6, Some(id.encode()), None, 0),
            Self::NetworkNode(network, node) => (7, Some(network.encode()), Some(node.encode()), 0),
            Self::Secret(id) => (8, Some(id.encode()), None, 0),
            Self::Config(id) => (9, Some(id.encode()), None, 0),
            Self::Claim(id) => (10, Some(id.encode()), None, 0),
            Self::ClusterImage(id) => (11, Some(id.encode()), None, 0),
            Self::Stack(id) => (12, Some(id.encode()), None, 0),
            Self::StackContent(stack, id) => (13, Some(stack.encode()), Some(id.encode()), 0),
            Self::GitSource(id) => (14, Some(id.encode()), None, 0),
            Self::ClusterVolume(id) => (19, Some(id.encode()), None, 0),
            Self::Audit(number) => (60, None, None, *number),
        };
        types::ObjectKey {
            kind,
            id: id.unwrap_or_default(),
            second: second.unwrap_or_default(),
            number,
        }
    }

    fn from_message(it: types::ObjectKey) -> Result<Self, DecodeError> {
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

impl Protobuf for Precondition {
    type Message = types::Expect;

    fn to_message(&self) -> types::Expect {
        let (kind, revision) = match *self {
            Self::Any => (0, 0),
            Self::Absent => (1, 0),
            Self::Present => (2, 0),
            Self::SpecAt(revision) => (3, revision.0),
            Self::At(revision) => (4, revision.0),
        };
        types::Expect { kind, revision }
    }

    fn from_message(it: types::Expect) -> Result<Self, DecodeError> {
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

impl Protobuf for Change {
    type Message = types::Change;

    fn to_message(&self) -> types::Change {
        use types::change::Kind;
        let kind = match self {
            Self::Put { object, expect } => Kind::Put(types::Put {
                object: Some(object.to_message()),
                expect: Some(expect.to_message()),
            }),
            Self::Delete { key, expect } => Kind::Delete(types::Delete {
                key: Some(key.to_message()),
                expect: Some(expect.to_message()),
            }),
            Self::ReportTask { task, node, status } => Kind::ReportTask(types::ReportTask {
                task: task.encode(),
                node: node.encode(),
                status: Some((&**status).into()),
            }),
            Self::ReportNode { node, description, addr } => Kind::ReportNode(types::ReportNode {
                node: node.encode(),
                description_json: encode_json(&**description),
                addr: encode_ip(*addr),
            }),
            Self::ReportTrust { node, trust } => {
                Kind::ReportTrust(types::ReportTrust { node: node.encode(), trust: *trust })
            }
            Self::JoinManager { node, addr } => Kind::JoinManager(types::JoinManager {
                node: node.encode(),
                addr: addr.to_string(),
            }),
            Self::SetClockBack(it) => {
                Kind::SetClockBack(types::SetClockBack { by: it.by.0, since: it.since.0 })
            }
            Self::Note { text } => Kind::Note(types::Note { text: text.clone() }),
        };
        types::Change { kind: Some(kind) }
    }

    fn from_message(it: types::Change) -> Result<Self, DecodeError> {
        use types::change::Kind;
        Ok(match required("change.kind", it.kind)? {
            Kind::Put(it) => Self::Put {
                object: Object::from_message(required("object", it.object)?)?,
                expect: Precondition::from_message(it.expect.unwrap_or_default())?,
            },
            Kind::Delete(it) => Self::Delete {
                key: ObjectKey::from_message(required("key", it.key)?)?,
                expect: Precondition::from_message(it.expect.unwrap_or_default())?,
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
pub const KINDS: [&str; 13] = [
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

/// Converts the reason why a proposal was rejected to its message.
pub fn encode_rejection(rejection: &Rejection) -> types::Rejection {
    let about = |number: u32, kind: &str, name: &str| types::Rejection {
        kind: number,
        object: kind.to_owned(),
        name: name.to_owned(),
        ..types::Rejection::default()
    };
    match rejection {
        Rejection::NameInUse { kind, name } => about(1, kind, name),
        Rejection::Stale { expected, actual } => {
            types::Rejection { expected: expected.0, actual: actual.0, ..about(2, "", "") }
        }
        Rejection::NotFound { kind, id } => about(3, kind, id),
        Rejection::Exists { kind, id } => about(4, kind, id),
        Rejection::Referenced { kind, name, by } => {
            types::Rejection { by: by.clone(), ..about(5, kind, name) }
        }
        Rejection::TooManyManagers { max } => types::Rejection {
            expected: u64::try_from(*max).unwrap_or(u64::MAX),
            ..about(6, "", "")
        },
        Rejection::Broken { rule } => about(7, "", rule),
    }
}

/// Decodes the reason why a proposal was rejected. An unknown kind of reason, from a newer release, is decoded as a
/// generic rejection.
pub fn decode_rejection(it: types::Rejection) -> Rejection {
    let kind = kind_named(&it.object);
    match it.kind {
        1 => Rejection::NameInUse { kind, name: it.name },
        2 => Rejection::Stale { expected: Revision(it.expected), actual: Revision(it.actual) },
        3 => Rejection::NotFound { kind, id: it.name },
        4 => Rejection::Exists { kind, id: it.name },
        5 => Rejection::Referenced { kind, name: it.name, by: it.by },
        6 => Rejection::TooManyManagers { max: usize::try_from(it.expected).unwrap_or(usize::MAX) },
        7 => Rejection::Broken { rule: it.name },
        other => Rejection::Broken { rule: format!("refused for reason {other}: {}", it.name) },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_kinds_of_objects_get_a_general_name() {
        assert_eq!(KINDS.map(kind_named), KINDS);
        assert_eq!(kind_named("volume"), "object");
    }
}
