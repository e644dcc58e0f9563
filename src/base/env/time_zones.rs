//! Reads the host's time zone database (tzdata), so that pure code can be given its rules as a value.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_domain::Timestamp;
use swarm_domain::service::time_zone::{TimeZoneDatabase, TimeZoneName, UtcOffsets};

/// The directory of the time zone database, unless the variable `TZDIR` names another.
const DEFAULT_DIRECTORY: &str = "/usr/share/zoneinfo";
/// How far into the past a time zone's UTC offset transitions are kept. They are needed because the search for the
/// previous occurrence of a cron schedule goes back one year.
const HISTORY: Duration = Duration::from_secs(400 * 24 * 3600);
/// The number of transitions that are kept for each zone: twelve years with daylight saving time.
const MAX_TRANSITIONS: usize = 24;
/// The maximum number of parts in a zone's name, as in `America/Argentina/Ushuaia`.
const MAX_NAME_PARTS: usize = 3;
/// The subdirectories that repeat the whole database in other variants.
const VARIANT_DIRECTORIES: [&str; 2] = ["posix", "right"];

/// The host's time zone rules, as they were last read; only the built-in rules before that. Clones share the rules.
#[derive(Clone, Debug, Default)]
pub struct HostTimeZones(Arc<Mutex<TimeZoneDatabase>>);

impl HostTimeZones {
    /// Returns the time zone rules that are currently loaded.
    pub fn database(&self) -> TimeZoneDatabase {
        self.0.lock().clone()
    }

    /// Reads the rules from the host's files; blocks. A zone whose file is missing or damaged has the built-in rules.
    pub fn reload(&self, now: Timestamp) {
        let directory = std::env::var_os("TZDIR").filter(|it| !it.is_empty());
        let directory = directory.map_or_else(|| DEFAULT_DIRECTORY.into(), PathBuf::from);
        let database = read_database(&directory, now);
        *self.0.lock() = database;
    }
}

fn read_database(directory: &Path, now: Timestamp) -> TimeZoneDatabase {
    let since = i64::try_from(now.since(Timestamp(0)).saturating_sub(HISTORY).as_secs()).ok();
    let since = since.and_then(|it| jiff::Timestamp::from_second(it).ok()).unwrap_or_default();
    // Most zones have the same rules as others, and share their memory.
    let mut distinct: BTreeSet<Arc<UtcOffsets>> = BTreeSet::new();
    let mut zones = BTreeMap::new();
    for name in file_names(directory) {
        let Some(offsets) = read_zone(directory, &name, since).map(Arc::new) else { continue };
        let shared = distinct.get(&offsets).cloned().unwrap_or(offsets);
        distinct.insert(Arc::clone(&shared));
        zones.insert(name, shared);
    }
    TimeZoneDatabase::new(zones)
}

/// Lists the files below a directory, by their paths relative to it.
fn file_names(directory: &Path) -> Vec<String> {
    let (mut files, mut prefixes) = (Vec::new(), vec![String::new()]);
    while let Some(prefix) = prefixes.pop() {
        for entry in std::fs::read_dir(directory.join(&prefix)).into_iter().flatten().flatten() {
            let name = format!("{prefix}{}", entry.file_name().to_string_lossy());
            if !entry.path().is_dir() {
                files.push(name);
            } else if !VARIANT_DIRECTORIES.contains(&name.as_str())
                && name.split('/').count() < MAX_NAME_PARTS
            {
                prefixes.push(format!("{name}/"));
            }
        }
    }
    files
}

/// Reads a zone's offsets from its TZif file (RFC 8536); `None` for any other file.
fn read_zone(directory: &Path, name: &str, since: jiff::Timestamp) -> Option<UtcOffsets> {
    name.parse::<TimeZoneName>().ok()?;
    let zone = jiff::tz::TimeZone::tzif(name, &std::fs::read(directory.join(name)).ok()?).ok()?;
    let transitions = zone.following(since).take(MAX_TRANSITIONS);
    let transitions = transitions.map(|it| (it.timestamp().as_second(), it.offset().seconds()));
    Some(UtcOffsets {
        initial: zone.to_offset(since).seconds(),
        transitions: transitions.collect(),
    })
}

#[cfg(test)]
mod tests {
    use swarm_domain::service::cron::CronSchedule;

    use super::*;

    const JULY_2026: Timestamp = Timestamp(1_782_864_000_000_000_000);

    /// A TZif file without transitions, whose rules are all in the POSIX TZ string of its footer.
    fn tzif(rules: &str) -> Vec<u8> {
        let counts = [0_u32, 0, 0, 0, 1, 4].map(u32::to_be_bytes).concat();
        let block = [&b"TZif2"[..], &[0; 15], &counts, &[0; 6], b"AAA\0"].concat();
        [&block[..], &block, b"\n", rules.as_bytes(), b"\n"].concat()
    }

    #[test]
    fn zones_are_read_from_tzif_files_and_damaged_files_are_skipped() {
        let directory = tempfile::tempdir().unwrap();
        let europe = directory.path().join("Europe");
        std::fs::create_dir(&europe).unwrap();
        std::fs::write(europe.join("Nowhere"), tzif("AAA0BBB,M3.5.0/1,M10.5.0")).unwrap();
        std::fs::write(europe.join("Berlin"), b"TZif2 cut off").unwrap();
        let zones = read_database(directory.path(), JULY_2026);
        let next = |cron: &str, zone: &str| {
            let next = CronSchedule::new(cron, zone).unwrap().next(JULY_2026, &zones);
            next.unwrap().to_string()[..16].to_owned()
        };
        assert_eq!(next("0 12 1 8 *", "Europe/Nowhere"), "2026-08-01T11:00");
        assert_eq!(next("0 12 1 12 *", "Europe/Nowhere"), "2026-12-01T12:00");
        assert_eq!(next("30 1 25 10 *", "Europe/Nowhere"), "2026-10-25T00:30", "repeated");
        assert_eq!(next("30 1 28 3 *", "Europe/Nowhere"), "2027-03-28T01:30", "skipped");
        assert_eq!(next("0 12 1 8 *", "Europe/Berlin"), "2026-08-01T10:00", "built in");
        let missing = read_database(&directory.path().join("missing"), JULY_2026);
        assert_eq!(missing, TimeZoneDatabase::default());
    }
}
