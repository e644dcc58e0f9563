//! Converts cluster volumes, and their assignments to tasks, to and from messages.

use swarm_domain::ClusterVolumeId;
use swarm_domain::cluster_volume::mount::AssignedClusterVolume;
use swarm_domain::cluster_volume::{AttachmentGeneration, ClusterVolume};

use super::parts::{encode_id, encode_json, id, json, meta};
use super::{DecodeError, types};

impl From<&ClusterVolume> for types::ClusterVolume {
    fn from(it: &ClusterVolume) -> Self {
        Self {
            id: encode_id(it.id.to_bytes()),
            meta: Some(it.meta.into()),
            spec_json: encode_json(&it.spec),
            status_json: encode_json(&it.status),
        }
    }
}

impl TryFrom<types::ClusterVolume> for ClusterVolume {
    type Error = DecodeError;

    fn try_from(it: types::ClusterVolume) -> Result<Self, DecodeError> {
        Ok(Self {
            id: id("id", &it.id, ClusterVolumeId::from_slice)?,
            meta: meta(it.meta),
            spec: json("spec_json", &it.spec_json)?,
            status: json("status_json", &it.status_json)?,
        })
    }
}

impl From<&AssignedClusterVolume> for types::TaskClusterVolume {
    fn from(it: &AssignedClusterVolume) -> Self {
        Self {
            source: it.source.clone(),
            volume: encode_id(it.volume.to_bytes()),
            generation: it.generation.0,
            self_fencing: it.is_self_fencing,
        }
    }
}

impl TryFrom<types::TaskClusterVolume> for AssignedClusterVolume {
    type Error = DecodeError;

    fn try_from(it: types::TaskClusterVolume) -> Result<Self, DecodeError> {
        Ok(Self {
            source: it.source,
            volume: id("volume", &it.volume, ClusterVolumeId::from_slice)?,
            generation: AttachmentGeneration(it.generation),
            is_self_fencing: it.self_fencing,
        })
    }
}
