//! Hourly usage of services on this node, for billing: one file per day with the totals of its hours, and of the minutes
//! of the current hour.
//!
//! As with `history`, a failed write is not reported as an error: the data is lost, and so is the
//! last minute before a crash.
//!
//! The day's totals of every service stay in memory until midnight UTC, so each new service name or set of labels adds a little.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::Timestamp;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::node::usage::{NodeUsage, UsageTotals};
use swarm_env::{AppendOnlyFile, StorageDevice};

use super::files::{UsageHistoryFiles, encode};

const HOUR: u64 = 3_600_000_000_000;
const DAY: u64 = 24 * HOUR;
/// Interval between two writes of the billing data to disk.
const WRITE_INTERVAL: Duration = Duration::from_secs(60);
/// How long billing files are kept: a quarter of a year, plus a week for invoicing.
const RETENTION: Duration = Duration::from_secs(100 * 24 * 3_600);
/// Maximum total size of all billing files. They are normally much smaller: one day of ten services takes about 50 KiB.
const MAX_TOTAL_BYTES: u64 = 128 << 20;

/// Stores hourly usage totals for billing: the current day in memory, and all days in files.
#[derive(Debug)]
pub(super) struct CumulativeUsageStore {
    files: UsageHistoryFiles,
    /// The start of the current hour.
    hour: Timestamp,
    /// Usage totals of the current day that were written to disk, keyed by the start of each hour.
    hours: BTreeMap<Timestamp, Vec<UsageTotals>>,
    /// Usage of the current hour that is not written yet.
    unwritten: Vec<UsageTotals>,
    written: Timestamp,
    /// The open billing file of the current day; `None` if the file must be rewritten.
    open: Option<Box<dyn AppendOnlyFile>>,
}

/// Rounds a time down to a multiple of `span`: the start of its hour or its day.
const fn start(at: Timestamp, span: u64) -> Timestamp {
    Timestamp(at.0 / span * span)
}

impl CumulativeUsageStore {
    /// Opens the store, and reads the hours of the current day from disk. Blocks.
    pub(super) fn new(device: Arc<dyn StorageDevice>, folder: PathBuf, now: Timestamp) -> Self {
        let prefix = "bills-";
        let files = UsageHistoryFiles {
            device,
            folder,
            prefix,
            retention: RETENTION,
            max_expired_at_once: 2,
            max_total_bytes: MAX_TOTAL_BYTES,
        };
        let (hour, hours, unwritten) = (start(now, HOUR), BTreeMap::new(), Vec::new());
        let mut bills = Self { files, hour, hours, unwritten, written: now, open: None };
        bills.hours = bills.load();
        bills
    }

    /// Reads the hourly usage totals of the current day from that day's file.
    fn load(&self) -> BTreeMap<Timestamp, Vec<UsageTotals>> {
        let day = start(self.hour, DAY);
        let files = self.files.list().unwrap_or_default().into_iter();
        let today = files.filter(|(begun, _)| *begun == day);
        let mut hours: BTreeMap<Timestamp, Vec<UsageTotals>> = BTreeMap::new();
        for part in today.flat_map(|(_, path)| self.files.read(&path)) {
            hours.entry(part.at).or_default().extend(part.service_totals);
        }
        hours.into_iter().map(|(at, bills)| (at, UsageTotals::sum(bills))).collect_map()
    }

    /// Adds resource usage to the current hour's billing totals, and writes them to disk if a write is due. Blocks the
    /// calling thread.
    pub(super) fn add(&mut self, now: Timestamp, used: Vec<UsageTotals>) {
        let hour = start(now, HOUR);
        if hour != self.hour {
            // The sum of the hour replaces its minutes in the file.
            self.open = None;
            self.write(now);
            let is_same_day = start(hour, DAY) == start(self.hour, DAY);
            self.hour = hour;
            if !is_same_day {
                self.open = None;
                self.hours = self.load();
            }
        }
        self.unwritten =
            UsageTotals::sum(std::mem::take(&mut self.unwritten).into_iter().chain(used));
        // The clock may have been set back.
        if now < self.written || now.since(self.written) >= WRITE_INTERVAL {
            self.write(now);
        }
    }

    fn write(&mut self, now: Timestamp) {
        self.written = now;
        let unwritten = std::mem::take(&mut self.unwritten);
        let part = encode(&hourly(self.hour, &unwritten));
        let hour = self.hours.entry(self.hour).or_default();
        *hour = UsageTotals::sum(std::mem::take(hour).into_iter().chain(unwritten));
        let written = match &mut self.open {
            Some(file) => file.append(&part),
            None => self.write_day(now),
        };
        if let Err(error) = written {
            tracing::debug!(%error, "cannot write the billing data");
            self.open = None;
        }
    }

    fn write_day(&mut self, now: Timestamp) -> std::io::Result<()> {
        let hours = self.hours.iter().map(|(at, bills)| encode(&hourly(*at, bills)));
        let content = hours.collect::<Vec<_>>().concat();
        self.open = Some(self.files.begin(now, start(self.hour, DAY), &content)?);
        Ok(())
    }

    /// The usage since a time, in whole hours: the hour that contains `since` counts completely.
    /// Blocks.
    pub(super) fn since(&self, since: Timestamp) -> Vec<UsageTotals> {
        let since = start(since, HOUR);
        let days = start(since, DAY)..start(self.hour, DAY);
        let files = self.files.list().unwrap_or_default().into_iter();
        let past = files.filter(|(day, _)| days.contains(day));
        let past = past.flat_map(|(_, path)| self.files.read(&path));
        let past = past.filter(|hour| hour.at >= since).flat_map(|hour| hour.service_totals);
        let today = self.hours.range(since..).flat_map(|(_, bills)| bills);
        let unwritten = self.unwritten.iter().filter(|_| self.hour >= since);
        UsageTotals::sum(past.chain(today.chain(unwritten).cloned()))
    }
}

fn hourly(at: Timestamp, bills: &[UsageTotals]) -> NodeUsage {
    NodeUsage { at, service_totals: bills.to_vec(), ..NodeUsage::default() }
}

#[cfg(test)]
mod tests {
    use swarm_env::Env;

    use super::*;

    #[test]
    fn totals_survive_restarts_and_day_changes_with_their_labels() {
        let folder = tempfile::tempdir().unwrap();
        let open =
            |at| CumulativeUsageStore::new(Env::system().device, folder.path().to_owned(), at);
        let at = |day: u64, minute: u64| Timestamp(day * DAY + minute * 60_000_000_000);
        let used = |team: &str, cpu| {
            let labels = [("team".to_owned(), team.to_owned())].into();
            vec![UsageTotals { service: "web".to_owned(), labels, cpu, ..UsageTotals::default() }]
        };
        let told = |bills: &CumulativeUsageStore, since| -> Vec<(String, u64)> {
            let bills = bills.since(since).into_iter();
            bills.map(|bill| (bill.labels["team"].clone(), bill.cpu)).collect()
        };
        let mut bills = open(at(100, 0));
        bills.add(at(100, 10), used("red", 1));
        bills.add(at(100, 70), used("red", 2));
        bills.add(at(100, 71), used("blue", 4));
        bills.add(at(100, 76), used("blue", 8));
        let mut bills = open(at(100, 80));
        assert_eq!(told(&bills, at(100, 65)), [("blue".to_owned(), 12), ("red".to_owned(), 2)]);
        bills.add(at(100, 90), used("blue", 16));
        assert_eq!(told(&bills, at(100, 0)), [("blue".to_owned(), 28), ("red".to_owned(), 3)]);
        assert_eq!(told(&bills, at(100, 65)), [("blue".to_owned(), 28), ("red".to_owned(), 2)]);
        bills.add(at(101, 5), used("red", 32));
        assert_eq!(told(&bills, at(101, 0)), [("red".to_owned(), 32)]);
        assert_eq!(
            told(&open(at(102, 0)), at(0, 0)),
            [("blue".to_owned(), 28), ("red".to_owned(), 3)]
        );
        bills.add(at(300, 0), used("red", 64));
        bills.add(at(300, 9), Vec::new());
        assert_eq!(told(&bills, at(0, 0)), [("red".to_owned(), 64)], "the others had their time");
    }
}
