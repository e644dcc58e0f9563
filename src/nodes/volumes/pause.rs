//! Pauses the containers of a volume while it is read, so that the copy is crash-consistent.
//!
//! Copies that need the same container share one pause, which ends with the last of them. The runtime also ends it if the
//! daemon dies or hangs, so a copy checks after reading that its containers are still paused.
//!
//! The containers then resume within 5 s. A copy fails if, during the pause, a container is stopped or unpaused, or a process of
//! the host changes a file. The bandwidth limit does not apply during the pause.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use swarm_env::{AsyncTaskScope, Env, files};
use swarm_runtime::{Error, Runtime, TemporaryPause, TemporaryPauseStatus};
use tokio::sync::watch;

use super::error::VolumeError;

/// Name prefix of the records: the state files that list paused containers.
const RECORD_PREFIX: &str = "paused-";
/// How often a container that its watchdog has left paused is tried to be unpaused, `UNPAUSE_RETRY_DELAY` apart.
const MAX_UNPAUSE_ATTEMPTS: u32 = 120;
const UNPAUSE_RETRY_DELAY: Duration = Duration::from_secs(1);

type PauseLock = Arc<tokio::sync::Mutex<()>>;
type PauseStatus = watch::Receiver<TemporaryPauseStatus>;

/// The temporary pauses of this node's containers, by container ID.
#[derive(Debug, Default)]
pub struct ContainerPauses(Mutex<BTreeMap<String, ContainerPause>>);

#[derive(Debug, Default)]
struct ContainerPause {
    lock: PauseLock,
    /// The pause that a further copy can share.
    status: Weak<PauseStatus>,
}

impl ContainerPauses {
    fn with_entry<T>(
        &self,
        container: &str,
        use_entry: impl FnOnce(&mut ContainerPause) -> T,
    ) -> T {
        let mut all = self.0.lock();
        all.retain(|_, it| Arc::strong_count(&it.lock) > 1);
        use_entry(all.entry(container.to_owned()).or_default())
    }

    /// Returns the lock that is held throughout a temporary pause of a container. A user's pause takes it too, because the
    /// end of a temporary pause would undo it.
    pub fn lock_of(&self, container: &str) -> PauseLock {
        self.with_entry(container, |it| Arc::clone(&it.lock))
    }
}

/// Pauses containers for volume copies.
#[derive(Clone, Debug)]
pub struct ContainerPauser {
    pub env: Env,
    pub runtime: Arc<dyn Runtime>,
    pub pauses: Arc<ContainerPauses>,
    pub scope: AsyncTaskScope,
    /// The directory of the records, which let a restarted daemon unpause containers whose watchdog has died too.
    pub state_dir: PathBuf,
}

/// One copy's shares in the pauses of some containers. Dropping it gives them up.
#[derive(Debug)]
pub(super) struct PausedContainers {
    runtime: Arc<dyn Runtime>,
    shares: Vec<PauseShare>,
}

#[derive(Debug)]
struct PauseShare {
    container: String,
    lock: PauseLock,
    status: Arc<PauseStatus>,
}

impl ContainerPauser {
    /// Pauses the containers that use a volume.
    pub(super) async fn pause_users(&self, volume: &str) -> Result<PausedContainers, Error> {
        self.pause(self.runtime.volume_users(volume).await?).await
    }

    pub(super) async fn pause(&self, containers: Vec<String>) -> Result<PausedContainers, Error> {
        let requested: Vec<_> = containers.into_iter().map(|it| self.share(it)).collect();
        let mut shares = Vec::new();
        for share in requested {
            let mut status = PauseStatus::clone(&share.status);
            status.wait_for(|it| *it != TemporaryPauseStatus::Pending).await.ok();
            let status = status.borrow().clone();
            match status {
                TemporaryPauseStatus::Paused => shares.push(share),
                TemporaryPauseStatus::NotRunning => {}
                TemporaryPauseStatus::Failed(error) => return Err(error),
                TemporaryPauseStatus::Pending => {
                    return Err(Error::Transient("the node is stopping".to_owned()));
                }
            }
        }
        Ok(PausedContainers { runtime: Arc::clone(&self.runtime), shares })
    }

    /// Joins the pause of a container, or begins one.
    fn share(&self, container: String) -> PauseShare {
        let (lock, status) = self.pauses.with_entry(&container, |entry| {
            let status = entry.status.upgrade().unwrap_or_else(|| {
                let (status, receiver) = watch::channel(TemporaryPauseStatus::Pending);
                let record = self.state_dir.join(format!("{RECORD_PREFIX}{container}"));
                let pause = TemporaryPause { container: container.clone(), record, status };
                self.scope.spawn("pause", self.clone().hold(pause, Arc::clone(&entry.lock)));
                Arc::new(receiver)
            });
            entry.status = Arc::downgrade(&status);
            (Arc::clone(&entry.lock), status)
        });
        PauseShare { container, lock, status }
    }

    async fn hold(self, pause: TemporaryPause, lock: PauseLock) {
        let _lock = lock.lock().await;
        if let Err(error) = self.runtime.pause_temporarily(&pause).await {
            tracing::warn!(%error, container = pause.container, "the pause of a container for a volume copy failed");
            pause.status.send_replace(TemporaryPauseStatus::Failed(error));
        }
        for _ in 0..MAX_UNPAUSE_ATTEMPTS {
            if self.unpause_recorded(&pause.record).await {
                return;
            }
            self.env.clock.sleep(UNPAUSE_RETRY_DELAY).await;
        }
    }

    /// Unpauses the containers that a record lists, if it exists. Returns whether that succeeded.
    async fn unpause_recorded(&self, record: &Path) -> bool {
        let mut is_done = true;
        for container in std::fs::read_to_string(record).unwrap_or_default().lines() {
            if let Err(error) = self.runtime.unpause(container).await {
                tracing::error!(%error, container, "cannot unpause a container that was paused for a volume copy");
                is_done = false;
            }
        }
        is_done && files::remove(record).is_ok()
    }

    /// Unpauses the containers that a previous agent process left paused, and retries until that succeeds.
    pub async fn unpause_leftovers_with_retries(self, delay: Duration) {
        while !self.unpause_leftovers().await {
            self.env.clock.sleep(delay).await;
        }
    }

    /// Unpauses the containers that an interrupted volume copy has left paused. Returns whether all were unpaused.
    pub async fn unpause_leftovers(&self) -> bool {
        let mut all = true;
        for record in files::list(&self.state_dir, RECORD_PREFIX).unwrap_or_default() {
            all &= self.unpause_recorded(&record).await;
        }
        all
    }
}

impl PausedContainers {
    /// Fails unless all containers are still paused, and so have not written since the pause began.
    pub(super) async fn verify(&self) -> Result<(), VolumeError> {
        for PauseShare { container, .. } in &self.shares {
            match self.runtime.is_container_paused(container).await {
                Ok(true) => {}
                Ok(false) | Err(Error::Missing) => {
                    let id = container.get(..12).unwrap_or(container);
                    return Err(VolumeError::Refused(format!(
                        "the container {id} was unpaused or stopped before the volume was read, so \
                         the copy would not be consistent: try again"
                    )));
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Gives up the pauses, and waits until the containers run that no other copy needs.
    pub(super) async fn resume(self) {
        let if_last = |it: PauseShare| Arc::into_inner(it.status).map(|_| it.lock);
        let locks: Vec<_> = self.shares.into_iter().filter_map(if_last).collect();
        for lock in locks {
            drop(lock.lock().await);
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_runtime::model::FakeRuntime;

    use super::*;

    fn pauser(state_dir: &Path) -> ContainerPauser {
        ContainerPauser {
            env: Env::system(),
            runtime: Arc::new(FakeRuntime::new()),
            pauses: Arc::default(),
            scope: AsyncTaskScope::root("test"),
            state_dir: state_dir.to_owned(),
        }
    }

    #[tokio::test]
    async fn a_container_stays_paused_until_the_last_copy_has_read_its_volume() {
        let dir = tempfile::tempdir().unwrap();
        let pauser = pauser(dir.path());
        let first = pauser.pause(vec!["db".to_owned(), "web".to_owned()]).await.unwrap();
        let second = pauser.pause(vec!["db".to_owned()]).await.unwrap();
        first.resume().await;
        assert_eq!(pauser.runtime.is_container_paused("web").await, Ok(false));
        second.verify().await.unwrap();
        assert!(pauser.pauses.lock_of("db").try_lock().is_err(), "a user's pause waits");
        second.resume().await;
        assert_eq!(pauser.runtime.is_container_paused("db").await, Ok(false));
        assert!(pauser.pauses.lock_of("db").try_lock().is_ok());
    }

    #[tokio::test]
    async fn a_copy_whose_pause_ends_early_is_not_consistent() {
        let dir = tempfile::tempdir().unwrap();
        let pauser = pauser(dir.path());
        let first = pauser.pause(vec!["db".to_owned()]).await.unwrap();
        pauser.runtime.unpause("db").await.unwrap();
        let second = pauser.pause(vec!["db".to_owned()]).await.unwrap();
        for paused in [first, second] {
            assert!(
                paused.verify().await.unwrap_err().to_string().contains("would not be consistent")
            );
        }
        let next = pauser.pause(vec!["db".to_owned()]).await.unwrap();
        next.verify().await.unwrap();
    }

    #[tokio::test]
    async fn the_containers_of_a_leftover_record_are_unpaused() {
        let dir = tempfile::tempdir().unwrap();
        let (pauser, record) = (pauser(dir.path()), dir.path().join("paused-data"));
        let _paused = pauser.pause(vec!["db".to_owned()]).await.unwrap();
        std::fs::write(&record, "web\ndb").unwrap();
        assert!(pauser.unpause_leftovers().await && !record.exists());
        assert_eq!(pauser.runtime.is_container_paused("db").await, Ok(false));
    }
}
