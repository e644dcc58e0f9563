//! Converts volume claims to and from messages.

use std::time::Duration;

use swarm_domain::volume::claim::{
    MaintenanceOperation, StandbyCopy, SupersededCopy, VolumeClaimRole, VolumeCutover,
    VolumeExistenceCertainty, VolumeMaintenance,
};
use swarm_domain::volume::data_set::{TaskVolume, VolumeDataSetId};
use swarm_domain::volume::failover::{FailoverPolicy, FailoverRecord};
use swarm_domain::volume::fault::NumberedStandbyVersion;
use swarm_domain::volume::lease::VolumeLease;
use swarm_domain::{ClaimId, NetworkId, NodeId, Timestamp, VolumeClaim};

use super::parts::{
    ProtobufEnum, encode_json_unless_default, id, id_opt, invalid_field, json_or_default, meta,
    numbered,
};
use super::task::{encode_slot, slot};
use super::{DecodeError, node, types};

numbered!(VolumeClaimRole { Replaceable = 1, Reader = 2, Writer = 3 });
numbered!(VolumeExistenceCertainty { Used = 0, Reserved = 1, Reported = 2 });

impl From<&VolumeClaim> for types::Claim {
    fn from(it: &VolumeClaim) -> Self {
        let (slot, slot_node) = encode_slot(it.slot);
        Self {
            id: it.id.encode(),
            meta: Some(it.meta.into()),
            service: it.service.clone(),
            slot,
            slot_node,
            source: it.source.clone(),
            node: it.node.encode(),
            volume: it.volume.clone(),
            generation: it.generation,
            since: it.since.0,
            detached: it.detached,
            host: it.host.clone(),
            engine: it.engine.clone(),
            standby: it.standby.as_ref().map(|it| types::VolumeStandby {
                node: it.node.encode(),
                every: it.every,
                rate: it.rate,
                copied: it.copied.0,
                error: it.error.clone(),
                host: it.host.clone(),
                engine: it.engine.clone(),
                for_failover: it.is_for_failover,
                after_stop: it.after_stop.unwrap_or_default().0,
                withdrawn: it.is_withdrawn,
                serial: it.serial,
            }),
            switch: it.switch.as_ref().map(|it| types::VolumeSwitch {
                from: it.from.encode(),
                by: it.by.encode(),
                rate: it.rate,
                constraints: it.constraints.clone(),
            }),
            role: it.role.map_or(0, VolumeClaimRole::number),
            data_set: encode_data_set(it.data_set),
            presence: it.presence.number(),
            superseded: it.superseded.iter().map(encode_superseded).collect(),
            maintenance: it.maintenance.map(encode_maintenance),
            failover: it.failover.map(|it| types::FailoverPolicy {
                every: it.every.as_secs(),
                max_age: it.max_age.as_secs(),
                rate: it.rate,
            }),
            vanished_in_use: it.vanished_in_use,
            usage_json: encode_json_unless_default(&it.usage),
            last_failover: it.last_failover.as_ref().map(|it| types::FailoverRecord {
                at: it.at.0,
                from_host: it.from_host.clone(),
                copied: it.copied.0,
                lost_at: it.lost_at.0,
                fenced_at: it.fenced_at.unwrap_or_default().0,
            }),
        }
    }
}

impl TryFrom<types::Claim> for VolumeClaim {
    type Error = DecodeError;

    fn try_from(it: types::Claim) -> Result<Self, DecodeError> {
        Ok(Self {
            id: id("id", &it.id, ClaimId::from_slice)?,
            meta: meta(it.meta),
            service: it.service,
            slot: slot(it.slot, &it.slot_node)?,
            source: it.source,
            node: id("node", &it.node, NodeId::from_slice)?,
            volume: it.volume,
            generation: it.generation,
            since: Timestamp(it.since),
            detached: it.detached,
            host: it.host,
            engine: it.engine,
            standby: it.standby.map(standby).transpose()?,
            switch: it.switch.map(switch).transpose()?,
            role: (it.role > 0).then(|| VolumeClaimRole::numbered("role", it.role)).transpose()?,
            data_set: data_set(&it.data_set)?,
            presence: VolumeExistenceCertainty::numbered("presence", it.presence)?,
            superseded: it.superseded.iter().map(superseded).collect::<Result<_, _>>()?,
            maintenance: it.maintenance.as_ref().map(maintenance).transpose()?,
            failover: it.failover.map(|it| FailoverPolicy {
                every: Duration::from_secs(it.every),
                max_age: Duration::from_secs(it.max_age),
                rate: it.rate,
            }),
            vanished_in_use: it.vanished_in_use,
            usage: json_or_default("usage_json", &it.usage_json)?,
            last_failover: it.last_failover.map(|it| FailoverRecord {
                at: Timestamp(it.at),
                from_host: it.from_host,
                copied: Timestamp(it.copied),
                lost_at: Timestamp(it.lost_at),
                fenced_at: (it.fenced_at > 0).then_some(Timestamp(it.fenced_at)),
            }),
        })
    }
}

fn standby(it: types::VolumeStandby) -> Result<StandbyCopy, DecodeError> {
    Ok(StandbyCopy {
        node: id("node", &it.node, NodeId::from_slice)?,
        every: it.every,
        rate: it.rate,
        copied: Timestamp(it.copied),
        error: it.error,
        host: it.host,
        engine: it.engine,
        is_for_failover: it.for_failover,
        after_stop: (it.after_stop > 0).then_some(Timestamp(it.after_stop)),
        is_withdrawn: it.withdrawn,
        serial: it.serial,
    })
}

impl From<&VolumeLease> for types::VolumeLease {
    fn from(it: &VolumeLease) -> Self {
        Self {
            claim: it.claim.encode(),
            volume: it.volume.clone(),
            source: it.source.encode(),
            standby: it.standby.map(NodeId::encode).unwrap_or_default(),
            network: it.network.encode(),
            source_down: it.is_source_down,
            has_last_writes: it.has_last_writes,
            has_watchdog: it.has_watchdog,
        }
    }
}

impl TryFrom<types::VolumeLease> for VolumeLease {
    type Error = DecodeError;

    fn try_from(it: types::VolumeLease) -> Result<Self, DecodeError> {
        let standby = Some(&it.standby).filter(|it| !it.is_empty());
        Ok(Self {
            claim: id("claim", &it.claim, ClaimId::from_slice)?,
            source: id("source", &it.source, NodeId::from_slice)?,
            standby: standby.map(|it| id("standby", it, NodeId::from_slice)).transpose()?,
            network: id("network", &it.network, NetworkId::from_slice)?,
            is_source_down: it.source_down,
            has_last_writes: it.has_last_writes,
            has_watchdog: it.has_watchdog,
            volume: it.volume,
        })
    }
}

fn switch(it: types::VolumeSwitch) -> Result<VolumeCutover, DecodeError> {
    Ok(VolumeCutover {
        from: id("from", &it.from, NodeId::from_slice)?,
        by: id("by", &it.by, NodeId::from_slice)?,
        rate: it.rate,
        constraints: it.constraints,
    })
}

fn encode_data_set(data_set: Option<VolumeDataSetId>) -> String {
    data_set.map(String::from).unwrap_or_default()
}

fn data_set(text: &str) -> Result<Option<VolumeDataSetId>, DecodeError> {
    let read = (!text.is_empty()).then(|| text.parse()).transpose();
    read.map_err(|text: String| invalid_field("data_set", text))
}

fn encode_superseded(it: &SupersededCopy) -> types::SupersededCopy {
    let (node, data_set) = (it.node.encode(), encode_data_set(it.data_set));
    types::SupersededCopy { node, data_set, until: it.until.0 }
}

fn superseded(it: &types::SupersededCopy) -> Result<SupersededCopy, DecodeError> {
    Ok(SupersededCopy {
        node: id("node", &it.node, NodeId::from_slice)?,
        data_set: data_set(&it.data_set)?,
        until: Timestamp(it.until),
    })
}

fn encode_maintenance(it: VolumeMaintenance) -> types::VolumeMaintenance {
    let (to, rate) = match it.work {
        MaintenanceOperation::Move { to, rate } => (to.encode(), rate),
        MaintenanceOperation::Restore => (bytes::Bytes::new(), 0),
    };
    types::VolumeMaintenance { by: it.by.encode(), began: it.began.0, to, rate }
}

fn maintenance(it: &types::VolumeMaintenance) -> Result<VolumeMaintenance, DecodeError> {
    let to = id_opt("to", &it.to, NodeId::from_slice)?;
    Ok(VolumeMaintenance {
        by: id("by", &it.by, NodeId::from_slice)?,
        began: Timestamp(it.began),
        work: to.map_or(MaintenanceOperation::Restore, |to| MaintenanceOperation::Move {
            to,
            rate: it.rate,
        }),
    })
}

impl From<&TaskVolume> for types::TaskVolume {
    fn from(it: &TaskVolume) -> Self {
        Self {
            name: it.name.clone(),
            data_set: it.data_set.to_string(),
            must_exist: it.must_exist,
            lineage: it.lineage.clone().into(),
            serial: it.serial,
        }
    }
}

impl TryFrom<types::TaskVolume> for TaskVolume {
    type Error = DecodeError;

    fn try_from(it: types::TaskVolume) -> Result<Self, DecodeError> {
        let data_set =
            it.data_set.parse().map_err(|text: String| invalid_field("data_set", text))?;
        Ok(Self {
            name: it.name,
            data_set,
            must_exist: it.must_exist,
            lineage: it.lineage.into(),
            serial: it.serial,
        })
    }
}

impl From<NumberedStandbyVersion> for node::VolumeStandbyVersion {
    fn from(it: NumberedStandbyVersion) -> Self {
        Self { as_of: it.as_of.0, serial: it.serial }
    }
}

impl From<node::VolumeStandbyVersion> for NumberedStandbyVersion {
    fn from(it: node::VolumeStandbyVersion) -> Self {
        Self { as_of: Timestamp(it.as_of), serial: it.serial }
    }
}
