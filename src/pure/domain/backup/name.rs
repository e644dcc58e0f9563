//! The file names of volume backups. A name identifies the data that the backup holds, so a directory or bucket needs no
//! index.
//!
//! ```text
//!   VOLUME-TIME[_NODE[_DATA-SET]].tar.zst      db-2026-12-21T030000Z_host-2_new-1a2b3c4d.tar.zst
//!   VOLUME-TIME[_NODE[_DATA-SET]].dump.zst
//! ```
//!
//! Earlier releases wrote neither node nor data set.

use std::fmt;

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::Timestamp;
use crate::volume::data_set::VolumeDataSetId;

/// The suffix of a backup that is not verified yet.
pub const UNVERIFIED: &str = ".unverified";
/// The length of the time in a name: `2026-12-21T030000Z`.
const TIME_LENGTH: usize = 18;
/// The maximum length of the node's name, since file names are limited to 255 bytes.
const MAX_NODE_LENGTH: usize = 64;
const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// The name of a verified backup. Names of one volume are ordered by time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackupName {
    /// The name of the volume that was backed up.
    pub volume: String,
    /// When the backup began, in whole seconds.
    pub time: Timestamp,
    /// The host name of the node that made the backup; `None` if an earlier release made it.
    pub node: Option<String>,
    /// The ID of the backed-up data, which distinguishes volumes that have the same name but unrelated contents; `None`
    /// if the cluster did not track the volume's data.
    pub data_set: Option<VolumeDataSetId>,
    /// Whether the backup is an archive of the volume's files or the output of a dump command.
    pub kind: BackupKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BackupKind {
    /// The files of the volume, as a `tar` archive.
    Files,
    /// The output of a dump command, such as `pg_dumpall`.
    Dump,
}

impl BackupKind {
    /// The kind of a backup by the suffix of its name or path.
    pub fn of_file(file: &str) -> Option<Self> {
        [Self::Files, Self::Dump].into_iter().find(|kind| file.ends_with(kind.suffix()))
    }

    /// The name of the kind, as shown in listings.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Files => "files",
            Self::Dump => "dump",
        }
    }

    const fn suffix(self) -> &'static str {
        match self {
            Self::Files => ".tar.zst",
            Self::Dump => ".dump.zst",
        }
    }
}

impl BackupName {
    pub fn new(
        volume: &str,
        time: Timestamp,
        hostname: &str,
        data_set: Option<VolumeDataSetId>,
        kind: BackupKind,
    ) -> Self {
        let characters = hostname.chars().take(MAX_NODE_LENGTH).map(|it| it.to_ascii_lowercase());
        let node: String =
            characters.map(|it| if is_node_name_char(it) { it } else { '-' }).collect();
        let node = Some(if node.is_empty() { "unknown".to_owned() } else { node });
        let time = Timestamp(time.0 - time.0 % NANOS_PER_SECOND);
        Self { volume: volume.to_owned(), time, node, data_set, kind }
    }

    /// Parses a file name; `None` if it is not that of a verified backup of this volume.
    pub fn parse(volume: &str, file: &str) -> Option<Self> {
        let kind = BackupKind::of_file(file)?;
        let rest = file.strip_suffix(kind.suffix())?.strip_prefix(volume)?.strip_prefix('-')?;
        let mut parts = rest.splitn(3, '_');
        let time = parse_time(parts.next()?)?;
        let node = parts.next().map(str::to_owned);
        if node.as_ref().is_some_and(|node| node.is_empty() || !node.chars().all(is_node_name_char))
        {
            return None;
        }
        let data_set = parts.next().map(str::parse).transpose().ok()?;
        let name = Self { volume: volume.to_owned(), time, node, data_set, kind };
        (name.to_string() == file).then_some(name)
    }

    /// Returns the volume of a backup's file name; `None` if it is not the name of a verified backup.
    pub fn volume_of(file: &str) -> Option<&str> {
        let mut prefixes = file.match_indices('-').map(|(end, _)| &file[..end]);
        prefixes.find(|volume| Self::parse(volume, file).is_some())
    }

    /// Whether two backups are known to come from the same volume data, as opposed to unrelated volumes with the same
    /// name. Backups whose names carry no data ID are compared by the node that made them.
    pub fn has_same_data(&self, other: &Self) -> bool {
        self.volume == other.volume
            && self.data_set == other.data_set
            && (self.data_set.is_some() || self.node == other.node)
    }

    /// The backup's start time, formatted as in the backup's file name.
    pub(super) fn time_text(&self) -> String {
        let seconds: String = self.time.to_string().chars().take(19).collect();
        format!("{}Z", seconds.replace(':', ""))
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.volume, self.time_text())?;
        if let Some(node) = &self.node {
            write!(f, "_{node}")?;
        }
        if let Some(data_set) = self.data_set {
            write!(f, "_{data_set}")?;
        }
        f.write_str(self.kind.suffix())
    }
}

/// Whether a character is allowed in the node name within a backup's file name. Uppercase letters are excluded, so that a
/// timestamp cannot be mistaken for part of a node's name.
const fn is_node_name_char(character: char) -> bool {
    matches!(character, 'a'..='z' | '0'..='9' | '.' | '-')
}

fn parse_time(text: &str) -> Option<Timestamp> {
    if text.len() != TIME_LENGTH || !text.is_ascii() {
        return None;
    }
    let text = format!("{}:{}:{}", &text[..13], &text[13..15], &text[15..]);
    let time = OffsetDateTime::parse(&text, &Rfc3339).ok()?;
    u64::try_from(time.unix_timestamp_nanos()).ok().map(Timestamp)
}

/// Returns the name of the volume from which a snapshot was made, given the snapshot's default name `VOLUME-TIME`. Also
/// accepts `VOLUME-before-TIME`, the volume in which a restore keeps the previous data.
pub fn original_of_snapshot(name: &str) -> Option<&str> {
    let (rest, time) = name.split_at_checked(name.len().checked_sub(TIME_LENGTH)?)?;
    parse_time(time)?;
    rest.strip_suffix("-before-").or_else(|| rest.strip_suffix('-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_volume_time_node_and_data_set() {
        let time = Timestamp(1_797_822_000 * NANOS_PER_SECOND + 5);
        let data_set = "new-1a2b3c4d".parse().ok();
        let name = BackupName::new("db", time, "Host_2.example", data_set, BackupKind::Files);
        assert_eq!(name.to_string(), "db-2026-12-21T030000Z_host-2.example_new-1a2b3c4d.tar.zst");
        let untracked = BackupName::new("db", time, "a", None, BackupKind::Dump);
        assert_eq!(untracked.to_string(), "db-2026-12-21T030000Z_a.dump.zst");
        for name in [name, untracked] {
            assert_eq!(BackupName::parse("db", &name.to_string()), Some(name));
        }
    }

    #[test]
    fn names_of_earlier_releases_have_no_node_and_no_data_set() {
        let name = BackupName::parse("db", "db-2026-12-21T030000Z.tar.zst").unwrap();
        assert_eq!(name.time, Timestamp(1_797_822_000 * NANOS_PER_SECOND));
        assert_eq!((name.node, name.data_set), (None, None));
    }

    #[test]
    fn other_files_are_no_backups_of_the_volume() {
        for other in [
            "db-data-2026-12-21T030000Z.tar.zst",
            "db-2026-12-21T030000Z.tar.zst.unverified",
            "db-2026-12-21T030000Z-2026-12-22T030000Z.tar.zst",
            "db-2026-12-21T030000Z_x-2026-12-22T030000Z.tar.zst",
            "db-2026-13-21T030000Z.tar.zst",
            "db-2026-12-21T030000Z_a_old-1a2b3c4d.tar.zst",
            "db-2026-12-21T030000Z_.tar.zst",
        ] {
            assert_eq!(BackupName::parse("db", other), None, "{other}");
        }
    }
}
