//! Tracks whether other hosts can reach this leader, that is, whether its host still holds its advertised address.
//!
//! DHCP or a restart of the network may remove or replace the address. The leader may keep leading nevertheless, as it
//! opens the connections to its followers itself. But neither agents nor other managers can connect to it until they
//! learn its new address, so their missing heartbeats mean nothing.

use std::net::IpAddr;

use swarm_domain::cluster::timing::Timing;
use swarm_env::Env;
use swarm_raft::RaftMembershipStatus;

/// Tracks whether this manager's address in the Raft configuration is still assigned to this host.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeaderAddress {
    pub(super) addr: Option<IpAddr>,
    pub(super) is_held: bool,
}

impl LeaderAddress {
    pub(super) fn of(group: &RaftMembershipStatus, env: &Env) -> Self {
        let known = group.me.and_then(|me| group.addrs.get(&me));
        let addr = known.map(|(_, addr)| addr.ip());
        Self { addr, is_held: addr.is_none_or(|addr| env.machine.has_address(addr)) }
    }

    /// Completes when this host loses or regains the IP address that the Raft configuration lists for it. Polls at the
    /// agents' heartbeat interval, so that the leader notices before the nodes' liveness leases expire.
    pub(super) async fn changed(self, env: &Env, timing: &Timing) {
        let Some(addr) = self.addr else { return std::future::pending().await };
        while env.machine.has_address(addr) == self.is_held {
            env.clock.tick(timing.agent_heartbeat).await;
        }
    }
}
