//! Deletes tracked connections that lead to tasks which are gone.

use super::OverlayHandle;
use super::desired::DesiredNetworkState;
use super::kernel::conntrack;
use super::kernel::conntrack::LocalAddresses;

impl OverlayHandle {
    /// Deletes the conntrack entries of tasks that no longer exist: at once, or after a short delay if a scan has just
    /// run.
    pub(super) async fn delete_stale_connections(
        &self,
        next: &DesiredNetworkState,
        before: &DesiredNetworkState,
    ) {
        let tasks = next.tasks.iter().flatten().map(|(_, addr)| *addr).collect();
        let nets: Vec<_> = next.segments.values().filter_map(|segment| segment.dual).collect();
        self.nets().clone_from(&nets);
        let (delta, local) =
            (next.delta_since(before), LocalAddresses { host: self.host_addresses(), tasks, nets });
        if !self.pending_scan().add(delta, local) {
            return;
        }
        self.scan_connections().await;
        let handle = self.clone();
        self.inner.scope.spawn("connections", async move {
            loop {
                handle.inner.env.clock.sleep(conntrack::MIN_SCAN_INTERVAL).await;
                if !handle.scan_connections().await {
                    return;
                }
            }
        });
    }

    /// Deletes the conntrack entries that have become stale through service changes since the last scan. Returns whether
    /// there were such changes.
    pub(super) async fn scan_connections(&self) -> bool {
        let Some(scan) = self.pending_scan().take() else { return false };
        let ended = self.inner.scope.blocking(move || (conntrack::delete_stale(&scan), scan)).await;
        match ended {
            Some((Ok(0), _)) | None => {}
            Some((Ok(count), _)) => {
                tracing::debug!(count, "deleted conntrack entries of removed tasks")
            }
            Some((Err(error), scan)) => {
                tracing::debug!(%error, "cannot delete stale conntrack entries");
                self.pending_scan().retry(scan);
            }
        }
        true
    }
}
