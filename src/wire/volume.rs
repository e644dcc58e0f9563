//! Claims on volumes ⇄ messages.

use super::parts::{id, id_to, meta, wrong};
use super::task::{slot, slot_to};
use super::{DecodeError, types};
use crate::domain::data_set::TaskVolume;
use crate::domain::volume::{Standby, VolumeSwitch};
use crate::domain::{Claim, ClaimId, NodeId, Timestamp};

impl From<&Claim> for types::Claim {
    fn from(it: &Claim) -> Self {
        let (slot, slot_node) = slot_to(it.slot);
        Self {
            id: id_to(it.id.to_bytes()),
            meta: Some(it.meta.into()),
            service: it.service.clone(),
            slot,
            slot_node,
            source: it.source.clone(),
            node: id_to(it.node.to_bytes()),
            volume: it.volume.clone(),
            generation: it.generation,
            since: it.since.0,
            detached: it.detached,
            host: it.host.clone(),
            engine: it.engine.clone(),
            standby: it.standby.as_ref().map(|it| types::VolumeStandby {
                node: id_to(it.node.to_bytes()),
                every: it.every,
                rate: it.rate,
                copied: it.copied.0,
                error: it.error.clone(),
            }),
            switch: it.switch.as_ref().map(|it| types::VolumeSwitch {
                from: id_to(it.from.to_bytes()),
                by: id_to(it.by.to_bytes()),
                rate: it.rate,
                constraints: it.constraints.clone(),
            }),
        }
    }
}

impl TryFrom<types::Claim> for Claim {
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
        })
    }
}

fn standby(it: types::VolumeStandby) -> Result<Standby, DecodeError> {
    Ok(Standby {
        node: id("node", &it.node, NodeId::from_slice)?,
        every: it.every,
        rate: it.rate,
        copied: Timestamp(it.copied),
        error: it.error,
    })
}

fn switch(it: types::VolumeSwitch) -> Result<VolumeSwitch, DecodeError> {
    Ok(VolumeSwitch {
        from: id("from", &it.from, NodeId::from_slice)?,
        by: id("by", &it.by, NodeId::from_slice)?,
        rate: it.rate,
        constraints: it.constraints,
    })
}

impl From<&TaskVolume> for types::TaskVolume {
    fn from(it: &TaskVolume) -> Self {
        Self { name: it.name.clone(), data_set: it.data_set.to_string(), must_exist: it.must_exist }
    }
}

impl TryFrom<types::TaskVolume> for TaskVolume {
    type Error = DecodeError;

    fn try_from(it: types::TaskVolume) -> Result<Self, DecodeError> {
        let data_set = it.data_set.parse().map_err(|text: String| wrong("data_set", text))?;
        Ok(Self { name: it.name, data_set, must_exist: it.must_exist })
    }
}
