//! The daemon's part in the leases of at-most-once tasks and their volumes (`domain/volume/lease`).
//!
//! The leases themselves are kept by another process (`lease_watchdog`). `supervisor` keeps that running, sends it the
//! configuration (`config`), and publishes its decisions to the task runners and the managers.

mod config;
mod hung_disk;
mod lost_sources;
mod shutdown;
mod supervisor;
mod suspension;

use std::sync::Arc;

use super::AgentHandle;
use super::shared_state::VolumeLeases;

impl AgentHandle {
    /// Publishes the leases that follow from the journal, and then keeps them up to date. No task runner may exist yet.
    pub(super) async fn spawn_volume_leases(&self) {
        let (lost, lost_sources) = tokio::sync::watch::channel([].into());
        let supervisor = supervisor::WatchdogSupervisor::start(self.clone(), lost_sources).await;
        // Tasks need their leases while they stop, which is after `work` has ended.
        self.scope.spawn("lease watchdog", supervisor.run());
        self.work.spawn("volume disk probes", hung_disk::run(self.clone()));
        self.work.spawn("lease source probes", lost_sources::run(self.clone(), lost));
    }

    fn edit_volume_leases(&self, edit: impl FnOnce(&mut VolumeLeases)) {
        self.shared.volume_leases.send_if_modified(|known| {
            let before = Arc::clone(known);
            edit(Arc::make_mut(known));
            before != *known
        });
    }
}
