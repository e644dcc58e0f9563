//! The volumes of a node, as the node reports them, and their names.

pub mod claim;
pub mod copy;
pub mod data_set;
pub mod database;
pub mod failover;
pub mod fault;
pub mod host_path;
pub mod image_mount;
pub mod image_volume;
pub mod lease;
pub mod lineage;
pub mod mount;
pub mod operation;
pub mod rename;
pub mod restore;
pub mod subpath;
mod task_volume;
pub mod unmounted;
pub mod usage;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::copy::NonCurrentCopyMarker;
use self::lineage::VolumeLineage;
use super::container::is_false;
use super::node::{Availability, Reachability};
use super::task::Slot;
use super::{Labels, Node, Timestamp};
use crate::backup::restore_test::RestoreTestStatus;

/// The label of a volume or service that sets how strongly tasks are tied to the node that holds the volume: `bind`,
/// `prefer`, `free` or `shared`.
pub const LABEL_DATA: &str = super::labels::DATA;

/// The volume label that makes a new volume writable for every user. Its value is the ID of the group that gets the
/// directory, or `0`.
pub const LABEL_WRITABLE: &str = super::labels::WRITABLE;

pub const MAX_VOLUMES: usize = 1_000;
#[doc(hidden)]
#[deprecated(note = "use `MAX_VOLUMES`")]
pub const VOLUMES_MAX: usize = MAX_VOLUMES;

#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ReportedVolume {
    pub name: String,
    /// When a task last ran with the volume, or a file in it last changed; zero if never or unknown. While the use lasts, it
    /// is a time up to an hour ahead, so that it rarely changes: read it with [`Self::last_use_on`].
    #[serde(skip_serializing_if = "is_never")]
    pub last_use: Timestamp,
    /// A digest of the driver and the options with which the volume was created.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub options: String,
    #[serde(skip_serializing_if = "is_false")]
    pub empty: bool,
    /// Whether the data is stored outside the node: on a file server or a named device.
    #[serde(skip_serializing_if = "is_false")]
    pub share: bool,
    /// Whether the volume disappeared without being removed, as with an unmounted disk or a reinstalled engine.
    #[serde(skip_serializing_if = "is_false")]
    pub missing: bool,
    /// The content of the marker file that flags this node's copy of the volume as not the current one: a replica kept
    /// for failover, an incomplete copy or an outdated copy. `None` if the copy has no such file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub marker: Option<NonCurrentCopyMarker>,
    /// Whose data this copy has, and since when.
    #[serde(skip_serializing_if = "VolumeLineage::is_empty")]
    pub lineage: VolumeLineage,
    #[serde(skip_serializing_if = "BackupState::is_none")]
    pub backup: BackupState,
    #[serde(skip_serializing_if = "RestoreTestStatus::is_empty")]
    pub restore_tests: RestoreTestStatus,
}

impl ReportedVolume {
    /// The last use that is known at the time `now` of this volume of `node`; `None` if none is.
    pub fn last_use_on(&self, node: &Node, now: Timestamp) -> Option<Timestamp> {
        let is_down = node.status.reachability == Reachability::Unreachable;
        let known_until = if is_down { node.status.since.min(now) } else { now };
        (!is_never(&self.last_use)).then(|| self.last_use.min(known_until))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BackupState {
    /// When the last successful backup began; zero if there was none on this node.
    pub last: Timestamp,
    /// The error of the backup attempts since the last successful one; empty if none failed.
    pub error: String,
}

impl BackupState {
    fn is_none(&self) -> bool {
        *self == Self::default()
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
const fn is_never(at: &Timestamp) -> bool {
    at.0 == 0
}

/// The reason why a task cannot run on the node that holds its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeNodeUnavailableReason {
    Removed,
    /// The node has been unreachable since the given time.
    Down(Timestamp),
    Drained,
    Paused,
}

impl VolumeNodeUnavailableReason {
    /// Returns the reason why the node that holds a volume's data cannot run tasks; `None` if it accepts tasks, or only
    /// lacks its engine temporarily.
    pub fn of(node: Option<&Node>) -> Option<Self> {
        let Some(node) = node else { return Some(Self::Removed) };
        match (node.status.reachability, node.spec.availability) {
            (_, Availability::Drain) => Some(Self::Drained),
            (Reachability::Unreachable, _) => Some(Self::Down(node.status.since)),
            (_, Availability::Pause) => Some(Self::Paused),
            (Reachability::Reachable | Reachability::Unknown, Availability::Active) => None,
        }
    }

    /// Describes the unavailable node that holds a task's volume data, briefly enough for a table's error column. For a
    /// text that is stored in the task's status, pass `None` as the current time, so that the text does not change every
    /// minute.
    pub fn text(self, host: &str, now: Option<Timestamp>) -> String {
        match (self, now) {
            (Self::Removed, _) => format!("data on removed {host}"),
            (Self::Down(since), Some(now)) => {
                format!("data on {host} (down {})", short_duration(now.since(since)))
            }
            (Self::Down(_), None) => format!("data on {host} (down)"),
            (Self::Drained, _) => format!("data on {host} (drained)"),
            (Self::Paused, _) => format!("data on {host} (paused)"),
        }
    }
}

/// A length of time in its largest unit: `40s`, `3m`, `2h`, `5d`.
pub fn short_duration(length: Duration) -> String {
    match length.as_secs() {
        seconds @ 0..60 => format!("{seconds}s"),
        seconds @ 60..3_600 => format!("{}m", seconds / 60),
        seconds @ 3_600..172_800 => format!("{}h", seconds / 3_600),
        seconds => format!("{}d", seconds / 86_400),
    }
}

impl ReportedVolume {
    /// Whether the volume has a driver or options, with which it can refer to files of the host or of a server.
    pub fn has_driver_options(&self) -> bool {
        let is_plain =
            self.options.is_empty() || self.options == options_digest("", &Labels::new());
        self.share || !is_plain
    }
}

/// Whether a text is a name that the engine's `local` driver accepts for a volume.
pub fn is_valid_name(name: &str) -> bool {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "_.-".contains(it);
    name.starts_with(|it: char| it.is_ascii_alphanumeric()) && name.chars().all(is_plain)
}

/// Whether a volume's name has the form that the engine generates for anonymous volumes, which nodes do not report.
pub fn is_anonymous_name(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// A digest of a volume's driver and options, used to detect changes. Passwords are left out, since everyone who may read
/// nodes sees the digest.
pub fn options_digest(driver: &str, options: &Labels) -> String {
    // 64-bit FNV-1a is enough, since a collision gains an attacker nothing.
    let mut digest = 0xcbf2_9ce4_8422_2325_u64;
    let mut add = |text: &str| {
        for byte in text.bytes().chain([0]) {
            digest = (digest ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
    };
    add(if driver.is_empty() { "local" } else { driver });
    for (name, value) in options {
        let is_secret = |part: &&str| {
            let name = part.split('=').next().unwrap_or_default().to_lowercase();
            name.contains("pass") || name.contains("cred") || name.contains("secret")
        };
        if !is_secret(&name.as_str()) {
            add(name);
            value.split(',').filter(|part| !is_secret(part)).for_each(&mut add);
        }
    }
    format!("{digest:016x}")
}

/// Expands a volume's source template for a slot of a service. Returns `None` if the name differs per task or node, so
/// that no later task would reuse the volume.
pub fn volume_name(source: &str, service: &str, slot: Slot) -> Option<String> {
    let mut name = String::with_capacity(source.len());
    let mut rest = source;
    while let Some((before, after)) = split_at_double(rest, b'{') {
        let (field, after) = split_at_double(after, b'}')?;
        name.push_str(before);
        match field.trim() {
            ".Service.Name" => name.push_str(service),
            ".Task.Slot" => name.push_str(&slot.to_string()),
            // Kubernetes counts from 0.
            ".Task.Ordinal" => name.push_str(&match slot {
                Slot::Number(number) => number.saturating_sub(1).to_string(),
                Slot::Node(_) => "0".to_owned(),
            }),
            _ => return None,
        }
        rest = after;
    }
    name.push_str(rest);
    Some(name)
}

/// Splits a text at the first two consecutive occurrences of an ASCII character. For short texts, that is
/// faster than `split_once`.
fn split_at_double(text: &str, character: u8) -> Option<(&str, &str)> {
    let at = text.as_bytes().windows(2).position(|pair| pair == [character; 2])?;
    Some((text.get(..at)?, text.get(at + 2..)?))
}

/// An earlier name of [`ReportedVolume`].
#[deprecated(note = "use `ReportedVolume`")]
pub type HeldVolume = ReportedVolume;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lasting_use_ends_at_the_present_or_with_its_node() {
        let mut node = Node::new(crate::NodeId::default(), crate::node::Role::Worker);
        let volume = ReportedVolume { last_use: Timestamp(60), ..ReportedVolume::default() };
        assert_eq!(ReportedVolume::default().last_use_on(&node, Timestamp(43)), None);
        assert_eq!(volume.last_use_on(&node, Timestamp(43)), Some(Timestamp(43)));
        assert_eq!(volume.last_use_on(&node, Timestamp(99)), Some(Timestamp(60)));
        (node.status.reachability, node.status.since) = (Reachability::Unreachable, Timestamp(42));
        assert_eq!(volume.last_use_on(&node, Timestamp(43)), Some(Timestamp(42)));
    }

    #[test]
    fn the_digest_changes_with_options_but_not_with_passwords() {
        let digest = |o: &str, device: &str| {
            let options = [("o", o), ("device", device)];
            let options = options.map(|(name, value)| (name.to_owned(), value.to_owned()));
            options_digest("", &options.into())
        };
        let share = digest("addr=10.0.0.9,password=one", "//nas/a");
        assert_eq!(share, digest("addr=10.0.0.9,password=two", "//nas/a"));
        assert_ne!(share, digest("addr=10.0.0.8,password=one", "//nas/a"));
        assert_ne!(share, digest("addr=10.0.0.9,password=one", "//nas/b"));
        assert_eq!(options_digest("", &Labels::new()), options_digest("local", &Labels::new()));
    }

    #[test]
    fn a_per_task_template_has_no_stable_name() {
        let slot = Slot::Number(3);
        let name = |source| volume_name(source, "web", slot);
        assert_eq!(name("data").as_deref(), Some("data"));
        let both = name("{{.Service.Name}}-{{ .Task.Slot }}-x");
        assert_eq!(both.as_deref(), Some("web-3-x"));
        assert_eq!(name("data-{{.Task.Ordinal}}").as_deref(), Some("data-2"));
        assert_eq!(name("data-{{.Task.ID}}"), None);
        assert_eq!(name("data-{{"), None);
    }
}
