//! The agent's interface to the overlay network, so that tests and the simulation can replace the kernel.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};

use async_trait::async_trait;
use swarm_domain::network::tunnel::TunnelEndpoint;
use swarm_domain::{AssignmentSet, ServiceId, TaskId};
use swarm_overlay::{NetworkApplyReport, NetworkReconcileScope, RejectedFlow};
use tokio::net::TcpSocket;

/// The TCP port to which probes connect: the DNS port of the other node's gateway, which accepts connections from its
/// network.
const DNS_PORT: u16 = 53;

/// The result of one probe of another node through the overlay network.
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
    /// cannot serve requests, according to `local`, are left out of load balancing. The bridges must exist already.
    ///
    /// # Errors
    /// A message for users; all changes that were possible have been applied.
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
    ///
    /// # Errors
    /// The same errors as [`Self::apply`].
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
        // The address exists only while the network's bridge does, so no connection takes the host's default route.
        let bound =
            TcpSocket::new_v4().and_then(|socket| socket.bind((own, 0).into()).map(|()| socket));
        let Ok(socket) = bound else { return ProbeOutcome::NotSent };
        match socket.connect((other, DNS_PORT).into()).await {
            // A refusal also comes from the other host, whose daemon is only restarting.
            Err(error) if error.kind() != ErrorKind::ConnectionRefused => ProbeOutcome::NoResponse,
            Ok(_) | Err(_) => ProbeOutcome::Response,
        }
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
