//! This node's part in volume leases (`domain/volume/lease`).
//!
//! ```text
//!   leader ── acknowledges heartbeats ──▶ holder ◀── renews, when asked ── grantor (standby node)
//!                                           │                                 │
//!                              pauses the volume's writers      starts no task on its copy meanwhile
//! ```
//!
//! The holder asks only while the leader is silent, so a healthy cluster has no such traffic and no promise to wait for. The
//! request goes through the overlay network, which firewalls and NAT let pass between all nodes, and uses mutual TLS.

mod grantor;
mod holder;
mod promises;
mod shutdown;
mod state;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::volume::lease::{LEASE_PORT, VolumeLease};
use swarm_domain::{AssignmentSet, NodeId};

use super::AgentHandle;
use super::shared_state::VolumeLeases;

/// How often the holder and the grantor check their deadlines, if they have any.
const TICK: Duration = Duration::from_millis(200);
/// The timeout of one request to a standby node, including its connection.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(1_500);

impl AgentHandle {
    /// Publishes the leases that follow from the journal, and then keeps them up to date. No task runner may exist yet.
    pub(super) fn spawn_volume_leases(&self) {
        self.work.spawn("lease holder", holder::LeaseHolder::new(self.clone()).run());
        self.work.spawn("lease grantor", grantor::LeaseGrantor::new(self.clone()).run());
    }

    fn edit_volume_leases(&self, edit: impl FnOnce(&mut VolumeLeases)) {
        self.shared.volume_leases.send_if_modified(|known| {
            let before = Arc::clone(known);
            edit(Arc::make_mut(known));
            before != *known
        });
    }
}

/// The address at which a node grants a lease, and from which it asks for one.
fn address_of(set: &AssignmentSet, lease: &VolumeLease, node: NodeId) -> Option<SocketAddr> {
    set.network_node(lease.network, node).map(|it| (it.gateway, LEASE_PORT).into())
}
