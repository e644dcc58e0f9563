//! Renews volume leases with their standby nodes, and grants those of other nodes.
//!
//! A node asks only while it has no news of the leader, so a healthy cluster has no such traffic and no promise to wait for. The
//! request goes through the overlay network, which firewalls and NAT let pass between all nodes, and uses mutual TLS.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::future::join_all;
use prost::Message as _;
use swarm_domain::NodeId;
use swarm_transport::{DirectTunnelConnector, Tunnel};
use swarm_wire::node::{VolumeLeaseGrant, VolumeLeaseRequest};

use super::LeaseWatchdog;
use super::config::LeasePeer;

/// The timeout of one request to a standby node, including its connection.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The pause between two requests to the standby nodes, and between two attempts to listen.
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl LeaseWatchdog {
    pub(super) async fn renew_leases(&self) {
        let clock = &self.env.clock;
        loop {
            let due = self.state().table.due_renewals(clock.instant());
            if due.is_empty() {
                self.renewal_due.notified().await;
                continue;
            }
            let requests = due.into_iter().map(|(standby, request)| {
                clock.timeout(REQUEST_TIMEOUT, self.renew(standby, request))
            });
            tokio::join!(join_all(requests), clock.sleep(RETRY_DELAY));
        }
    }

    async fn renew(&self, standby: LeasePeer, request: VolumeLeaseRequest) -> Option<()> {
        let clock = &self.env.clock;
        let asked_at = clock.instant();
        let connector = self.connector.borrow().clone()?;
        let mut tunnel = connector.connect(standby.addr?, standby.node).await.ok()?;
        tunnel.to.send(request.encode_to_vec().into()).await.ok()?;
        let grant = VolumeLeaseGrant::decode(tunnel.from.next().await.ok()??).ok()?;
        for volume in grant.volumes.iter().filter(|it| request.volumes.contains(it)) {
            self.state().table.renew(volume, standby.node, asked_at, clock.instant());
        }
        self.enforce();
        Some(())
    }

    /// Listens for as long as this node is a standby node.
    pub(super) async fn grant_leases(&self) {
        let mut requests = self.requests.subscribe();
        let mut connectors = self.connector.subscribe();
        let listener = || self.state().table.config.listener;
        loop {
            let addr = listener();
            let connector = connectors.borrow_and_update().clone();
            let serve = async {
                let Some((addr, connector)) = addr.zip(connector) else {
                    return std::future::pending().await;
                };
                let Err(error) = self.serve(addr, &connector).await;
                // The address is missing until the overlay network is set up.
                if error.kind() != io::ErrorKind::AddrNotAvailable {
                    self.state().table.listener_error = Some(format!("{addr}: {error}"));
                }
                self.env.clock.sleep(RETRY_DELAY).await;
            };
            tokio::select! {
                biased;
                () = async { while listener() == addr && requests.changed().await.is_ok() {} } => {}
                _ = connectors.changed() => {}
                () = serve => {}
            }
        }
    }

    async fn serve(&self, addr: SocketAddr, connector: &DirectTunnelConnector) -> io::Result<!> {
        let listener = connector.listen_at(addr).await?;
        self.state().table.listener_error = None;
        loop {
            let (source, tunnel) = listener.accept(|from| self.source_at(from)).await?;
            self.env.clock.timeout(REQUEST_TIMEOUT, self.respond(source, tunnel)).await.ok();
        }
    }

    fn source_at(&self, from: IpAddr) -> Option<NodeId> {
        let state = self.state();
        let mut sources = state.table.config.granted.values().map(|it| it.source);
        sources.find(|it| it.addr.is_some_and(|addr| addr.ip() == from)).map(|it| it.node)
    }

    async fn respond(&self, source: NodeId, mut tunnel: Tunnel) -> Option<()> {
        let request = VolumeLeaseRequest::decode(tunnel.from.next().await.ok()??).ok()?;
        let clock = &self.env.clock;
        let volumes = self.state().table.grant(source, request, clock.instant(), clock.now());
        self.grants.send_if_modified(|()| !volumes.is_empty());
        tunnel.to.send(VolumeLeaseGrant { volumes }.encode_to_vec().into()).await.ok()
    }
}
