//! Keeps an agent from working for a cluster that is more than one release behind.
//!
//! Such managers accept any agent, and name the cluster's version only in their acknowledgements, which follow the first
//! assignments. So the first session ends at the first acknowledgement, and later ones wait for it.

use std::sync::atomic::Ordering;

use swarm_domain::Format;
use swarm_wire::node::ReportAck;

use super::{FromManager, ManagerSession, SessionEndReason, WELCOME_TIMEOUT};

impl ManagerSession<'_> {
    pub(super) fn check_cluster_version(&self, ack: &ReportAck) -> Result<(), SessionEndReason> {
        let checked = Format::reported(ack.format).check_supported();
        self.connector.is_cluster_old.store(checked.is_err(), Ordering::Relaxed);
        checked.map_err(SessionEndReason::OldCluster)
    }

    /// If the cluster was too old in the last session, finds out whether it still is. The session ends either way, since it has
    /// dropped the messages before the acknowledgement of Hello.
    pub(super) async fn refuse_known_old_cluster(&mut self) -> Result<(), SessionEndReason> {
        if !self.connector.is_cluster_old.load(Ordering::Relaxed) {
            return Ok(());
        }
        let clock = &self.connector.env.clock;
        loop {
            let next = clock.timeout(WELCOME_TIMEOUT, self.link.incoming.recv()).await;
            let next = next.map_err(|_| SessionEndReason::HandshakeTimeout)?;
            if let Some(FromManager::Ack(ack)) = next.ok_or(SessionEndReason::Closed)??.kind {
                self.check_cluster_version(&ack)?;
                return Err(SessionEndReason::ClusterUpgraded);
            }
        }
    }
}
