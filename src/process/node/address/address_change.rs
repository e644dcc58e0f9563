//! Handles a change of the host's address (a new DHCP lease, another network). The node detects it, notifies the managers
//! with its existing certificate, and keeps running; containers, DNS records and the Raft log are unaffected.
//!
//! Two steps repeat until neither has anything to do: the membership record is updated to the host's address, and the
//! cluster state is updated to the record. So a crash in between, or unreachable managers, only delay the change.
//! `address` decides which address replaces the old one. A public address of one-to-one NAT cannot be observed on the host,
//! so only the user changes it.
//!
//! `swarm node advertise` fails if the cluster has not recorded the address after 10 s. If the node reaches no leader, it only
//! warns, and the address is recorded later.
//!
//! A node follows its host's address if there is exactly one candidate to replace the old one. The managers' addresses are in the
//! replicated state, and Raft's own member list follows it. A quorum must stay reachable at the known addresses.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use swarm_api::{AdvertiseRequest, NodeControlError};
use swarm_domain::NodeId;
use swarm_env::{AsyncTaskScope, Instant, LogThrottle};
use swarm_health::LocalNodeStatus;

use super::{AdvertisedAddress, AdvertisedInterface};
use crate::address;
use crate::manager::ManagerStartMode;
use crate::membership::{NodeHandle, RunningNode};
use crate::worker::RunningWorker;

/// The interval of checks of the host's addresses.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How long a request for another address waits for the cluster state to record it.
const RECORD_TIMEOUT: Duration = Duration::from_secs(10);

/// An IP address that may replace the lost advertised address, and the time at which it was first seen on the host.
type AddressCandidate = (IpAddr, Instant);

impl RunningNode {
    /// Whether the managers have refused this host because another one is connected as the same node.
    pub(crate) fn is_clone(&self) -> bool {
        self.worker.as_ref().is_some_and(|it| it.agent().is_duplicate())
    }

    /// Returns the address of a manager as recorded in this node's copy of the cluster state.
    fn recorded_manager_address(&self, node: NodeId) -> Option<SocketAddr> {
        let view = self.manager.as_ref()?.store().view();
        Some(view.node(node)?.manager?.addr)
    }
}

impl NodeHandle {
    /// Watches the host's address for as long as this node is in a cluster.
    pub(crate) fn watch_address(&self, scope: &AsyncTaskScope) {
        let node = self.clone();
        scope.spawn("address", async move {
            let (mut interface, mut next, mut failures) = (None, None, LogThrottle::default());
            loop {
                let clock = &node.inner.env.clock;
                clock.tick(POLL_INTERVAL).await;
                next = node.check_address(&mut interface, next).await;
                if let Err(error) = node.report_address().await
                    && let Some(times) = failures.record(clock.instant())
                {
                    let error = format!("{error:#}");
                    tracing::warn!(
                        error,
                        times,
                        "cannot report this node's new address to the managers; retrying"
                    );
                }
            }
        });
    }

    /// Checks whether the host still has the advertised IP address that is stored in `node.json`. If not, switches to a
    /// replacement address once that has been stable for long enough. Returns the candidate address that has not been
    /// stable for long enough yet, if any.
    async fn check_address(
        &self,
        interface: &mut Option<AdvertisedInterface>,
        next: Option<AddressCandidate>,
    ) -> Option<AddressCandidate> {
        // A held lock means that a larger change of the node is under way; this check waits for the
        // next round.
        let mut slot = self.inner.running.try_lock().ok()?;
        let running = slot.as_mut()?;
        let before = running.record.advertised();
        let lost = before.own_ip();
        let host = address::host_addresses().ok()?;
        if lost.is_loopback() {
            return None;
        }
        if let Some(now) = AdvertisedInterface::of(lost, &host) {
            if running.record.interface != now.interface {
                running.record.interface.clone_from(&now.interface);
                self.save(running);
            }
            *interface = Some(now);
            return None;
        }
        let known =
            interface.clone().unwrap_or_else(|| AdvertisedInterface::on(&running.record.interface));
        let (found, stable_for) = known.replacement_address(lost, &host)?;
        let now = self.inner.env.clock.instant();
        let next = next.filter(|(addr, _)| *addr == found).unwrap_or((found, now));
        if now.since(next.1) < stable_for {
            return Some(next);
        }
        tracing::warn!(from = %lost, to = %found, "this host's address has changed");
        let moved = match before.local {
            Some(_) => AdvertisedAddress { local: Some(found), ..before },
            None => {
                AdvertisedAddress { addr: SocketAddr::new(found, before.addr.port()), local: None }
            }
        };
        self.relocate(running, moved).await;
        None
    }

    /// Makes this node advertise another address, given as `--advertise-addr` takes it. An address that the host lacks is
    /// taken to be translated to the host's current one. Waits until the cluster state has the address, and returns
    /// whether it has.
    pub(crate) async fn advertise(
        &self,
        request: &AdvertiseRequest,
    ) -> Result<bool, NodeControlError> {
        let invalid = |error: address::AddressError| NodeControlError::Invalid(error.to_string());
        let mut slot = self.lock_running().await;
        let running = slot.as_mut().ok_or(NodeControlError::NotInSwarm)?;
        let own =
            SocketAddr::new(running.record.advertised().own_ip(), running.record.advertise.port());
        let to =
            address::advertise(&request.address, &address::host_addresses().map_err(invalid)?, own)
                .map_err(invalid)?;
        if let Some(local) = to
            .local
            .filter(|it| !request.is_forced && !address::is_usual_translation(to.addr.ip(), *it))
        {
            let ip = to.addr.ip();
            return Err(NodeControlError::Invalid(format!(
                "{ip} is not an address of this host: if one-to-one NAT maps it to {local}, pass --force"
            )));
        }
        tracing::info!(from = %running.record.advertise, to = %to.addr, "advertising another address");
        self.relocate(running, to).await;
        let node = running.record.node;
        let views = running.manager.as_ref().map(|it| it.store().watch());
        let committed = running.worker.as_ref().map(|it| it.agent().committed_address());
        // The report of the address needs the lock.
        drop(slot);
        let recorded = async {
            if let Some(mut views) = views {
                let has_address = views.wait_for(|view| {
                    view.node(node).is_none_or(|it| {
                        it.manager.is_none_or(|it| it.addr == to.addr)
                            && it.status.addr == Some(to.addr.ip())
                    })
                });
                drop(has_address.await);
            } else if let Some(mut committed) = committed {
                drop(committed.wait_for(|it| *it == Some(to.addr.ip())).await);
            }
        };
        if self.inner.env.clock.timeout(RECORD_TIMEOUT, recorded).await.is_ok() {
            return Ok(true);
        }
        check_unrecorded(&self.collect_vitals().local, to.addr.ip()).map(|()| false)
    }

    /// Stores this node's new advertised address in its membership record (`node.json`), and restarts the listeners on
    /// that address. The managers are notified later.
    pub(crate) async fn relocate(&self, running: &mut RunningNode, to: AdvertisedAddress) {
        let (before, now) = (running.record.advertised(), to.addr);
        (running.record.advertise, running.record.local) = (now, to.local);
        for manager in running.record.managers.iter_mut().filter(|it| **it == before.addr) {
            *manager = now;
        }
        let listened_there =
            running.record.listen.ip() == before.own_ip() && to.own_ip() != before.own_ip();
        if listened_there {
            running.record.listen.set_ip(to.own_ip());
        }
        self.save(running);
        if listened_there && running.manager.is_some() {
            self.stop_manager(running).await;
            if let Err(error) = self.start_manager(running, ManagerStartMode::Resume).await {
                running.start_error = format!("{error:#}");
                self.retry_manager_start(&running.scope);
            }
        } else if let Some(manager) = &mut running.manager {
            manager.on_address_changed(&running.channels, &running.record);
        }
        if let Some(agent) = running.worker.as_ref().map(RunningWorker::agent) {
            if running.manager.is_some() {
                agent.add_manager(now);
            }
            agent.set_address(now.ip(), to.local);
        }
        self.publish(running);
    }

    /// Gives this node new addresses for managers that it can no longer reach. An address is used only after the manager
    /// there has authenticated itself.
    pub(crate) async fn add_manager_addresses(
        &self,
        managers: &[String],
    ) -> Result<(), NodeControlError> {
        let invalid = |error: &dyn std::fmt::Display| NodeControlError::Invalid(error.to_string());
        let mut found = Vec::new();
        for text in managers {
            found.extend(swarm_transport::resolve(text).await.map_err(|error| invalid(&error))?);
        }
        let mut slot = self.lock_running().await;
        let running = slot.as_mut().ok_or(NodeControlError::NotInSwarm)?;
        let mut failure = NodeControlError::Invalid("a manager address is required".to_owned());
        let mut has_connected = false;
        for addr in found {
            let peer = match running.channels.identify(addr).await {
                Ok(peer) => peer.node,
                Err(error) => {
                    failure = NodeControlError::Unavailable(error.to_string());
                    continue;
                }
            };
            has_connected = true;
            if let Some(agent) = running.worker.as_ref().map(RunningWorker::agent) {
                agent.add_manager(addr);
            }
            if let Some(known) =
                running.recorded_manager_address(peer).filter(|known| *known != addr)
            {
                tracing::info!(node = %peer, from = %known, to = %addr, "a manager has a new address");
                running.manager_overrides.retain(|(node, _)| *node != peer);
                running
                    .manager_overrides
                    .push((peer, running.channels.override_address(known, addr)));
            }
        }
        if has_connected { Ok(()) } else { Err(failure) }
    }

    fn save(&self, running: &RunningNode) {
        if let Err(error) = running.record.save(&self.inner.settings.state_dir) {
            tracing::warn!(%error, "cannot save this node's address");
        }
    }

    /// Reports this manager's new address to the Raft group if the cluster state records a different one. Workers need no
    /// such report, because agents send their address with each session.
    async fn report_address(&self) -> anyhow::Result<()> {
        let (record, channels) = {
            let Ok(mut slot) = self.inner.running.try_lock() else { return Ok(()) };
            let Some(running) = slot.as_mut() else { return Ok(()) };
            let mut met = std::mem::take(&mut running.manager_overrides);
            met.retain(|(node, detour)| {
                running.recorded_manager_address(*node) == Some(detour.known())
            });
            running.manager_overrides = met;
            let known = running.recorded_manager_address(running.record.node);
            if running.is_clone() || known.is_none_or(|known| known == running.record.advertise) {
                return Ok(());
            }
            let mut record = running.record.clone();
            // This node's own manager is asked first, because it can find the leader at any address.
            record.managers = vec![record.advertise];
            record.managers.extend(running.managers());
            (record, running.channels.clone())
        };
        self.request_membership(&record, &channels).await.map(drop)
    }
}

/// Fails for an address that the cluster lacks although the node reaches a leader. Without a quorum the address is recorded
/// later, and changing it may be the way to regain one.
fn check_unrecorded(local: &LocalNodeStatus, addr: IpAddr) -> Result<(), NodeControlError> {
    // Managers without a leader end their sessions.
    if local.has_leader.or(local.is_connected) != Some(true) {
        return Ok(());
    }
    Err(NodeControlError::Unavailable(format!(
        "this node now advertises {addr}, but the cluster has not recorded that within {} s: the node keeps \
         trying; see its daemon's log",
        RECORD_TIMEOUT.as_secs()
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unrecorded_address_is_an_error_exactly_if_the_node_reaches_a_leader() {
        for (has_leader, is_connected, fails) in [
            (Some(true), Some(false), true),
            (Some(false), Some(true), false),
            (None, Some(true), true),
            (None, Some(false), false),
        ] {
            let local = LocalNodeStatus { has_leader, is_connected, ..LocalNodeStatus::default() };
            assert_eq!(
                check_unrecorded(&local, [192, 0, 2, 1].into()).is_err(),
                fails,
                "{local:?}"
            );
        }
    }
}
