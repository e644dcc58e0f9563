//! Keeps track of the leases of this node's volumes, and asks their standby nodes for renewals while the leader is silent.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use prost::Message as _;
use swarm_domain::task::PauseReason;
use swarm_domain::volume::lease::VolumeLease;
use swarm_domain::{AssignmentSet, NodeId, TaskState, TaskStatus};
use swarm_env::Instant;
use swarm_wire::node::{VolumeLeaseGrant, VolumeLeaseRequest};

use super::state::HeldLease;
use super::{REQUEST_TIMEOUT, TICK, address_of};
use crate::shared_state::{ClusterLeaveProgress, LeaseState, SharedState};
use crate::{AgentHandle, fencing};

/// The standby node is asked once less than this is left of the leader's renewal.
const RENEWAL_MARGIN: Duration = Duration::from_secs(6);
/// The pause between two requests to the standby nodes.
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);

/// The holder of this node's volume leases.
#[derive(Debug)]
pub(super) struct LeaseHolder {
    agent: AgentHandle,
    /// The end of the last renewal that the leader gave to a previous agent process.
    inherited_until: Instant,
    leases: Mutex<BTreeMap<String, HeldLease>>,
}

/// The statuses of the tasks that write to a volume, and have started and not ended.
pub(super) fn writers(shared: &SharedState, set: &AssignmentSet, volume: &str) -> Vec<TaskStatus> {
    let statuses = set.tasks().filter_map(|task| {
        let spec = &set.spec(task.service, task.spec).filter(|it| it.spec.is_once())?.spec;
        shared.status(task.id).filter(|_| spec.written_volumes(task.slot).any(|it| it == volume))
    });
    statuses.filter(|it| (TaskState::Starting..=TaskState::Running).contains(&it.state)).collect()
}

impl LeaseHolder {
    pub(super) fn new(agent: AgentHandle) -> Self {
        let env = &agent.deps.env;
        let settings = &agent.settings;
        let left = settings
            .timing
            .volume_lease
            .saturating_sub(fencing::time_since_last_ack(env, settings));
        let holder = Self {
            inherited_until: env.clock.instant().after(left),
            leases: Mutex::default(),
            agent,
        };
        holder.publish();
        holder
    }

    pub(super) async fn run(self) {
        tokio::join!(self.watch_deadlines(), self.renew_with_standby_nodes());
    }

    fn leases(&self) -> MutexGuard<'_, BTreeMap<String, HeldLease>> {
        self.leases.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn leader_until(&self) -> Instant {
        let acked =
            Some(*self.agent.shared.acked_heartbeat.borrow()).filter(|it| *it > Instant::default());
        acked.map_or(self.inherited_until, |it| it.after(self.agent.settings.timing.volume_lease))
    }

    fn own<'s>(
        &self,
        set: &'s AssignmentSet,
    ) -> impl Iterator<Item = &'s Arc<VolumeLease>> + use<'s> {
        let node = self.agent.settings.node;
        set.volume_leases().filter(move |it| it.source == node)
    }

    async fn watch_deadlines(&self) {
        let mut sets = self.agent.shared.assignments.subscribe();
        loop {
            self.publish();
            let pause = if self.leases().is_empty() { Duration::MAX } else { TICK };
            self.agent.deps.env.clock.timeout(pause, sets.changed()).await.ok();
        }
    }

    /// Advances all leases, and tells the task runners.
    fn publish(&self) {
        let shared = &self.agent.shared;
        let set = Arc::clone(&shared.assignments.borrow());
        let now = self.agent.deps.env.clock.instant();
        let leader_until = self.leader_until();
        let is_leaving = *shared.leaving.borrow() != ClusterLeaveProgress::NotLeaving;
        let least = if is_leaving { LeaseState::Released } else { LeaseState::Valid };
        let mut leases = self.leases();
        let mut before = std::mem::take(&mut *leases);
        let mut held = BTreeMap::new();
        for lease in self.own(&set) {
            let mut state = LeaseState::Valid;
            if lease.standby.is_some() {
                let writers = writers(shared, &set, &lease.volume);
                let was_fenced =
                    writers.iter().any(|it| it.pause_reason() == Some(PauseReason::LeaseExpired));
                let first = || {
                    HeldLease::new(if was_fenced { LeaseState::Expired } else { LeaseState::Valid })
                };
                let mut known = before.remove(&lease.volume).unwrap_or_else(first);
                known.advance(now, leader_until, writers.len());
                leases.insert(lease.volume.clone(), known);
                state = known.state.max(least);
            }
            held.insert(lease.volume.clone(), (lease.mode(), state));
        }
        self.agent.edit_volume_leases(|it| it.held = held);
    }

    async fn renew_with_standby_nodes(&self) {
        let clock = &self.agent.deps.env.clock;
        let mut published = self.agent.shared.volume_leases.subscribe();
        loop {
            join_all(
                self.due_requests()
                    .into_iter()
                    .map(|((node, addr), request)| self.renew(node, addr, request)),
            )
            .await;
            let pause = if self.leases().is_empty() { Duration::MAX } else { REQUEST_INTERVAL };
            clock.timeout(pause, published.changed()).await.ok();
        }
    }

    fn due_requests(&self) -> BTreeMap<(NodeId, SocketAddr), VolumeLeaseRequest> {
        let shared = &self.agent.shared;
        let set = Arc::clone(&shared.assignments.borrow());
        let is_leader_late =
            self.leader_until().since(self.agent.deps.env.clock.instant()) < RENEWAL_MARGIN;
        // A node whose disk hangs lets its leases expire, and then gives them up, although its host responds.
        let release = *shared.is_disk_hanging.borrow();
        let mut requests: BTreeMap<_, VolumeLeaseRequest> = BTreeMap::new();
        for lease in self.own(&set) {
            let Some(to) = lease.standby.and_then(|it| Some((it, address_of(&set, lease, it)?)))
            else {
                continue;
            };
            let has_expired =
                self.leases().get(&lease.volume).is_some_and(|it| it.state >= LeaseState::Expired);
            let is_due = has_expired || is_leader_late && !release;
            if is_due && (release || !writers(shared, &set, &lease.volume).is_empty()) {
                let request = requests
                    .entry(to)
                    .or_insert_with(|| VolumeLeaseRequest { volumes: Vec::new(), release });
                request.volumes.push(lease.volume.clone());
            }
        }
        requests
    }

    async fn renew(&self, node: NodeId, addr: SocketAddr, request: VolumeLeaseRequest) {
        let clock = &self.agent.deps.env.clock;
        let until = clock.instant().after(self.agent.settings.timing.volume_lease);
        let exchange = async {
            let mut tunnel = self.agent.deps.link.direct()?.connect(addr, node).await.ok()?;
            tunnel.to.send(request.encode_to_vec().into()).await.ok()?;
            VolumeLeaseGrant::decode(tunnel.from.next().await.ok()??).ok()
        };
        let Ok(Some(grant)) = clock.timeout(REQUEST_TIMEOUT, exchange).await else {
            return tracing::debug!(node.id = %node, "the standby node has not renewed the leases of volumes");
        };
        for volume in grant.volumes.iter().filter(|it| request.volumes.contains(it)) {
            self.leases().entry(volume.clone()).and_modify(|it| it.grant(until, clock.instant()));
        }
        self.publish();
    }
}
