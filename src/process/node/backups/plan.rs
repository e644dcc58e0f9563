//! The logic of scheduled backups: when one is due, its file name, and which old files to remove. This module does no
//! I/O.
//!
//! Time is divided into slots of the schedule's interval, shifted by an offset per manager, so that the managers' backups
//! are staggered. A backup is due if the last one was made in a slot other than the current one. So a restart causes no
//! extra backup, a clock set forward causes one instead of all that were skipped, and a clock set back does not suspend
//! backups.

use std::path::{Path, PathBuf};
use std::time::Duration;

use swarm_api::BackupStatus;
use swarm_domain::text::advice::CommandHost::ThatNode;
use swarm_domain::{NodeId, Timestamp};
use swarm_env::ExponentialBackoff;

/// The longest wait before the wall clock is read again, since it may be adjusted.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_secs(30);
/// The exponential backoff before a failed scheduled backup is retried.
const RETRY_BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(5), Duration::from_secs(300));

/// The next action of the backup scheduler: write a backup now, or wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BackupScheduleAction {
    Now,
    /// No backup is due. The scheduler checks again after the `Duration`; the `Timestamp` is when the next backup is due.
    Wait(Duration, Timestamp),
}

/// The backup schedule of one manager: time is divided into equal intervals, and the manager writes one backup in each.
/// The intervals of different managers are offset from each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BackupScheduleTimes {
    every: u64,
    offset: u64,
}

impl BackupScheduleTimes {
    /// Creates the backup schedule of one manager, with one backup in each interval of the length `every`. The intervals'
    /// offset is derived from the node ID.
    pub(super) fn new(every: Duration, node: NodeId) -> Self {
        let every = u64::try_from(every.as_nanos()).unwrap_or(u64::MAX).max(1);
        let mut number = [0; 8];
        number.copy_from_slice(&node.low_bytes()[8..]);
        Self { every, offset: u64::from_be_bytes(number) % every }
    }

    fn slot_of(self, at: Timestamp) -> u64 {
        // Adding one slot keeps times before the first offset from underflowing.
        (at.0.saturating_add(self.every) - self.offset) / self.every
    }

    /// Returns whether to write a backup now or how long to wait, given the time of the last backup.
    pub(super) fn next(self, now: Timestamp, last: Option<Timestamp>) -> BackupScheduleAction {
        let slot = self.slot_of(now);
        if last.is_none_or(|last| self.slot_of(last) != slot) {
            return BackupScheduleAction::Now;
        }
        let end = Timestamp((slot.saturating_mul(self.every)).saturating_add(self.offset));
        BackupScheduleAction::Wait(
            end.since(now).clamp(Duration::from_millis(1), CLOCK_POLL_INTERVAL),
            end,
        )
    }

    /// Returns the delay before the next backup attempt, after a number of consecutive failures.
    pub(super) fn retry_delay(self, failures: u32) -> Duration {
        let wait = RETRY_BACKOFF.delay_after(failures.saturating_sub(1));
        wait.min(Duration::from_nanos(self.every)).max(Duration::from_secs(1))
    }
}

/// Returns the warning about missing backups, with advice; `None` if backups are up to date. The warning appears after
/// two missed backups in a row, since a disk may be busy once. It appears at once if the very first backup fails, because
/// the settings are then probably wrong.
pub(crate) fn overdue(backups: &BackupStatus, now: Timestamp) -> Option<String> {
    let BackupStatus { directory, every, since, last, failure, .. } = backups;
    let is_late = now.since(last.unwrap_or(*since)) > *every * 2;
    let is_none = last.is_none() && failure.is_some();
    if !is_late && !is_none {
        return None;
    }
    let missed = match last {
        Some(last) => format!("no backup was made and verified here since {}", last.brief()),
        None => "no backup was ever made and verified here".to_owned(),
    };
    let why = match failure {
        Some((at, why)) => format!("the last attempt, {}, failed: {why}", at.brief()),
        None => format!("is {} a mount that hangs? See the daemon's log", directory.display()),
    };
    Some(format!("{missed}; {why}; run `swarm backup ls` {ThatNode} for the current status"))
}

/// Returns the file name prefix of a manager's backups, since managers may share the directory.
pub(super) fn prefix(node: NodeId) -> String {
    format!("swarm-{node}-")
}

pub(super) fn name(node: NodeId, at: Timestamp) -> String {
    let text: String = at.to_string().chars().take(19).filter(|it| *it != ':').collect();
    format!("{}{text}Z{SUFFIX}", prefix(node))
}

/// The file name suffix of verified backups.
pub(super) const SUFFIX: &str = ".swarm";
pub(super) const UNVERIFIED_SUFFIX: &str = ".unverified";

/// The verified backups among the files of a directory, the oldest first.
pub(super) fn verified(files: Vec<PathBuf>) -> Vec<PathBuf> {
    files.into_iter().filter(|path| path.to_string_lossy().ends_with(SUFFIX)).collect()
}

/// Returns the backup files to delete so that only the number `keep` remain. The oldest by file name are chosen, but
/// never the backup that was just written (`made`). Those with a later date, from a wrong clock, neither expire nor count.
pub(super) fn expired(verified: &[PathBuf], keep: usize, made: &Path) -> Vec<PathBuf> {
    let earlier = verified.iter().filter(|path| path.as_path() < made);
    let count = earlier.clone().count().saturating_sub(keep.saturating_sub(1));
    earlier.take(count).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 16])
    }

    fn at(minutes: u64) -> Timestamp {
        Timestamp((1_800_000_000 + minutes * 60) * 1_000_000_000)
    }

    #[test]
    fn one_backup_per_slot_whatever_the_clock_does() {
        let slots = BackupScheduleTimes::new(HOUR, node(0));
        assert_eq!(slots.next(at(0), None), BackupScheduleAction::Now, "the first one at once");
        assert_eq!(
            slots.next(at(10), Some(at(0))),
            BackupScheduleAction::Wait(CLOCK_POLL_INTERVAL, at(60))
        );
        assert_eq!(slots.next(at(60), Some(at(0))), BackupScheduleAction::Now);
        assert_eq!(
            slots.next(at(60 * 24 * 365), Some(at(0))),
            BackupScheduleAction::Now,
            "a year ahead: one"
        );
        let year = at(60 * 24 * 365);
        assert!(matches!(slots.next(year, Some(year)), BackupScheduleAction::Wait(..)));
        assert_eq!(slots.next(at(5), Some(year)), BackupScheduleAction::Now, "a year back: one");
        assert!(
            matches!(slots.next(at(6), Some(at(5))), BackupScheduleAction::Wait(..)),
            "and no more"
        );
        assert!(
            matches!(slots.next(at(59), Some(at(0))), BackupScheduleAction::Wait(..)),
            "restarted"
        );
    }

    #[test]
    fn overdue_after_two_missed_backups_or_a_failed_first_one() {
        let well = BackupStatus {
            every: HOUR,
            since: at(0),
            last: Some(at(0)),
            ..BackupStatus::default()
        };
        let failed = Some((at(61), "/backup is not there: make it".to_owned()));
        let told =
            |backups: &BackupStatus, minutes| overdue(backups, at(minutes)).unwrap_or_default();
        assert_eq!(told(&well, 120), "");
        let hangs = BackupStatus { directory: "/backup".into(), ..well.clone() };
        assert!(told(&hangs, 121).contains("is /backup a mount that hangs?"));
        let once = BackupStatus { failure: failed.clone(), ..well.clone() };
        assert_eq!(told(&once, 62), "", "it is tried again");
        let text = told(&once, 121);
        assert!(text.contains(&format!("since {}", at(0).brief())), "{text}");
        assert!(text.contains("make it") && text.contains("swarm backup ls"), "{text}");
        let first = BackupStatus { last: None, ..well };
        assert_eq!(told(&first, 1), "", "it is being made");
        assert!(told(&first, 121).contains("ever"));
        assert!(told(&BackupStatus { failure: failed, ..first }, 62).contains("ever"));
        assert_eq!(
            told(&BackupStatus { last: Some(at(999)), ..once }, 121),
            "",
            "a clock was set back"
        );
    }

    #[test]
    fn backups_of_managers_are_staggered() {
        let dues: std::collections::BTreeSet<_> = [1_u8, 7, 90]
            .iter()
            .map(|number| {
                match BackupScheduleTimes::new(HOUR, node(*number)).next(at(0), Some(at(0))) {
                    BackupScheduleAction::Wait(_, due) => due,
                    BackupScheduleAction::Now => panic!("it has just been made"),
                }
            })
            .collect();
        assert_eq!(dues.len(), 3);
        assert!(dues.iter().all(|due| *due > at(0) && *due <= at(60)), "{dues:?}");
    }

    #[test]
    fn failures_are_retried_with_backoff_within_the_slot() {
        let slots = BackupScheduleTimes::new(HOUR, node(1));
        assert_eq!([1, 2, 3].map(|it| slots.retry_delay(it).as_secs()), [5, 10, 20]);
        assert_eq!(slots.retry_delay(u32::MAX), Duration::from_secs(300));
        assert_eq!(
            BackupScheduleTimes::new(Duration::from_secs(10), node(1)).retry_delay(9).as_secs(),
            10
        );
    }

    #[test]
    fn oldest_backups_are_pruned_and_the_newest_is_kept() {
        let paths = |names: &[&str]| names.iter().map(PathBuf::from).collect::<Vec<_>>();
        let files = paths(&["a.swarm", "b.swarm", "c.swarm", "c.swarm.unverified"]);
        let good = verified(files);
        assert_eq!(good, paths(&["a.swarm", "b.swarm", "c.swarm"]));
        assert_eq!(expired(&good, 2, Path::new("c.swarm")), paths(&["a.swarm"]));
        assert_eq!(expired(&good, 0, Path::new("c.swarm")), paths(&["a.swarm", "b.swarm"]));
        assert_eq!(
            expired(&good, 1, Path::new("b.swarm")),
            paths(&["a.swarm"]),
            "c is dated ahead"
        );
        assert_eq!(expired(&good, 9, Path::new("c.swarm")), paths(&[]));
    }

    #[test]
    fn names_sort_by_time() {
        let names = [name(node(1), at(0)), name(node(1), at(1)), name(node(1), at(600))];
        assert!(names.is_sorted(), "{names:?}");
        assert_eq!(names[0], format!("swarm-{}-2027-01-15T080000Z.swarm", node(1)));
    }
}
