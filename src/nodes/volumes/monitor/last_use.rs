//! Determines when a volume was last used: when a task last ran with it, or a file in it last changed.
//!
//! Each change of a reported time causes an entry in the Raft log. A volume that is in use therefore reports a full hour in
//! the future, and gets its exact time when the use ends.
//!
//! For a volume without a running task, only the first 1,000 files are examined.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use swarm_domain::Timestamp;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::volume::ReportedVolume;

use super::POLL_INTERVAL;
use crate::tree::MARKER_FILE;

const HOUR_SECS: u64 = 3600;
/// Maximum number of files per volume whose modification times are read.
const MAX_SAMPLED_FILES: usize = 1_000;

/// When the tasks of this node have used its volumes.
#[derive(Clone, Debug, Default)]
pub(super) struct VolumeUseByTasks {
    /// The volumes of the running tasks.
    pub(super) current: BTreeSet<String>,
    /// The last time at which each volume was in use.
    last: BTreeMap<String, Timestamp>,
    /// The content of the state file.
    saved: String,
}

impl VolumeUseByTasks {
    /// Continues with the content of the state file.
    pub(super) fn from_saved(saved: String) -> Self {
        let entry = |line: &str| {
            let (name, time) = line.rsplit_once(' ')?;
            Some((name.to_owned(), Timestamp(time.parse().ok()?)))
        };
        Self {
            current: BTreeSet::new(),
            last: saved.lines().filter_map(entry).collect_map(),
            saved,
        }
    }

    /// Forgets the volumes that the engine no longer has, and returns the content for the state file if that has changed.
    pub(super) fn take_unsaved(&mut self, volumes: &[ReportedVolume]) -> Option<String> {
        let names: BTreeSet<_> = volumes.iter().map(|it| &it.name).collect();
        self.last.retain(|name, _| names.contains(name));
        let lines: Vec<_> =
            self.last.iter().map(|(name, at)| format!("{name} {}\n", at.0)).collect();
        let before = std::mem::replace(&mut self.saved, lines.concat());
        (before != self.saved).then(|| self.saved.clone())
    }

    /// Records which volumes are in use from now on.
    pub(super) fn observe(&mut self, current: BTreeSet<String>, now: Timestamp) {
        self.last.extend(self.current.union(&current).map(|it| (it.clone(), now)));
        self.current = current;
    }

    /// Returns the time to report for a volume whose `last_use` is the last change of its files.
    pub(super) fn time_to_report(&self, volume: &ReportedVolume, now: Timestamp) -> Timestamp {
        let (changed, used) =
            (volume.last_use, self.last.get(&volume.name).copied().unwrap_or_default());
        // A container without a task may be writing. The files of a marked copy change with its updates.
        let is_written =
            volume.marker.is_none() && changed > used && now.since(changed) < POLL_INTERVAL;
        if !is_written && !self.current.contains(&volume.name) {
            return changed.max(used);
        }
        let valid_until = now.after(POLL_INTERVAL * 2).since(Timestamp::default());
        from_seconds(valid_until.as_secs().next_multiple_of(HOUR_SECS))
    }
}

fn from_seconds(seconds: u64) -> Timestamp {
    Timestamp::default().after(Duration::from_secs(seconds))
}

/// The newest modification time among the files that are nearest to the top of a volume; zero if it has none.
pub(super) fn last_change(root: &Path) -> Timestamp {
    let (mut directories, mut left, mut newest) =
        (VecDeque::from([root.to_owned()]), MAX_SAMPLED_FILES, 0);
    while let Some(directory) = directories.pop_front().filter(|_| left > 0) {
        for entry in std::fs::read_dir(directory).into_iter().flatten().flatten().take(left) {
            left -= 1;
            let Ok(metadata) = entry.metadata() else { continue };
            if entry.file_name() != MARKER_FILE {
                newest = newest.max(metadata.mtime());
            }
            directories.extend(metadata.is_dir().then(|| entry.path()));
        }
    }
    from_seconds(u64::try_from(newest).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::time::UNIX_EPOCH;

    use super::*;

    /// A time on a day that begins with a full hour.
    fn minute(minute: u64) -> Timestamp {
        from_seconds(1_800_000_000 + minute * 60)
    }

    fn changed_at(last_use: Timestamp) -> ReportedVolume {
        ReportedVolume { name: "data".to_owned(), last_use, ..ReportedVolume::default() }
    }

    #[test]
    fn the_end_of_a_use_is_exact_also_if_no_file_has_changed() {
        let (mut usage, volume) = (VolumeUseByTasks::default(), changed_at(minute(0)));
        for now in [10, 41].map(minute) {
            usage.observe(["data".to_owned()].into(), now);
            assert_eq!(usage.time_to_report(&volume, now), minute(60), "one report in an hour");
        }
        assert_eq!(usage.time_to_report(&volume, minute(59)), minute(120));
        for now in [42, 43].map(minute) {
            usage.observe(BTreeSet::new(), now);
            assert_eq!(usage.time_to_report(&volume, now), minute(42));
        }
        let volumes = [volume];
        let restarted = VolumeUseByTasks::from_saved(usage.take_unsaved(&volumes).unwrap());
        assert_eq!(restarted.time_to_report(&volumes[0], minute(90)), minute(42));
        assert_eq!(usage.take_unsaved(&volumes), None);
    }

    #[test]
    fn a_change_of_a_file_counts_as_a_use() {
        let (usage, volume) = (VolumeUseByTasks::default(), changed_at(minute(42)));
        assert_eq!(usage.time_to_report(&volume, minute(42)), minute(60), "it may go on");
        assert_eq!(usage.time_to_report(&volume, minute(43)), minute(42));
    }

    #[test]
    fn files_in_subdirectories_count_and_the_marker_does_not() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(last_change(dir.path()), Timestamp::default());
        fs::create_dir(dir.path().join("base")).unwrap();
        fs::write(dir.path().join("base/rows"), "").unwrap();
        fs::write(dir.path().join(MARKER_FILE), "").unwrap();
        for (path, seconds) in [("base/rows", 4_321), ("base", 1_000)] {
            let time = UNIX_EPOCH + Duration::from_secs(seconds);
            File::open(dir.path().join(path)).unwrap().set_modified(time).unwrap();
        }
        assert_eq!(last_change(dir.path()), from_seconds(4_321));
    }
}
