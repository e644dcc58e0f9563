//! Standby, incomplete and outdated (superseded) copies of a volume on a node.
//!
//! Such a copy has a marker file in its top directory, and the node starts no container on it. The marker file also
//! protects the data if the cluster state is wrong, for example after an old backup of the cluster was restored.

use serde::{Deserialize, Serialize};

use super::data_set::{VolumeDataOrigin, VolumeDataSetId};
use crate::Timestamp;

/// The content of the marker file that flags a copy of a volume as standby, incomplete or outdated, so that no container
/// starts on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NonCurrentCopyMarker {
    /// Why this copy of the volume is not the current one: it is a standby replica, incomplete or outdated.
    pub kind: InactiveVolumeCopyKind,
    /// The point in time that the copy reflects; zero if unknown.
    pub as_of: Timestamp,
    /// The ID of the data that this copy of the volume holds, if known. Copies with the same ID belong to the same
    /// history of writes to the volume.
    pub data_set: Option<VolumeDataSetId>,
}

/// The kind of a volume copy that is not the current one: standby, incomplete or outdated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum InactiveVolumeCopyKind {
    /// A complete copy of another node's volume.
    Standby,
    /// A copy that is being written, or whose transfer was interrupted.
    Incomplete,
    /// A copy that was the current one until another replaced it.
    Superseded,
}

impl InactiveVolumeCopyKind {
    /// The kind's name in lists and messages.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Standby => "standby",
            Self::Incomplete => "incomplete",
            Self::Superseded => "superseded",
        }
    }

    /// The first line of a marker file. The text for standby copies must match what earlier releases write and expect.
    const fn headline(self) -> &'static str {
        match self {
            Self::Standby => {
                "A whole copy of a volume on another node, made by swarm. Containers start on it after `swarm volume use`."
            }
            Self::Incomplete => "An incomplete copy of a volume. Containers do not start on it.",
            Self::Superseded => {
                "A superseded copy of a volume. Containers start on it after `swarm volume use`."
            }
        }
    }
}

impl NonCurrentCopyMarker {
    /// The marker file content for a copy of a volume that is still being written.
    pub const INCOMPLETE: Self =
        Self { kind: InactiveVolumeCopyKind::Incomplete, as_of: Timestamp(0), data_set: None };

    /// The content of the marker file.
    pub fn text(&self) -> String {
        let headline = self.kind.headline();
        match self.data_set {
            Some(data_set) => format!("{headline}\ndata-set: {data_set}\n"),
            None => format!("{headline}\n"),
        }
    }

    /// Parses the marker file of a volume copy. The file's modification time is the point in time that the copy reflects.
    /// Unrecognised content is treated as an incomplete copy.
    pub fn parse(text: &str, modified: Timestamp) -> Self {
        let mut lines = text.lines();
        let headline = lines.next().unwrap_or_default();
        let mut complete =
            [InactiveVolumeCopyKind::Standby, InactiveVolumeCopyKind::Superseded].into_iter();
        let Some(kind) = complete.find(|kind| kind.headline() == headline) else {
            return Self::INCOMPLETE;
        };
        let data_set = lines.find_map(|line| line.strip_prefix("data-set: ")?.parse().ok());
        Self { kind, as_of: modified, data_set }
    }
}

/// The data that a node already has under the name of a volume that another node is about to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExistingVolumeCopy {
    /// The receiving node has no volume of that name, or only an empty one.
    Nothing,
    /// The receiving node has a copy of the volume whose marker file flags it as a standby replica, incomplete or
    /// outdated.
    Marked(NonCurrentCopyMarker),
    /// The receiving node has a copy of the volume that the managers have recorded as outdated, although no marker file
    /// in the copy flags it as such.
    Superseded,
    /// The receiving node has a volume of that name with data of unknown origin.
    Unknown,
}

/// The way to handle a node's existing data when a copy with the same name arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExistingVolumeCopyAction {
    /// Update the data in place, transferring only the differences.
    Update,
    /// Move the data to a volume with another name, since it may hold writes that exist nowhere else.
    KeepAside,
    Refuse,
}

impl ExistingVolumeCopy {
    /// Disregards the data set in the marker of a superseded copy, so that the copy is not overwritten.
    #[must_use]
    pub fn keeping_superseded(self) -> Self {
        match self {
            Self::Marked(it) if it.kind == InactiveVolumeCopyKind::Superseded => Self::Superseded,
            other => other,
        }
    }

    /// Decides how to handle a node's existing volume data when a copy arrives. The existing data may only be overwritten
    /// by newer data of the same data set (the same history of writes).
    pub fn action(self, incoming: Option<VolumeDataSetId>) -> ExistingVolumeCopyAction {
        let is_replaceable = |marker: NonCurrentCopyMarker| match marker.kind {
            InactiveVolumeCopyKind::Incomplete => true,
            // Standby copies made by earlier releases have no data set ID. Those releases always updated them in place.
            InactiveVolumeCopyKind::Standby if marker.data_set.is_none() => {
                incoming.is_none_or(|it| it.origin == VolumeDataOrigin::Existing)
            }
            // Two copies without a data set need not have anything in common.
            InactiveVolumeCopyKind::Superseded if incoming.is_none() => false,
            InactiveVolumeCopyKind::Standby | InactiveVolumeCopyKind::Superseded => {
                marker.data_set == incoming
            }
        };
        match self {
            Self::Nothing => ExistingVolumeCopyAction::Update,
            Self::Marked(marker) if is_replaceable(marker) => ExistingVolumeCopyAction::Update,
            Self::Marked(_) | Self::Superseded => ExistingVolumeCopyAction::KeepAside,
            Self::Unknown => ExistingVolumeCopyAction::Refuse,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: VolumeDataSetId = VolumeDataSetId { origin: VolumeDataOrigin::Existing, id: 1 };
    const SECOND: VolumeDataSetId = VolumeDataSetId { origin: VolumeDataOrigin::Empty, id: 2 };

    #[test]
    fn a_marker_is_read_as_it_was_written_also_by_an_earlier_release() {
        let as_of = Timestamp(7);
        for kind in [InactiveVolumeCopyKind::Standby, InactiveVolumeCopyKind::Superseded] {
            for data_set in [None, Some(FIRST)] {
                let marker = NonCurrentCopyMarker { kind, as_of, data_set };
                assert_eq!(NonCurrentCopyMarker::parse(&marker.text(), as_of), marker);
            }
        }
        let whole = "A whole copy of a volume on another node, made by swarm. Containers start on it after `swarm volume use`.\n";
        assert_eq!(NonCurrentCopyMarker::parse(whole, as_of).kind, InactiveVolumeCopyKind::Standby);
        assert_eq!(NonCurrentCopyMarker::parse(whole, as_of).text(), whole);
        let partial = "A copy of the volume on a, made by swarm. Containers do not start on it.\n";
        for text in [partial, "", &NonCurrentCopyMarker::INCOMPLETE.text()] {
            assert_eq!(NonCurrentCopyMarker::parse(text, as_of), NonCurrentCopyMarker::INCOMPLETE);
        }
    }

    #[test]
    fn only_later_data_of_the_same_data_set_replaces_a_copy() {
        use ExistingVolumeCopyAction::{KeepAside, Refuse, Update};
        let marked = |kind, data_set| {
            ExistingVolumeCopy::Marked(NonCurrentCopyMarker { kind, as_of: Timestamp(1), data_set })
        };
        assert_eq!(
            marked(InactiveVolumeCopyKind::Superseded, Some(FIRST)).action(Some(FIRST)),
            Update
        );
        assert_eq!(
            marked(InactiveVolumeCopyKind::Superseded, Some(FIRST)).action(Some(SECOND)),
            KeepAside
        );
        assert_eq!(
            marked(InactiveVolumeCopyKind::Standby, Some(FIRST)).action(Some(SECOND)),
            KeepAside
        );
        assert_eq!(marked(InactiveVolumeCopyKind::Standby, None).action(Some(FIRST)), Update);
        assert_eq!(marked(InactiveVolumeCopyKind::Standby, None).action(Some(SECOND)), KeepAside);
        assert_eq!(marked(InactiveVolumeCopyKind::Superseded, None).action(None), KeepAside);
        assert_eq!(marked(InactiveVolumeCopyKind::Incomplete, None).action(Some(FIRST)), Update);
        assert_eq!(ExistingVolumeCopy::Superseded.action(Some(FIRST)), KeepAside);
        assert_eq!(ExistingVolumeCopy::Unknown.action(Some(FIRST)), Refuse);
    }
}
