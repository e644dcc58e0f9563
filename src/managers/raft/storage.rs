//! The stores that keep the records of the Raft log in files.

mod journaled;
mod segments;
pub mod sled_log;

use std::path::Path;
use std::sync::Arc;

use swarm_env::disk::{LogCompletenessCheck, LogStorageFormat, OpenError, RaftLogStorageBackend};
use swarm_env::{LogLocation, StorageDevice};

use self::segments::SegmentedLogStorage;
use self::sled_log::SledLogStorage;

/// Opens the Raft log in a directory of a device, or creates it, and reads all of it once to detect damage. The sled format keeps
/// two copies of the log, a write-ahead journal and a database. If they differ, `is_complete`, which checks that a copy has all
/// acknowledged entries, decides which one is used.
pub fn open(
    device: &dyn StorageDevice,
    dir: &Path,
    is_complete: LogCompletenessCheck<'_>,
) -> Result<Arc<dyn RaftLogStorageBackend>, OpenError> {
    match device.log() {
        LogLocation::Memory(log) => Ok(log),
        LogLocation::Files(configured) => match format_of(dir, configured)? {
            LogStorageFormat::Sled => journaled::open(dir, is_complete),
            LogStorageFormat::Segments => Ok(Arc::new(SegmentedLogStorage::open(dir)?)),
        },
    }
}

fn format_of(dir: &Path, configured: LogStorageFormat) -> Result<LogStorageFormat, OpenError> {
    let is_sled = SledLogStorage::exists(dir) || journaled::exists(dir);
    let found = match (is_sled, SegmentedLogStorage::exists(dir)) {
        (true, true) => {
            let what = format!(
                "{} holds two logs in different storage formats: a sled database and \
                     segment files",
                dir.display()
            );
            return Err(OpenError::Damaged(what));
        }
        (true, false) => LogStorageFormat::Sled,
        (false, true) => LogStorageFormat::Segments,
        (false, false) => return Ok(configured),
    };
    if found != configured {
        tracing::info!(
            %found,
            wanted = %configured,
            "the raft log has a different storage format than the configured one, and keeps \
             it; a manager that rejoins creates its log in the configured format"
        );
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use swarm_env::FileSystemStorage;

    use super::*;

    #[test]
    fn existing_log_keeps_its_format_despite_settings() {
        for (first, second) in [
            (LogStorageFormat::Sled, LogStorageFormat::Segments),
            (LogStorageFormat::Segments, LogStorageFormat::Sled),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let open = |kind| {
                sled_log::open_with_retries(|| {
                    super::open(&FileSystemStorage::new(kind), dir.path(), &|_| true)
                })
            };
            let log = open(first).unwrap();
            log.put_meta("vote", vec![7]).unwrap();
            log.barrier().unwrap();
            drop(log);
            assert_eq!(open(second).unwrap().meta("vote").unwrap(), Some(vec![7]), "{first}");
            std::fs::write(dir.path().join("db"), "").unwrap();
            std::fs::write(dir.path().join("seg-1"), "").unwrap();
            let refused = open(first).unwrap_err().to_string();
            assert!(refused.contains("two logs"), "{refused}");
        }
    }
}
