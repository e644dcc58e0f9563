//! The agent's interface to the overlay network, so that tests and the simulation can replace the kernel.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};

use async_trait::async_trait;
use swarm_domain::network::tunnel::TunnelEndpoint;
use swarm_domain::{AssignmentSet, ServiceId, TaskId};
use swarm_overlay::{NetworkApplyReport, NetworkReconcileScope, RejectedFlow};

/// The result of one probe of another node or of a task through the overlay network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeOutcome {
    /// The other host has responded.
    Response,
    /// The other host has not responded.
    NoResponse,
    /// No probe was sent, because this node has not set up the overlay network.
    NotSent,
}

/// The agent's interface to the overlay network between nodes.
#[async_trait]
pub trait OverlayDriver: Send + Sync + Debug {
    /// Reconciles the overlay tunnels and firewall rules with this node's assignments (`set`). Tasks on this node that
    /// cannot serve requests, according to `local`, are left out of load balancing. The bridges must exist already. Fails with
    /// a message for users; all changes that were possible have been applied.
    async fn apply(
        &self,
        set: &AssignmentSet,
        local: &BTreeMap<TaskId, bool>,
        view: NetworkReconcileScope,
    ) -> Result<NetworkApplyReport, swarm_overlay::Error>;

    /// Prepares the host for the first network with IPv6 addresses, before the engine creates it.
    fn expect_ipv6(&self) {}

    /// Completes when another program has changed the network or drops client traffic, with the scope of the reconciliation
    /// that this needs. Cancel-safe.
    async fn drift(&self) -> NetworkReconcileScope {
        std::future::pending().await
    }

    /// Stops expecting the firewall rules that the engine had, because it restarts.
    async fn forget_engine_rules(&self) {}

    /// The VXLAN identifiers of the overlay networks in which the last reconciliation found containers whose IP addresses
    /// the overlay driver has not recorded yet.
    fn networks_with_unknown_containers(&self) -> BTreeSet<u32> {
        BTreeSet::new()
    }

    /// Records the IP addresses of a network's containers, by MAC address.
    fn learn(&self, _vni: u32, _containers: BTreeMap<[u8; 6], Ipv4Addr>) {}

    /// The addresses of this host's interfaces, without those of containers' networks.
    fn addresses(&self) -> BTreeSet<IpAddr> {
        BTreeSet::new()
    }

    /// This node's tunnel endpoint for encrypted networks, if it supports them.
    fn tunnel(&self) -> Option<TunnelEndpoint> {
        None
    }

    /// Probes another node's gateway from this node's gateway in the same overlay network. Waits without a limit.
    async fn probe_gateway(&self, _own: Ipv4Addr, _other: Ipv4Addr) -> ProbeOutcome {
        ProbeOutcome::NotSent
    }

    /// Probes a task in the same way. It responds while its container exists, unless its node knows that it is not ready.
    async fn probe_task(&self, _own: Ipv4Addr, _task: Ipv4Addr) -> ProbeOutcome {
        ProbeOutcome::Response
    }

    /// The overlay addresses on other nodes to which this node has sent a new connection in the last seconds.
    fn addresses_in_use(&self) -> BTreeSet<Ipv4Addr> {
        BTreeSet::new()
    }

    /// MTU of containers on a node with this address.
    fn mtu(&self, local: IpAddr) -> u32;

    /// Number of connections that this node has forwarded to each service so far. Blocks for a
    /// moment.
    fn forwarded_connections(&self) -> BTreeMap<ServiceId, u64> {
        BTreeMap::new()
    }

    /// Number of tracked connections to the given addresses, by source and destination. Blocks for
    /// a moment.
    fn tracked_connections(
        &self,
        _to: &BTreeSet<Ipv4Addr>,
    ) -> BTreeMap<(Ipv4Addr, SocketAddrV4), u64> {
        BTreeMap::new()
    }

    /// The packets that the network policy has denied in the last hour. Blocks for a moment.
    fn denied_packets(&self) -> BTreeMap<RejectedFlow, u64> {
        BTreeMap::new()
    }

    /// Removes all tunnels and rules of the cluster.
    async fn teardown(&self) -> Result<(), swarm_overlay::Error>;
}

#[async_trait]
impl OverlayDriver for swarm_overlay::OverlayHandle {
    async fn apply(
        &self,
        set: &AssignmentSet,
        local: &BTreeMap<TaskId, bool>,
        depth: NetworkReconcileScope,
    ) -> Result<NetworkApplyReport, swarm_overlay::Error> {
        Self::apply(self, set, local, depth).await
    }

    fn expect_ipv6(&self) {
        Self::expect_ipv6(self);
    }

    async fn probe_gateway(&self, own: Ipv4Addr, other: Ipv4Addr) -> ProbeOutcome {
        self.ping(own, other).await.map_or(ProbeOutcome::NotSent, |()| ProbeOutcome::Response)
    }

    async fn probe_task(&self, own: Ipv4Addr, task: Ipv4Addr) -> ProbeOutcome {
        self.probe_gateway(own, task).await
    }

    fn addresses_in_use(&self) -> BTreeSet<Ipv4Addr> {
        Self::addresses_in_use(self)
    }

    async fn drift(&self) -> NetworkReconcileScope {
        Self::drift(self).await
    }

    async fn forget_engine_rules(&self) {
        Self::forget_engine_rules(self).await;
    }

    fn networks_with_unknown_containers(&self) -> BTreeSet<u32> {
        Self::unresolved_vnis(self)
    }

    fn learn(&self, vni: u32, containers: BTreeMap<[u8; 6], Ipv4Addr>) {
        Self::set_container_addresses(self, vni, containers);
    }

    fn addresses(&self) -> BTreeSet<IpAddr> {
        Self::addresses(self)
    }

    fn tunnel(&self) -> Option<TunnelEndpoint> {
        Some(Self::tunnel(self))
    }

    fn mtu(&self, local: IpAddr) -> u32 {
        Self::mtu(self, local)
    }

    fn forwarded_connections(&self) -> BTreeMap<ServiceId, u64> {
        Self::connections_by_service(self)
    }

    fn denied_packets(&self) -> BTreeMap<RejectedFlow, u64> {
        Self::refused(self)
    }

    fn tracked_connections(
        &self,
        to: &BTreeSet<Ipv4Addr>,
    ) -> BTreeMap<(Ipv4Addr, SocketAddrV4), u64> {
        Self::connections_to(self, to)
    }

    async fn teardown(&self) -> Result<(), swarm_overlay::Error> {
        Self::teardown(self).await
    }
}
