//! The file lock by which a stopping daemon waits for the changes that a relay has sent.
//!
//! The relay shares the lock from before it connects until it has the response. The daemon removes its socket's file, and then
//! waits until the lock is free. So each change either gets its response, or cannot connect and waits for the next daemon.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::Duration;

use swarm_env::Clock;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The lock of one socket that is mounted into containers.
#[derive(Debug)]
pub struct ChangeLock(PathBuf);

impl ChangeLock {
    pub fn of(socket: &Path) -> Self {
        Self(socket.with_extension("changes"))
    }

    /// Shares the lock until the file is closed. A failure, as on a full disk, must not stop the request.
    pub(super) fn share(&self) -> Option<File> {
        let file = File::open(&self.0).or_else(|_| File::create(&self.0)).ok()?;
        file.try_lock_shared().ok().map(|()| file)
    }

    /// Waits until no change is in flight.
    pub async fn wait_until_free(&self, clock: &dyn Clock) {
        let is_held = |file: File| matches!(file.try_lock(), Err(TryLockError::WouldBlock));
        while File::open(&self.0).is_ok_and(is_held) {
            clock.sleep(POLL_INTERVAL).await;
        }
    }
}
