//! Converts assignments and their diffs to and from messages: the data that agents receive and keep in their journals.

pub mod shards;
pub mod slices;

use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use swarm_domain::network::endpoint::EndpointsChange;
use swarm_domain::node::assignment::{AssignmentDiff, AssignmentItem, AssignmentItemKey};
use swarm_domain::{ClaimId, ConfigId, NetworkId, NodeId, Position, SecretId, ServiceId, TaskId};

use super::parts::{id, invalid_field, required};
use super::{DecodeError, types};

impl From<&AssignmentItem> for types::Item {
    fn from(it: &AssignmentItem) -> Self {
        use types::item::Kind;
        let kind = match it {
            AssignmentItem::Task(it) => Kind::Task((&**it).into()),
            AssignmentItem::SpecVersion(it) => Kind::SpecVersion((&**it).into()),
            AssignmentItem::Secret(it) => Kind::Secret((&**it).into()),
            AssignmentItem::Config(it) => Kind::Config((&**it).into()),
            AssignmentItem::Network(it) => Kind::Network((&**it).into()),
            AssignmentItem::NetworkNode(it) => Kind::NetworkNode((&**it).into()),
            AssignmentItem::Peer(it) => Kind::Peer((&**it).into()),
            AssignmentItem::Endpoints(it) => Kind::Endpoints((&**it).into()),
            AssignmentItem::VolumeLease(it) => Kind::VolumeLease((&**it).into()),
        };
        Self { kind: Some(kind) }
    }
}

impl TryFrom<types::Item> for AssignmentItem {
    type Error = DecodeError;

    fn try_from(it: types::Item) -> Result<Self, DecodeError> {
        use types::item::Kind;
        Ok(match required("item.kind", it.kind)? {
            Kind::Task(it) => Self::Task(Arc::new(it.try_into()?)),
            Kind::SpecVersion(it) => Self::SpecVersion(Arc::new(it.try_into()?)),
            Kind::Secret(it) => Self::Secret(Arc::new(it.try_into()?)),
            Kind::Config(it) => Self::Config(Arc::new(it.try_into()?)),
            Kind::Network(it) => Self::Network(Arc::new(it.try_into()?)),
            Kind::NetworkNode(it) => Self::NetworkNode(Arc::new(it.try_into()?)),
            Kind::Peer(it) => Self::Peer(Arc::new(it.try_into()?)),
            Kind::Endpoints(it) => Self::Endpoints(Arc::new(it.try_into()?)),
            Kind::VolumeLease(it) => Self::VolumeLease(Arc::new(it.try_into()?)),
        })
    }
}

impl From<&AssignmentItemKey> for types::ItemKey {
    fn from(it: &AssignmentItemKey) -> Self {
        let (kind, id, second, number) = match it {
            AssignmentItemKey::Task(id) => (1, id.encode(), None, 0),
            AssignmentItemKey::SpecVersion(id, number) => (2, id.encode(), None, *number),
            AssignmentItemKey::Secret(id) => (3, id.encode(), None, 0),
            AssignmentItemKey::Config(id) => (4, id.encode(), None, 0),
            AssignmentItemKey::Network(id) => (5, id.encode(), None, 0),
            AssignmentItemKey::NetworkNode(network, node) => {
                (6, network.encode(), Some(node.encode()), 0)
            }
            AssignmentItemKey::Peer(id) => (7, id.encode(), None, 0),
            AssignmentItemKey::Endpoints(network, service) => {
                (8, network.encode(), Some(service.encode()), 0)
            }
            AssignmentItemKey::VolumeLease(id) => (9, id.encode(), None, 0),
        };
        Self { kind, id, second: second.unwrap_or_default(), number }
    }
}

impl TryFrom<types::ItemKey> for AssignmentItemKey {
    type Error = DecodeError;

    fn try_from(it: types::ItemKey) -> Result<Self, DecodeError> {
        let network = || id("id", &it.id, NetworkId::from_slice);
        Ok(match it.kind {
            1 => Self::Task(id("id", &it.id, TaskId::from_slice)?),
            2 => Self::SpecVersion(id("id", &it.id, ServiceId::from_slice)?, it.number),
            3 => Self::Secret(id("id", &it.id, SecretId::from_slice)?),
            4 => Self::Config(id("id", &it.id, ConfigId::from_slice)?),
            5 => Self::Network(network()?),
            6 => Self::NetworkNode(network()?, id("second", &it.second, NodeId::from_slice)?),
            7 => Self::Peer(id("id", &it.id, NodeId::from_slice)?),
            8 => Self::Endpoints(network()?, id("second", &it.second, ServiceId::from_slice)?),
            9 => Self::VolumeLease(id("id", &it.id, ClaimId::from_slice)?),
            other => return Err(invalid_field("kind", format!("unknown item kind {other}"))),
        })
    }
}

impl From<&AssignmentDiff> for types::AssignmentDiff {
    fn from(it: &AssignmentDiff) -> Self {
        Self {
            from: it.from.map(types::Position::from),
            to: Some(it.to.into()),
            put: it.put.iter().map(types::Item::from).collect(),
            remove: it.remove.iter().map(types::ItemKey::from).collect(),
            endpoints: it.endpoints.iter().map(types::EndpointsChange::from).collect(),
            shared: Bytes::new(),
            kept: Bytes::new(),
        }
    }
}

impl TryFrom<types::AssignmentDiff> for AssignmentDiff {
    type Error = DecodeError;

    fn try_from(it: types::AssignmentDiff) -> Result<Self, DecodeError> {
        let shared = types::AssignmentDiff::decode(&*it.shared)
            .map_err(|error| invalid_field("shared", error.to_string()))?;
        let put = it.put.into_iter().chain(shared.put).map(AssignmentItem::try_from);
        let remove = it.remove.into_iter().chain(shared.remove).map(AssignmentItemKey::try_from);
        let endpoints = it.endpoints.into_iter().chain(shared.endpoints);
        let endpoints = endpoints.map(EndpointsChange::try_from);
        Ok(Self {
            from: it.from.map(Position::from),
            to: required("to", it.to)?.into(),
            put: put.collect::<Result<_, _>>()?,
            remove: remove.collect::<Result<_, _>>()?,
            endpoints: endpoints.collect::<Result<_, _>>()?,
        })
    }
}
