//! Usage of the last 24 hours: one reading per minute, appended to files of one hour each.
//!
//! A failed write is not reported as an error: the reading is lost. Every process starts a new file.
//! A day of readings takes about 110 KB per task.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::Timestamp;
use swarm_domain::node::usage::NodeUsage;
use swarm_env::{AppendOnlyFile, StorageDevice};

use super::files::{UsageHistoryFiles, encode};

const FILE_SPAN: Duration = Duration::from_secs(3_600);
/// How long a file of the usage history is kept: until its last measurement is a day old.
const RETENTION: Duration = Duration::from_secs(25 * 3_600);
/// Maximum total size of all usage history files. They are normally smaller: one day of 100 tasks takes about 11 MiB.
const MAX_TOTAL_BYTES: u64 = 64 << 20;

/// The usage readings of the last 24 hours.
#[derive(Debug)]
pub(super) struct UsageHistory {
    files: UsageHistoryFiles,
    open: Option<(Timestamp, Box<dyn AppendOnlyFile>)>,
}

impl UsageHistory {
    pub(super) const fn new(device: Arc<dyn StorageDevice>, folder: PathBuf) -> Self {
        Self {
            files: UsageHistoryFiles {
                device,
                folder,
                prefix: "usage-",
                retention: RETENTION,
                max_expired_at_once: usize::MAX,
                max_total_bytes: MAX_TOTAL_BYTES,
            },
            open: None,
        }
    }

    /// The directory of the usage history files.
    pub(super) fn folder(&self) -> &Path {
        &self.files.folder
    }

    /// Appends a reading to the history. Blocks.
    pub(super) fn record(&mut self, reading: &NodeUsage) {
        if let Err(error) = self.append(reading) {
            tracing::debug!(%error, "cannot write the usage history");
            self.open = None;
        }
    }

    fn append(&mut self, reading: &NodeUsage) -> std::io::Result<()> {
        if let Some((since, file)) = &mut self.open
            && reading.at >= *since
            && reading.at.since(*since) < FILE_SPAN
        {
            return file.append(&encode(reading));
        }
        let file = self.files.begin(reading.at, reading.at, &encode(reading))?;
        self.open = Some((reading.at, file));
        Ok(())
    }

    /// Returns the stored resource usage measurements since a given time, oldest first. The iterator reads one file at
    /// a time, and blocks the calling thread.
    pub(super) fn read(&self, since: Timestamp) -> impl Iterator<Item = NodeUsage> {
        let files = self.files.list().unwrap_or_default().into_iter();
        let files = files.filter(move |(begun, _)| begun.after(FILE_SPAN) >= since);
        let readings = files.flat_map(|(_, path)| self.files.read(&path));
        readings.filter(move |reading| reading.at >= since)
    }
}

#[cfg(test)]
mod tests {
    use swarm_env::Env;

    use super::*;

    #[test]
    fn history_of_one_day_survives_restarts_and_truncated_files() {
        let folder = tempfile::tempdir().unwrap();
        let open = || UsageHistory::new(Env::system().device, folder.path().to_owned());
        let reading = |minute: u64| NodeUsage {
            at: Timestamp(minute * 60_000_000_000),
            ..NodeUsage::default()
        };
        let minutes = |since: u64| {
            let history = open();
            let all = history.read(Timestamp(since * 60_000_000_000));
            all.map(|it| it.at.0 / 60_000_000_000).collect::<Vec<_>>()
        };
        let mut history = open();
        (1..=100).for_each(|minute| history.record(&reading(minute)));
        let newest = history.files.list().unwrap().pop().unwrap().1;
        let length = std::fs::metadata(&newest).unwrap().len();
        std::fs::File::options().write(true).open(&newest).unwrap().set_len(length - 1).unwrap();
        let mut history = open();
        (101..=110).for_each(|minute| history.record(&reading(minute)));
        assert_eq!(minutes(0), (1..=110).filter(|minute| *minute != 100).collect::<Vec<_>>());
        assert_eq!(minutes(108), [108, 109, 110]);
        history.record(&reading(27 * 60));
        assert_eq!(minutes(0), [27 * 60], "all else is older than a day");
    }
}
