//! Lets a manager repeat a restore whose outcome it does not know. The node records the last restore that it has finished, and
//! does not carry it out again: the service may have written since.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use swarm_env::files;
use swarm_wire::node::VolumeRestore;

use crate::backup::storage::{blocking, failed_at};
use crate::error::VolumeError;
use crate::{VolumeLock, VolumeManager};

/// The file next to a volume's data directory. It has the ID of the restore, and the volume with the previous data.
const RECORD_FILE: &str = "swarm-last-restore";
/// How long an attempt waits for the one before it, which may go on without its manager.
const EARLIER_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// The only running attempt at a restore.
pub(crate) struct RestoreAttempt {
    /// If an earlier attempt has finished: the volume with the previous data, or an empty name.
    pub(crate) finished: Option<String>,
    _lock: Option<VolumeLock>,
}

/// The ID and the user's passphrase of each volume's unfinished restore. No manager stores a passphrase, so the one that takes
/// over sends none.
pub(crate) type RestorePassphrases = BTreeMap<String, (String, Bytes)>;

impl VolumeManager {
    /// Returns the passphrase that the user has given for a restore, in this attempt or an earlier one.
    pub(crate) fn given_passphrase(&self, wanted: &VolumeRestore) -> Option<Bytes> {
        let (VolumeRestore { volume, id, passphrase, .. }, all) =
            (wanted, &self.state.restore_passphrases);
        if passphrase.is_empty() {
            return all.borrow().get(volume).filter(|it| it.0 == *id).map(|it| it.1.clone());
        }
        if !id.is_empty() {
            all.send_modify(|all| {
                drop(all.insert(volume.clone(), (id.clone(), passphrase.clone())))
            });
        }
        Some(passphrase.clone())
    }

    /// Waits for the earlier attempts at a restore, and finds out whether one has finished.
    pub(crate) async fn begin_attempt(
        &self,
        wanted: &VolumeRestore,
    ) -> Result<RestoreAttempt, VolumeError> {
        let VolumeRestore { volume, id, .. } = wanted;
        if id.is_empty() {
            return Ok(RestoreAttempt { finished: None, _lock: None });
        }
        let lock =
            self.lock_volume_within(&format!("{volume}/{id}"), EARLIER_ATTEMPT_TIMEOUT).await;
        let lock =
            lock.map_err(|_| format!("an earlier attempt at this restore of {volume} still runs"))?;
        let path = self.record_path(volume).await?;
        let record = path.and_then(|it| std::fs::read_to_string(it).ok()).unwrap_or_default();
        let finished = record.split_once(' ').filter(|it| it.0 == id).map(|it| it.1.to_owned());
        if wanted.asks_outcome && finished.is_none() {
            return Err(VolumeError::Refused("the restore has not finished".to_owned()));
        }
        Ok(RestoreAttempt { finished, _lock: Some(lock) })
    }

    /// Records that a restore has finished. A failure is only logged, since the data is restored.
    pub(crate) async fn record_finished(&self, wanted: &VolumeRestore, former: &str) {
        let VolumeRestore { volume, id, .. } = wanted;
        self.state
            .restore_passphrases
            .send_if_modified(|all| !id.is_empty() && all.remove(volume).is_some());
        let recorded = async {
            let path = self.record_path(volume).await?;
            let Some(path) = path.filter(|_| !id.is_empty()) else { return Ok(()) };
            let record = format!("{id} {former}");
            let write = move || files::replace(&path, record.as_bytes()).map_err(failed_at(&path));
            blocking(&self.scope, write).await
        };
        if let Err(error) = recorded.await {
            tracing::warn!(volume, %error, "cannot record the end of a restore");
        }
    }

    async fn record_path(&self, volume: &str) -> Result<Option<PathBuf>, VolumeError> {
        Ok(self.runtime.volume_dir(volume).await?.map(|it| it.with_file_name(RECORD_FILE)))
    }
}
