//! Converts cluster volumes, and their assignments to tasks, to and from messages.

use swarm_domain::ClusterVolumeId;
use swarm_domain::cluster_volume::mount::AssignedClusterVolume;
use swarm_domain::cluster_volume::{AttachmentGeneration, ClusterVolume};
use swarm_domain::text::from_json;

use super::parts::{encode_json, id, in_field, meta};
use super::{DecodeError, types};

impl From<&ClusterVolume> for types::ClusterVolume {
    fn from(it: &ClusterVolume) -> Self {
        Self {
            id: it.id.encode(),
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
            spec: in_field("spec_json", from_json::cluster_volume_spec(&it.spec_json))?,
            status: in_field("status_json", from_json::cluster_volume_status(&it.status_json))?,
        })
    }
}

impl From<&AssignedClusterVolume> for types::TaskClusterVolume {
    fn from(it: &AssignedClusterVolume) -> Self {
        Self {
            source: it.source.clone(),
            volume: it.volume.encode(),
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
