//! The small files beside a backup: `NAME.passed` and `NAME.failed` for its restore tests, and `NAME.deployer` if a deployer
//! has made it by hand. They expire with the backup.
//!
//! The results have no details, which could quote the data of an encrypted backup. A failure leaves an earlier pass in place,
//! because it may be the fault of a new image: the retention goes on sparing that backup.

use std::collections::BTreeMap;
use std::io::Read as _;

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use swarm_domain::backup::name::BackupName;
use swarm_domain::backup::restore_test::{RestoreTest, RestoreTestOutcome};
use swarm_domain::text::hex;
use swarm_env::crypto::digest;

use super::{BackupReader, BackupStorage, StoredBackupFile};
use crate::archive::unreadable;
use crate::backup::pack::HEAD_SIZE;
use crate::error::VolumeError;

pub(crate) const PASSED: &str = ".passed";
pub(crate) const FAILED: &str = ".failed";
pub(crate) const BY_DEPLOYER: &str = ".deployer";
const MAX_FILE_BYTES: u64 = 1024;
const CONCURRENT_READS: usize = 16;

/// The content of a file with a result.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StoredResult {
    #[serde(flatten)]
    test: RestoreTest,
    /// The digest of the first [`HEAD_SIZE`] bytes of a backup that has passed. Damage there looks like a wrong passphrase.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    head_digest: String,
}

/// Returns the backups of a volume beside which a file with a suffix lies.
pub(crate) fn marked(volume: &str, files: &[StoredBackupFile], suffix: &str) -> Vec<BackupName> {
    files.iter().filter_map(|it| BackupName::parse(volume, it.name.strip_suffix(suffix)?)).collect()
}

/// Returns the names of the files with these suffixes, in that order, each with its backup.
pub(crate) fn side_files(
    volume: &str,
    files: &[StoredBackupFile],
    suffixes: &[&str],
) -> Vec<(BackupName, String)> {
    let named = |suffix| {
        marked(volume, files, suffix)
            .into_iter()
            .map(move |it| (it.clone(), format!("{it}{suffix}")))
    };
    suffixes.iter().copied().flat_map(named).collect()
}

impl BackupStorage {
    pub(crate) async fn record_test(
        &self,
        backup: &BackupName,
        test: &RestoreTest,
    ) -> Result<(), VolumeError> {
        let content = |head_digest| {
            let test = RestoreTest { details: String::new(), ..test.clone() };
            serde_json::to_vec(&StoredResult { test, head_digest }).unwrap_or_default()
        };
        let [passed, failed] = [PASSED, FAILED].map(|suffix| format!("{backup}{suffix}"));
        match test.outcome {
            RestoreTestOutcome::Passed => {
                self.put(&passed, content(self.head_digest(&backup.to_string()).await?)).await?;
                self.remove(&failed).await
            }
            RestoreTestOutcome::Failed => self.put(&failed, content(String::new())).await,
            RestoreTestOutcome::Skipped => Ok(()),
        }
    }

    /// Whether a backup begins otherwise than when it passed its test.
    pub(crate) async fn has_changed_since_test(&self, backup: &str) -> bool {
        let Ok(passed) = self.read_result(&format!("{backup}{PASSED}")).await else { return false };
        self.head_digest(backup).await.is_ok_and(|it| it != passed.head_digest)
    }

    async fn head_digest(&self, backup: &str) -> Result<String, VolumeError> {
        let hash = |file: BackupReader| {
            let mut head = Vec::new();
            file.take(HEAD_SIZE as u64).read_to_end(&mut head).map_err(unreadable)?;
            Ok(hex::encode(&digest(&head)))
        };
        self.read(backup, hash).await
    }

    /// Returns the last result of each tested backup of a volume. A file that cannot be read counts as no result.
    pub(crate) async fn test_results(
        &self,
        volume: &str,
        files: &[StoredBackupFile],
    ) -> BTreeMap<BackupName, RestoreTest> {
        let (mut last, mut results) = (BTreeMap::new(), BTreeMap::new());
        for (backup, file) in side_files(volume, files, &[PASSED, FAILED]) {
            last.insert(backup, file);
        }
        while !last.is_empty() {
            let mut reads = Vec::new();
            while reads.len() < CONCURRENT_READS
                && let Some((backup, file)) = last.pop_first()
            {
                reads.push(async move { (backup, self.read_result(&file).await) });
            }
            for (backup, read) in join_all(reads).await {
                match read {
                    Ok(stored) => drop(results.insert(backup, stored.test)),
                    Err(error) => {
                        tracing::warn!(%error, "cannot read the result of a restore test")
                    }
                }
            }
        }
        results
    }

    async fn read_result(&self, name: &str) -> Result<StoredResult, VolumeError> {
        let read = self.read(name, |file| {
            serde_json::from_reader(file.take(MAX_FILE_BYTES)).map_err(|it| unreadable(it.into()))
        });
        read.await
    }
}
