//! The file with the time of the last renewal that this node has granted.
//!
//! After a power failure, it shows that the source of a standby copy has not written since. It only dates a loss: a new watchdog
//! waits for a whole lease regardless, so no renewal waits for the disk.

use std::path::{Path, PathBuf};
use std::time::Duration;

use swarm_domain::Timestamp;
use swarm_env::{AsyncTaskScope, files};

use super::LeaseWatchdog;

/// Covers the renewals that a power failure keeps from reaching the disk.
const WRITE_DELAY: Duration = Duration::from_secs(2);

pub(crate) fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("lease-renewed")
}

pub(crate) fn read(path: &Path) -> Option<Timestamp> {
    let written = Timestamp(std::fs::read_to_string(path).ok()?.parse().ok()?);
    Some(written.after(WRITE_DELAY))
}

/// A time that cannot be written must not leave an earlier one behind.
fn write(path: &Path, time: Timestamp) {
    if files::replace(path, time.0.to_string().as_bytes()).is_err() {
        files::remove(path).ok();
    }
}

/// Records each renewal, and the start of a watchdog whose predecessor has left no record.
pub(super) async fn keep(watchdog: &LeaseWatchdog, path: &Path, scope: &AsyncTaskScope) {
    let mut grants = watchdog.grants.subscribe();
    let (clock, start) = (&watchdog.env.clock, path.to_owned());
    let now = clock.now();
    scope.blocking(move || read(&start).is_none().then(|| write(&start, now))).await;
    while grants.changed().await.is_ok() {
        let (path, now) = (path.to_owned(), clock.now());
        scope.blocking(move || write(&path, now)).await;
    }
}
