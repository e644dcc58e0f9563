//! The identity of the data in a volume.
//!
//! A volume's name does not identify its data: after `volume detach` the same name refers to an empty volume. A data set
//! is one unbroken history of writes. A move keeps it; `volume detach`, `volume use` and `volume restore` begin a new
//! one. Newer data replaces older data, in a copy or among backups, only within one data set.
//!
//! A failover begins a new data set too. If each replica has its own copy of a volume, each copy is a data set of its own.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::lineage::VolumeLineage;

/// The ID of a volume's data: one unbroken history of writes. Moving the volume keeps the ID; detaching or restoring it,
/// or switching to another copy, starts a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct VolumeDataSetId {
    /// Where the volume's data came from when this ID was assigned, such as an empty volume or a restored backup.
    pub origin: VolumeDataOrigin,
    /// A random number that distinguishes the unrelated data of volumes that have the same name.
    pub id: u32,
}

/// The initial content of a volume when its current history of writes began, such as empty or restored from a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VolumeDataOrigin {
    /// The volume started empty: on the service's first start, or after `volume detach`.
    Empty,
    /// Data that existed before the cluster tracked volume data, or that was put into the volume by other means.
    Existing,
    /// The volume's data began as an existing copy that the user made the current one with `volume use`.
    Copy,
    /// The volume's data was restored from a backup or a snapshot.
    Restore,
}

impl VolumeDataOrigin {
    const ALL: [Self; 4] = [Self::Empty, Self::Existing, Self::Copy, Self::Restore];

    /// The prefix that stands for this origin in the text form of a volume data ID, such as `new` in `new-1a2b3c4d`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Empty => "new",
            Self::Existing => "existing",
            Self::Copy => "copy",
            Self::Restore => "restored",
        }
    }
}

impl VolumeDataSetId {
    /// Creates a volume data ID from the data's origin and the first four of the `random` bytes.
    pub const fn new(origin: VolumeDataOrigin, random: [u8; 16]) -> Self {
        Self { origin, id: u32::from_be_bytes([random[0], random[1], random[2], random[3]]) }
    }
}

/// Formats the ID as `new-1a2b3c4d`. This text is stored, and is part of backup file names.
impl fmt::Display for VolumeDataSetId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:08x}", self.origin.as_str(), self.id)
    }
}

impl FromStr for VolumeDataSetId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let read = || {
            let (word, digits) = text.split_once('-')?;
            let origin = VolumeDataOrigin::ALL.into_iter().find(|it| it.as_str() == word)?;
            let data_set = Self { origin, id: u32::from_str_radix(digits, 16).ok()? };
            (data_set.to_string() == text).then_some(data_set)
        };
        read().ok_or_else(|| format!("{text:?} is not a volume data set ID, such as new-1a2b3c4d"))
    }
}

impl From<VolumeDataSetId> for String {
    fn from(data_set: VolumeDataSetId) -> Self {
        data_set.to_string()
    }
}

impl TryFrom<String> for VolumeDataSetId {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// A volume that a task mounts and whose data the cluster tracks, as sent to the task's node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskVolume {
    pub name: String,
    pub data_set: VolumeDataSetId,
    /// Whether a task has used the volume on this node, so that the node must not create an empty one in its place.
    pub must_exist: bool,
    /// The lineage that the node records for the volume when the task starts.
    pub lineage: VolumeLineage,
    /// The [serial](super::claim::StandbyCopy::serial) that the volume must have reached for the task to start.
    pub serial: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_data_set_has_exactly_one_text() {
        for origin in VolumeDataOrigin::ALL {
            let data_set = VolumeDataSetId { origin, id: 0x0a2b_3c4d };
            assert_eq!(data_set.to_string().parse(), Ok(data_set));
        }
        assert_eq!(
            VolumeDataSetId::new(VolumeDataOrigin::Empty, [0x1a; 16]).to_string(),
            "new-1a1a1a1a"
        );
        for text in ["", "new", "new-1a", "new-1A2B3C4D", "old-1a2b3c4d", "new-+a2b3c4d"] {
            assert!(text.parse::<VolumeDataSetId>().is_err(), "{text}");
        }
    }
}
