//! Restore tests: a node loads a stored dump into a throwaway server, to find out whether it can be restored. This module
//! decides which backups are tested, and what their results mean.
//!
//! The node clones the live container instead of creating a task (`runtime/throwaway`). The test so has the same image and
//! secrets, and needs no manager. The node loads the stored file (`volumes/restore/test_server`), writes the result beside it,
//! and reports the newest result with the volume. `health/volumes/copies` raises the alarm. A test that could not run is no
//! alarm, because no backup is worse for it.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::name::BackupName;
use super::plan::BackupPlan;
use super::preset::DatabasePreset;
use crate::Timestamp;
use crate::volume::data_set::VolumeDataSetId;
use crate::volume::short_duration;

/// The age of the last backup that passed from which the next one is tested. It is less than a week, so that neither a late
/// backup nor daylight saving time makes a schedule skip its turn.
const INTERVAL: Duration = Duration::from_secs((7 * 24 - 2) * 3600);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RestoreTest {
    pub outcome: RestoreTestOutcome,
    /// When the test ended, in RFC 3339 format.
    pub time: String,
    /// How long the server took to start and to load the dump.
    pub seconds: u64,
    /// What was restored, the load's first error, or why the test could not run. It may quote the data.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub details: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RestoreTestOutcome {
    Passed,
    /// The backup is damaged, or the server has refused it.
    Failed,
    /// The test could not run or finish, which says nothing about the backup.
    Skipped,
}

/// What is known about a backup, as listings and commands say it.
#[derive(Clone, Copy, Debug)]
pub struct Verification<'a>(pub Option<&'a RestoreTest>);

impl fmt::Display for Verification<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(RestoreTest { outcome, time, seconds, details }) = self.0 else {
            return f.write_str("checksum only");
        };
        let date = time.split('T').next().unwrap_or_default();
        match outcome {
            RestoreTestOutcome::Passed => {
                write!(f, "restored on {date} in {}", short_duration(Duration::from_secs(*seconds)))
            }
            RestoreTestOutcome::Failed => write!(f, "restore failed on {date}"),
            RestoreTestOutcome::Skipped => f.write_str("checksum only; no restore was tested"),
        }?;
        if details.is_empty() { Ok(()) } else { write!(f, ": {details}") }
    }
}

/// The restore tests of a volume, as its node reports them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RestoreTestStatus {
    /// The file name of the newest backup that has passed or failed; empty if none has.
    pub backup: String,
    pub result: Option<RestoreTest>,
    /// Why the last test could not run; empty if it ran.
    pub skipped: String,
}

impl RestoreTestStatus {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the error of the newest tested backup, if that has failed.
    pub fn failure(&self) -> Option<&str> {
        let failed = self.result.as_ref().filter(|it| it.outcome == RestoreTestOutcome::Failed);
        failed.map(|it| it.details.as_str())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DumpLoader {
    Preset,
    /// The command in the label `swarm.backup.load`.
    Command(String),
}

impl DumpLoader {
    /// Returns what tests the output of a dump setting, given the labels of all mounts of the volume; `None` if no test applies.
    pub fn for_test(dump: &str, plans: &[BackupPlan]) -> Option<Self> {
        if dump.is_empty() || !plans.iter().all(BackupPlan::tests_restores) {
            return None;
        }
        if DatabasePreset::named(dump).is_some() {
            return Some(Self::Preset);
        }
        // The label's command cannot be expected to read the output of another dump command.
        let plan = plans.iter().find(|it| it.dump == dump && !it.load.is_empty())?;
        Some(Self::Command(plan.load.clone()))
    }
}

/// The conditions of a test. Its result says nothing about backups that are made under others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RestoreTestConditions {
    /// The engine's ID of the server's image.
    pub image: String,
    pub location: String,
    pub data_set: Option<VolumeDataSetId>,
    pub loader: DumpLoader,
}

/// What a node stores about the restore tests of a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RestoreTestHistory {
    pub status: RestoreTestStatus,
    /// When the backup of the status began.
    backup_time: Timestamp,
    /// The conditions under which that backup has passed; `None` if it has not.
    passed: Option<RestoreTestConditions>,
}

impl RestoreTestHistory {
    /// Whether a new backup is tested: unless one has passed under the same conditions within a week.
    pub fn is_due(&self, backup: &BackupName, conditions: &RestoreTestConditions) -> bool {
        // A later date is from a wrong clock.
        let is_recent =
            self.backup_time <= backup.time && backup.time.since(self.backup_time) < INTERVAL;
        !is_recent || self.passed.as_ref() != Some(conditions)
    }

    /// Records a test, unless a newer backup has a result. A test that could not run leaves the previous result standing.
    pub fn record(
        &mut self,
        backup: &BackupName,
        conditions: &RestoreTestConditions,
        test: &RestoreTest,
        now: Timestamp,
    ) {
        if backup.time < self.backup_time && self.backup_time <= now {
            return;
        }
        if test.outcome == RestoreTestOutcome::Skipped {
            self.status.skipped.clone_from(&test.details);
            return;
        }
        let (name, result) = (backup.to_string(), Some(test.clone()));
        *self = Self {
            status: RestoreTestStatus { backup: name, result, skipped: String::new() },
            backup_time: backup.time,
            passed: (test.outcome == RestoreTestOutcome::Passed).then(|| conditions.clone()),
        };
    }
}

/// Whether a backup to which no test applies makes the volume's earlier results obsolete. One made by hand does not, if it
/// differs from the scheduled ones.
pub fn ends_tests(dump: &str, plans: &[BackupPlan]) -> bool {
    let mut schedules = plans.iter().filter(|it| !it.schedule.is_empty()).peekable();
    match schedules.peek() {
        Some(_) => schedules.any(|it| it.dump == dump),
        None => !dump.is_empty(),
    }
}

/// Returns the backup that the retention must spare when `made` is stored: the newest that has passed, among those of the same
/// data and those that would expire.
pub fn last_passed<'a>(
    made: &BackupName,
    expired: &[BackupName],
    passed: &'a [BackupName],
) -> Option<&'a BackupName> {
    let is_comparable = |it: &BackupName| it.has_same_data(made) && it.time <= made.time;
    passed.iter().filter(|it| is_comparable(it) || expired.contains(it)).max()
}

#[cfg(test)]
mod tests;
