//! Renews the leases of the volumes whose standby copies this node keeps, and reports when those copies may take over.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use prost::Message as _;
use swarm_domain::volume::lease::VolumeLease;
use swarm_domain::{AssignmentSet, NodeId};
use swarm_env::LogThrottle;
use swarm_transport::Tunnel;
use swarm_wire::node::{VolumeLeaseGrant, VolumeLeaseRequest};

use super::promises::Promises;
use super::{REQUEST_TIMEOUT, TICK, address_of};
use crate::AgentHandle;
use crate::connectivity::peers;

/// The pause between two attempts to listen, and between two probes of a source that is down.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The grantor of the leases for which this node is the standby node.
#[derive(Debug)]
pub(super) struct LeaseGrantor {
    agent: AgentHandle,
    promises: Mutex<Promises>,
    /// The sources that the managers regard as down, and whose hosts do not respond to this node either.
    dead: Mutex<BTreeSet<NodeId>>,
}

impl LeaseGrantor {
    pub(super) fn new(agent: AgentHandle) -> Self {
        let promises = Mutex::new(Promises::new(agent.settings.timing.volume_lease_expiry()));
        let grantor = Self { agent, promises, dead: Mutex::default() };
        // The previous agent process may have renewed any of them a moment ago.
        let clock = &grantor.agent.deps.env.clock;
        for lease in grantor.granted(&grantor.assignments()) {
            grantor.promises().grant(&lease.volume, clock.instant(), clock.now());
        }
        grantor.publish();
        grantor
    }

    pub(super) async fn run(self) {
        tokio::join!(self.listen(), self.watch_deadlines(), self.probe_sources());
    }

    fn promises(&self) -> MutexGuard<'_, Promises> {
        self.promises.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn assignments(&self) -> Arc<AssignmentSet> {
        Arc::clone(&self.agent.shared.assignments.borrow())
    }

    fn granted<'s>(&self, set: &'s AssignmentSet) -> Vec<&'s VolumeLease> {
        set.volume_leases()
            .map(Arc::as_ref)
            .filter(|it| it.standby == Some(self.agent.settings.node))
            .collect()
    }

    fn lost_sources(&self, set: &AssignmentSet) -> BTreeSet<NodeId> {
        self.granted(set).iter().filter(|it| it.is_source_down).map(|it| it.source).collect()
    }

    fn publish(&self) {
        let set = self.assignments();
        let now = self.agent.deps.env.clock.instant();
        let mut promises = self.promises();
        let expired = promises.report(
            &self.granted(&set),
            &self.dead.lock().unwrap_or_else(PoisonError::into_inner),
            now,
        );
        self.agent.edit_volume_leases(|it| {
            it.promised = promises.outstanding(now);
            it.expired = expired;
        });
    }

    async fn watch_deadlines(&self) {
        let shared = &self.agent.shared;
        let mut sets = shared.assignments.subscribe();
        let mut published = shared.volume_leases.subscribe();
        loop {
            self.publish();
            let has_deadline = !published.borrow_and_update().promised.is_empty();
            tokio::select! {
                biased;
                _ = sets.changed() => {}
                _ = published.changed() => {}
                () = self.agent.deps.env.clock.sleep(TICK), if has_deadline => {}
            }
        }
    }

    async fn probe_sources(&self) {
        let deps = &self.agent.deps;
        let mut sets = self.agent.shared.assignments.subscribe();
        loop {
            let set = self.assignments();
            let lost = self.lost_sources(&set);
            let paths = peers::paths_to(&set, self.agent.settings.node, &lost);
            let alive =
                peers::responding(&deps.env, &*deps.overlay, &paths, peers::PROBE_TIMEOUT).await;
            *self.dead.lock().unwrap_or_else(PoisonError::into_inner) = &lost - &alive;
            self.publish();
            match lost.is_empty() {
                true => drop(sets.wait_for(|set| !self.lost_sources(set).is_empty()).await),
                false => deps.env.clock.sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Listens for as long as this node is a standby node.
    async fn listen(&self) {
        let mut sets = self.agent.shared.assignments.subscribe();
        let own = |set: &AssignmentSet| {
            address_of(set, self.granted(set).first()?, self.agent.settings.node)
        };
        loop {
            let addr = own(&self.assignments());
            tokio::select! {
                biased;
                () = async { drop(sets.wait_for(|set| own(set) != addr).await) } => {}
                () = self.serve(addr) => {}
            }
        }
    }

    async fn serve(&self, addr: Option<SocketAddr>) {
        let Some((addr, direct)) = addr.zip(self.agent.deps.link.direct()) else {
            return std::future::pending().await;
        };
        let clock = &self.agent.deps.env.clock;
        let mut failures = LogThrottle::default();
        loop {
            let served: std::io::Result<()> = async {
                let listener = direct.listen_at(addr).await?;
                loop {
                    let (source, tunnel) = listener.accept(|from| self.source_at(from)).await?;
                    clock.timeout(REQUEST_TIMEOUT, self.respond(source, tunnel)).await.ok();
                }
            }
            .await;
            // The address is missing until the overlay network is set up.
            let error = served.err().filter(|it| it.kind() != std::io::ErrorKind::AddrNotAvailable);
            if let Some(error) = error.filter(|_| failures.record(clock.instant()).is_some()) {
                tracing::warn!(%addr, %error, "cannot renew the leases of volumes: their services pause while the managers are away");
            }
            clock.sleep(RETRY_DELAY).await;
        }
    }

    fn source_at(&self, from: IpAddr) -> Option<NodeId> {
        let set = self.assignments();
        let is_there = |it: &&VolumeLease| {
            address_of(&set, it, it.source).is_some_and(|addr| addr.ip() == from)
        };
        self.granted(&set).into_iter().find(is_there).map(|it| it.source)
    }

    async fn respond(&self, source: NodeId, mut tunnel: Tunnel) -> Option<()> {
        let VolumeLeaseRequest { mut volumes, release } =
            VolumeLeaseRequest::decode(tunnel.from.next().await.ok()??).ok()?;
        let set = self.assignments();
        let clock = &self.agent.deps.env.clock;
        let granted = self.granted(&set);
        volumes
            .retain(|volume| granted.iter().any(|it| it.source == source && it.volume == *volume));
        if release {
            volumes.drain(..).for_each(|volume| self.promises().release(&volume, clock.instant()));
        }
        volumes.retain(|volume| self.promises().grant(volume, clock.instant(), clock.now()));
        // The task runners must know of the promise before the source does.
        self.publish();
        tunnel.to.send(VolumeLeaseGrant { volumes }.encode_to_vec().into()).await.ok()
    }
}
