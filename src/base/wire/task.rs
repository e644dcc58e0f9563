//! Converts tasks, their statuses and ports to and from messages.

use swarm_domain::node::device::{AssignedDevice, Device, DeviceSource};
use swarm_domain::service::{PortConfig, Protocol, PublishMode};
use swarm_domain::task::eviction::EvictionReason;
use swarm_domain::task::{ContainerStatus, CrashLoopState, Slot, TaskAddress};
use swarm_domain::{NetworkId, NodeId, ServiceId, Task, TaskId, TaskState, TaskStatus, Timestamp};

use super::parts::{
    ProtobufEnum, encode_ip, id, id_opt, invalid_field, ip, ip_opt, meta, narrow, numbered,
};
use super::{DecodeError, types};

numbered!(Protocol { Tcp = 0, Udp = 1, Sctp = 2 });
numbered!(PublishMode { Ingress = 0, Host = 1 });

/// Encodes a task's slot as two protobuf fields: the replica number for a replicated service, or the node ID for a global
/// service.
pub(super) fn encode_slot(slot: Slot) -> (u32, bytes::Bytes) {
    match slot {
        Slot::Number(number) => (number, bytes::Bytes::new()),
        Slot::Node(node) => (0, node.encode()),
    }
}

pub(super) fn slot(number: u32, node: &[u8]) -> Result<Slot, DecodeError> {
    Ok(id_opt("slot_node", node, NodeId::from_slice)?.map_or(Slot::Number(number), Slot::Node))
}

fn state(field: &'static str, number: u32) -> Result<TaskState, DecodeError> {
    TaskState::from_number(number)
        .ok_or_else(|| invalid_field(field, format!("unknown task state {number}")))
}

impl From<&PortConfig> for types::Port {
    fn from(it: &PortConfig) -> Self {
        Self {
            name: it.name.clone(),
            protocol: it.protocol.number(),
            target: u32::from(it.target_port),
            published: u32::from(it.published_port),
            mode: it.publish_mode.number(),
            host_ip: it.host_ip.map(encode_ip).unwrap_or_default(),
        }
    }
}

impl TryFrom<types::Port> for PortConfig {
    type Error = DecodeError;

    fn try_from(it: types::Port) -> Result<Self, DecodeError> {
        Ok(Self {
            name: it.name,
            protocol: Protocol::numbered("protocol", it.protocol)?,
            target_port: narrow("target", it.target)?,
            published_port: narrow("published", it.published)?,
            publish_mode: PublishMode::numbered("mode", it.mode)?,
            host_ip: ip_opt("host_ip", &it.host_ip)?,
        })
    }
}

pub(super) fn ports(list: Vec<types::Port>) -> Result<Vec<PortConfig>, DecodeError> {
    list.into_iter().map(PortConfig::try_from).collect()
}

impl From<&ContainerStatus> for types::Container {
    fn from(it: &ContainerStatus) -> Self {
        Self {
            id: it.id.clone(),
            pid: it.pid,
            exited: it.exit_code.is_some(),
            exit_code: it.exit_code.unwrap_or_default(),
            oom_killed: it.oom_killed,
            listens: it.listens.unwrap_or_default().into(),
            started_at: it.started_at.unwrap_or_default().0,
        }
    }
}

impl From<types::Container> for ContainerStatus {
    fn from(it: types::Container) -> Self {
        Self {
            id: it.id,
            pid: it.pid,
            exit_code: it.exited.then_some(it.exit_code),
            oom_killed: it.oom_killed,
            listens: u16::try_from(it.listens).ok().filter(|port| *port > 0),
            started_at: (it.started_at > 0).then_some(Timestamp(it.started_at)),
        }
    }
}

impl From<&TaskStatus> for types::TaskStatus {
    fn from(it: &TaskStatus) -> Self {
        Self {
            state: it.state.number(),
            at: it.at.0,
            message: it.message.clone(),
            error: it.error.clone(),
            check_output: it.check_output.clone(),
            container: it.container.as_ref().map(types::Container::from),
            ports: it.ports.iter().map(types::Port::from).collect(),
        }
    }
}

impl TryFrom<types::TaskStatus> for TaskStatus {
    type Error = DecodeError;

    fn try_from(it: types::TaskStatus) -> Result<Self, DecodeError> {
        Ok(Self {
            state: state("state", it.state)?,
            at: Timestamp(it.at),
            message: it.message,
            error: it.error,
            check_output: it.check_output,
            container: it.container.map(ContainerStatus::from),
            ports: ports(it.ports)?,
        })
    }
}

impl From<&TaskAddress> for types::TaskAddress {
    fn from(it: &TaskAddress) -> Self {
        Self { network: it.network.encode(), addr: encode_ip(it.addr) }
    }
}

impl TryFrom<types::TaskAddress> for TaskAddress {
    type Error = DecodeError;

    fn try_from(it: types::TaskAddress) -> Result<Self, DecodeError> {
        let network = id("network", &it.network, NetworkId::from_slice)?;
        Ok(Self { network, addr: ip("addr", &it.addr)? })
    }
}

pub(super) fn addresses(list: Vec<types::TaskAddress>) -> Result<Vec<TaskAddress>, DecodeError> {
    list.into_iter().map(TaskAddress::try_from).collect()
}

/// Encodes an eviction as two protobuf fields: the number of its reason, and the ID of the preempting service.
fn encode_eviction(reason: Option<EvictionReason>) -> (u32, bytes::Bytes) {
    let number = match reason {
        None => 0,
        Some(EvictionReason::Preempted(by)) => return (1, by.encode()),
        Some(EvictionReason::NodeDrained) => 2,
        Some(EvictionReason::NodeDown) => 3,
        Some(EvictionReason::NodeRemoved) => 4,
        Some(EvictionReason::PlacementRules) => 5,
        Some(EvictionReason::VolumeUnavailable) => 6,
        Some(EvictionReason::Rebalanced) => 7,
    };
    (number, bytes::Bytes::new())
}

fn eviction(number: u32, preempted_by: &[u8]) -> Result<Option<EvictionReason>, DecodeError> {
    Ok(Some(match number {
        0 => return Ok(None),
        1 => EvictionReason::Preempted(id("preempted_by", preempted_by, ServiceId::from_slice)?),
        2 => EvictionReason::NodeDrained,
        3 => EvictionReason::NodeDown,
        4 => EvictionReason::NodeRemoved,
        5 => EvictionReason::PlacementRules,
        6 => EvictionReason::VolumeUnavailable,
        7 => EvictionReason::Rebalanced,
        _ => return Err(invalid_field("eviction", format!("unknown eviction reason {number}"))),
    }))
}

impl From<&AssignedDevice> for types::TaskDevice {
    fn from(it: &AssignedDevice) -> Self {
        Self {
            container: it.container.clone(),
            generic_resource: it.device.source == DeviceSource::GenericResource,
            kind: it.device.kind.clone(),
            name: it.device.name.clone(),
            host_paths: it.device.host_paths.iter().cloned().collect(),
        }
    }
}

impl From<types::TaskDevice> for AssignedDevice {
    fn from(it: types::TaskDevice) -> Self {
        let source =
            if it.generic_resource { DeviceSource::GenericResource } else { DeviceSource::Cdi };
        let host_paths = it.host_paths.into_iter().collect();
        let device = Device { source, kind: it.kind, name: it.name, host_paths };
        Self { container: it.container, device }
    }
}

impl From<&Task> for types::Task {
    fn from(it: &Task) -> Self {
        let (slot, slot_node) = encode_slot(it.slot);
        let (eviction, preempted_by) = encode_eviction(it.eviction);
        Self {
            id: it.id.encode(),
            meta: Some(it.meta.into()),
            service: it.service.encode(),
            spec: it.spec,
            slot,
            slot_node,
            node: it.node.map(NodeId::encode).unwrap_or_default(),
            addresses: it.addresses.iter().map(types::TaskAddress::from).collect(),
            desired: it.desired.number(),
            not_before: it.not_before.0,
            status: Some(types::TaskStatus::from(&it.status)),
            paused: it.paused,
            fencing_exempt: it.is_fencing_exempt,
            retained: it.is_retained,
            run: it.run,
            volumes: it.volumes.iter().map(Into::into).collect(),
            devices: it.devices.iter().map(Into::into).collect(),
            cluster_volumes: it.cluster_volumes.iter().map(Into::into).collect(),
            eviction,
            preempted_by,
            restarts: it.restarts.count,
            restarting_since: it.restarts.since.0,
        }
    }
}

impl TryFrom<types::Task> for Task {
    type Error = DecodeError;

    fn try_from(it: types::Task) -> Result<Self, DecodeError> {
        Ok(Self {
            id: id("id", &it.id, TaskId::from_slice)?,
            meta: meta(it.meta),
            service: id("service", &it.service, ServiceId::from_slice)?,
            spec: it.spec,
            slot: slot(it.slot, &it.slot_node)?,
            node: id_opt("node", &it.node, NodeId::from_slice)?,
            addresses: addresses(it.addresses)?,
            desired: state("desired", it.desired)?,
            not_before: Timestamp(it.not_before),
            eviction: eviction(it.eviction, &it.preempted_by)?,
            restarts: CrashLoopState { count: it.restarts, since: Timestamp(it.restarting_since) },
            status: it.status.unwrap_or_default().try_into()?,
            paused: it.paused,
            is_fencing_exempt: it.fencing_exempt,
            is_retained: it.retained,
            run: it.run,
            devices: it.devices.into_iter().map(Into::into).collect(),
            cluster_volumes: it
                .cluster_volumes
                .into_iter()
                .map(TryInto::try_into)
                .collect::<Result<_, _>>()?,
            volumes: it.volumes.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
        })
    }
}
