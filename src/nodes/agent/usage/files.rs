//! Files of readings: each is named after the time when it begins, and removed when it is old.
//!
//! A reading that is incomplete because the process ended is the last one in its file.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use swarm_domain::Timestamp;
use swarm_domain::collections::DynSort as _;
use swarm_domain::node::usage::NodeUsage;
use swarm_env::{AppendOnlyFile, StorageDevice};
use swarm_wire::types;

const SECOND: u64 = 1_000_000_000;

/// A series of time-stamped files of usage readings, with limits on their age and total size.
#[derive(Debug)]
pub(super) struct UsageHistoryFiles {
    pub(super) device: Arc<dyn StorageDevice>,
    pub(super) folder: PathBuf,
    /// The prefix of the usage files' names. It is followed by the start of the period that a file covers, in seconds.
    pub(super) prefix: &'static str,
    /// How long a usage file is kept, counted from the start of the period that it covers.
    pub(super) retention: Duration,
    /// The number of expired files that are removed for each new one. A clock that jumps ahead makes all of them expire.
    pub(super) max_expired_at_once: usize,
    /// Maximum total size in bytes of all usage files in this series.
    pub(super) max_total_bytes: u64,
}

impl UsageHistoryFiles {
    /// Creates or replaces the file whose start time is `at`, and removes expired files. Returns a handle for appending
    /// readings to the file; a power failure may lose the readings of the last half minute.
    pub(super) fn begin(
        &self,
        now: Timestamp,
        at: Timestamp,
        content: &[u8],
    ) -> io::Result<Box<dyn AppendOnlyFile>> {
        let path = self.folder.join(format!("{}{:012}", self.prefix, at.0 / SECOND));
        self.device.replace(&path, &mut |file| file.write_all(content))?;
        self.remove_expired(now)?;
        self.device.open_append(&path)
    }

    /// Lists the usage files, each with the start of the period that it covers, oldest first.
    pub(super) fn list(&self) -> io::Result<Vec<(Timestamp, PathBuf)>> {
        let since = |path: PathBuf| {
            let name = path.file_name()?.to_str()?;
            let seconds: u64 = name.strip_prefix(self.prefix)?.parse().ok()?;
            Some((Timestamp(seconds.saturating_mul(SECOND)), path))
        };
        let all = self.device.list(&self.folder, self.prefix)?;
        let mut files: Vec<_> = all.into_iter().filter_map(since).collect();
        files.dyn_sort();
        Ok(files)
    }

    fn remove_expired(&self, now: Timestamp) -> io::Result<()> {
        let files = self.list()?;
        let length = |path: &PathBuf| self.device.length(path).unwrap_or_default();
        let mut bytes: u64 = files.iter().map(|(_, path)| length(path)).sum();
        for (index, (since, path)) in files.into_iter().enumerate() {
            let is_expired = index < self.max_expired_at_once && now.since(since) > self.retention;
            if is_expired || bytes > self.max_total_bytes {
                bytes = bytes.saturating_sub(length(&path));
                self.device.remove(&path)?;
            }
        }
        Ok(())
    }

    /// Returns the usage readings in a file, or an empty list if the file cannot be read.
    pub(super) fn read(&self, path: &Path) -> Vec<NodeUsage> {
        let content = self.device.read(path).ok().flatten().unwrap_or_default();
        let (mut rest, mut readings) = (content.as_slice(), Vec::new());
        while !rest.is_empty()
            && let Ok(message) = types::NodeUsage::decode_length_delimited(&mut rest)
        {
            readings.extend(NodeUsage::try_from(message));
        }
        readings
    }
}

/// Encodes a resource usage measurement for storage in a usage file.
pub(super) fn encode(reading: &NodeUsage) -> Vec<u8> {
    types::NodeUsage::from(reading).encode_length_delimited_to_vec()
}
