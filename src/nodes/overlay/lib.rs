//! The overlay network between nodes: a full-L3 bridge per cluster network.
//!
//! ```text
//!   task ── veth ── ov<VNI> (the engine's bridge) ── vx<VNI> ══ UDP 4789 ══ the other nodes
//!                     │ proxy ARP for every address: all packets pass the host's IP layer
//!                     │ (isolation, DNS, virtual IPs, published ports)
//! ```
//!
//! Level-triggered: [`OverlayHandle::apply`] computes the network that a node must have (`desired`, `rules`), compares it with
//! the kernel's (`plan`, `netlink`, `nft`, `iptables`) and applies the difference. Changes of tasks alone are applied without
//! reading the kernel's state. Its notifications show what other programs change (`drift`, `ruleset_monitor`). No addresses are
//! learned from traffic and no tables are flushed; existing connections continue while the daemon is down. The engine creates
//! the bridges (`runtime`), the managers choose the addresses.

mod bridge;
pub mod checks;
mod connections;
mod counts;
mod desired;
mod difference;
mod drift;
mod error;
mod iptables;
mod kernel;
mod nft;
mod packet_deadline;
mod plan;
mod policy;
mod port_proxy;
mod probe;
mod program;
mod reconcile;
mod return_path;
mod rules;
mod ruleset_monitor;
mod underlay;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;

use checks::listeners;
use kernel::router_advertisements;
use nix::libc::NETLINK_ROUTE;
use parking_lot::{Mutex, MutexGuard};
use swarm_domain::network::DualStackSubnets;
use swarm_domain::network::rule::ProtectedDestinations;
use swarm_domain::network::tunnel::TunnelEndpoint;
use swarm_domain::node::TakenPorts;
use swarm_domain::{AssignmentSet, NodeId, TaskId};
use swarm_env::{AsyncTaskScope, Env};
use tokio::sync::watch;

use checks::firewall_check::FirewallCheck;
pub use checks::listeners::{other_tcp_listeners, tcp_listeners};
use desired::published::HostPort;
pub use desired::published::ReverseProxyPorts;
use desired::{DesiredNetworkState, LocalNetworkInputs, published};
pub use error::Error;
use iptables::EngineRules;
use kernel::conntrack::PendingConntrackScan;
use kernel::netlink::RouteSocket;
use kernel::nfnetlink::NetfilterSocket;
use kernel::notifications::Notifications;
use kernel::veth::{MacTable, VethPorts};
use nft::LoadedRuleset;
pub use packet_deadline::PacketDeadline;
use plan::{KernelNetworkInterface, KernelNetworkState};
pub use plan::{encryption_overhead, inner_mtu};
pub use policy::RejectedFlow;
pub use port_proxy::run as run_port_proxy;
use port_proxy::{PortProxy, PortProxyListenPorts};
use rules::RulesetFragmentKey;
use ruleset_monitor::RulesetMonitor;
use underlay::WireGuardManager;
pub use underlay::{run as run_tunnel, run_relay};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OverlaySettings {
    pub node: NodeId,
    /// The port of the DNS server, to which port 53 of this node's gateways is redirected.
    pub dns_port: u16,
    /// The ports of the reverse proxy; absent if the node has none.
    pub reverse_proxy: Option<ReverseProxyPorts>,
    /// The destinations that tasks can reach only if a network policy rule allows them explicitly.
    pub guarded: ProtectedDestinations,
    /// The directory that holds the key for encrypted networks until the host restarts.
    pub run_dir: PathBuf,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetworkApplyReport {
    /// The number of changes to interfaces, neighbour and forwarding entries, routes and sysctls, and to the overlay's
    /// rules in iptables chains.
    pub operations: usize,
    /// Whether the overlay's own nftables tables were changed.
    pub rules_loaded: bool,
    /// Published ports that are not open on this host, as other programs listen on them.
    pub taken: TakenPorts,
    /// A description of the firewall rules that block published ports on this host, and the remedy; empty if there are
    /// none.
    pub firewall_warning: String,
    /// Whether another program has removed the engine's firewall rules, without which the engine creates no network and
    /// publishes no port.
    pub are_engine_rules_removed: bool,
    /// The tasks that should receive requests, and whose network interface has disappeared.
    pub disconnected_tasks: BTreeSet<TaskId>,
}

/// How much of the node's actual network state a reconciliation ([`OverlayHandle::apply`]) reads from the kernel before
/// comparing it with the desired state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NetworkReconcileScope {
    /// Reads nothing from the kernel and relies on the network state that was last applied. This is used when no other
    /// program is expected to have changed anything.
    Memory,
    /// The network reconciliation reads only the containers' network interfaces from the kernel. This is used when a
    /// container has started.
    Containers,
    /// Reads the interfaces of containers, the kernel's network state, and the ports on which programs of the host
    /// listen.
    Kernel,
}

/// A handle that configures the node's overlay network from its assignments. Cheap to clone.
#[derive(Clone, Debug)]
pub struct OverlayHandle {
    inner: Arc<OverlayState>,
}

#[derive(Debug)]
struct OverlayState {
    settings: OverlaySettings,
    env: Env,
    scope: AsyncTaskScope,
    kernel: RouteSocket,
    link_changes: Notifications,
    ruleset_changes: RulesetMonitor,
    underlay: WireGuardManager,
    port_proxy: PortProxy,
    /// The network state that was last applied. The lock ensures that only one reconciliation runs at a time, since two
    /// would act on the same reading of the kernel's state. It is a Tokio mutex because it is held across awaits.
    state: tokio::sync::Mutex<AppliedNetworkState>,
    /// The MTUs of the host's interfaces by address, as last read from the kernel. Never locked for long.
    mtus: Mutex<BTreeMap<IpAddr, u32>>,
    /// The addresses of the host's interfaces, without those of containers' networks.
    outer: Mutex<BTreeSet<IpAddr>>,
    /// The networks whose tasks have IPv6 addresses, too. Never locked for long.
    nets: Mutex<Vec<DualStackSubnets>>,
    /// The IP addresses of containers by network and MAC address, as the container engine reported them. They are needed
    /// for containers whose address this node did not choose.
    mac_table: Mutex<MacTable>,
    /// The endpoint changes for which stale conntrack entries still have to be deleted. The lock is only held briefly.
    pending_scan: Mutex<PendingConntrackScan>,
    /// Reads the addresses that are in use, once per round of probes.
    set_reader: Mutex<NetfilterSocket>,
    applied: watch::Sender<AssignmentSet>,
}

/// The network state that was last applied to the kernel, and the data that was read from the host for it.
#[derive(Debug)]
struct AppliedNetworkState {
    desired: DesiredNetworkState,
    /// While the rules cannot be loaded, the state that they still implement, and to whose tasks connections may lead.
    before_failed_rules: Option<DesiredNetworkState>,
    loaded: LoadedRuleset,
    /// Whether the desired network state was applied to the kernel completely.
    is_fully_applied: bool,
    /// The published ports on which programs of the host listen.
    taken: BTreeSet<HostPort>,
    /// The ports on which the port proxy, a userspace proxy for IPv6 clients of published ports, listens.
    proxied: PortProxyListenPorts,
    /// The host-side veth interfaces of containers on the overlay's bridges.
    veth_ports: VethPorts,
    firewall_check: FirewallCheck,
    engine_rules: EngineRules,
    /// The overlay's interfaces, as they were last read.
    links: BTreeMap<String, KernelNetworkInterface>,
    /// The reconciliation that the kernel's notifications have called for since the last one of that scope began.
    drift: Option<NetworkReconcileScope>,
}

/// Opens the connection to the kernel and reads its state; changes nothing yet.
pub async fn start(
    settings: OverlaySettings,
    env: Env,
    scope: AsyncTaskScope,
) -> Result<OverlayHandle, Error> {
    let kernel = RouteSocket::open(&scope)?;
    let underlay = WireGuardManager::open(&settings.run_dir, &env);
    let ruleset_changes = RulesetMonitor::subscribe()?;
    let state = AppliedNetworkState {
        desired: DesiredNetworkState::default(),
        loaded: LoadedRuleset::new(ruleset_changes.clone()),
        is_fully_applied: false,
        taken: BTreeSet::new(),
        proxied: PortProxyListenPorts::default(),
        veth_ports: VethPorts::default(),
        firewall_check: FirewallCheck::default(),
        engine_rules: EngineRules::new(&settings.run_dir),
        links: BTreeMap::new(),
        drift: None,
        before_failed_rules: None,
    };
    let handle = OverlayHandle {
        inner: Arc::new(OverlayState {
            link_changes: Notifications::subscribe(NETLINK_ROUTE, &drift::GROUPS)?,
            ruleset_changes,
            underlay,
            port_proxy: PortProxy::new(&settings.run_dir),
            settings,
            env,
            scope,
            kernel,
            state: tokio::sync::Mutex::new(state),
            mtus: Mutex::default(),
            outer: Mutex::default(),
            nets: Mutex::default(),
            mac_table: Mutex::default(),
            pending_scan: Mutex::default(),
            set_reader: Mutex::default(),
            applied: watch::Sender::default(),
        }),
    };
    handle.observe(&DesiredNetworkState::default()).await?;
    let maintainer = handle.clone();
    handle
        .inner
        .scope
        .spawn("tunnel maintenance", async move { maintainer.maintain_tunnel().await });
    Ok(handle)
}

impl OverlayHandle {
    /// Reconciles the kernel's network interfaces, neighbour and forwarding entries, and rules with the assignments that
    /// the managers sent to this node. Tasks that the health map `local` marks as unhealthy (`false`) get no new
    /// connections. Idempotent; called after each change, and regularly with [`NetworkReconcileScope::Kernel`]. The
    /// container engine's bridges (`ov<VNI>`) must exist already. Fails with the first error; the other changes are still made.
    pub async fn apply(
        &self,
        set: &AssignmentSet,
        local: &BTreeMap<TaskId, bool>,
        depth: NetworkReconcileScope,
    ) -> Result<NetworkApplyReport, Error> {
        let mut state = self.inner.state.lock().await;
        // The notifications are read even while changes follow each other without a pause, or their queue would overflow.
        self.announced_drift(&mut state);
        state.drift.take_if(|needed| *needed <= depth);
        if depth == NetworkReconcileScope::Kernel {
            state.loaded.begin_resync();
        }
        let OverlaySettings { node, reverse_proxy, guarded, .. } = &self.inner.settings;
        if depth == NetworkReconcileScope::Kernel
            || !state.desired.has_same_published_ports(set, *node)
        {
            state.taken = listeners::ports_in_use(&published::all(set, *node));
            let OverlayState { port_proxy, env, scope, .. } = &*self.inner;
            state.proxied = port_proxy.reconcile(env, scope, published::proxied(set, *node)).await;
        }
        let AppliedNetworkState { taken, proxied, .. } = &*state;
        let local = LocalNetworkInputs {
            serving: local,
            taken,
            proxied,
            reverse_proxy: *reverse_proxy,
            guarded,
        };
        let mut next = state.desired.next(set, *node, local);
        if depth >= NetworkReconcileScope::Containers && !next.segments.is_empty() {
            // The table is used once: the next container with one of its MAC addresses may have another IP address.
            let mac_table = std::mem::take(&mut *self.mac_table());
            match self.inner.kernel.veth_ports(&state.veth_ports, &next, &mac_table).await {
                Ok(veth_ports) => state.veth_ports = veth_ports,
                Err(error) => {
                    tracing::warn!(%error, "cannot list the container interfaces on the overlay bridges")
                }
            }
            let fragment = rules::anti_spoofing(&state.veth_ports, &next);
            next.fragments.insert(RulesetFragmentKey::VethPorts, Arc::new(fragment));
        }
        let result = self.reconcile(next, depth, &mut state).await;
        if result.is_ok() {
            self.inner.applied.send_replace(set.clone());
        }
        let AppliedNetworkState { desired, firewall_check, engine_rules, veth_ports, .. } =
            &mut *state;
        if depth == NetworkReconcileScope::Kernel {
            firewall_check.check(&self.inner.env, desired).await;
        }
        result.map(|report| NetworkApplyReport {
            firewall_warning: firewall_check.text().to_owned(),
            are_engine_rules_removed: engine_rules.are_removed(),
            disconnected_tasks: veth_ports
                .vanished
                .iter()
                .filter_map(|addr| desired.ready_task_at(*addr))
                .collect(),
            ..report
        })
    }

    /// Watches the assignments that were last applied to the kernel completely; empty before the first.
    pub fn applied_assignments(&self) -> watch::Receiver<AssignmentSet> {
        self.inner.applied.subscribe()
    }

    /// Makes the host keep accepting router advertisements. Called before the Docker Engine creates the first network
    /// with IPv6 addresses.
    pub fn expect_ipv6(&self) {
        router_advertisements::keep_accepting();
    }

    /// Stops expecting the firewall rules that the engine had, because it restarts.
    pub async fn forget_engine_rules(&self) {
        self.inner.state.lock().await.engine_rules.forget();
    }

    /// Rotates this node's key for encrypted networks. The new key is used once all other nodes have it.
    pub fn renew_key(&self) {
        self.inner.underlay.renew_key();
    }

    /// Runs the background loop that rotates the WireGuard tunnel's keys and searches for working endpoints of nodes
    /// behind NAT. Never returns.
    async fn maintain_tunnel(&self) {
        let OverlayState { env, kernel, scope, underlay, .. } = &*self.inner;
        loop {
            let pause = underlay.maintain((kernel, env, scope)).await;
            env.clock.sleep(pause).await;
        }
    }

    /// Returns the status of this node's WireGuard tunnel.
    pub fn tunnel(&self) -> TunnelEndpoint {
        self.inner.underlay.status()
    }

    /// Returns the VXLAN identifiers of the networks in which the last reconciliation found containers with unknown IP
    /// addresses.
    pub fn unresolved_vnis(&self) -> BTreeSet<u32> {
        self.inner
            .state
            .try_lock()
            .map(|state| state.veth_ports.unresolved_vnis.clone())
            .unwrap_or_default()
    }

    /// Stores the IP addresses of a network's containers by MAC address, as the container engine reports them. The next
    /// reconciliation of the overlay network uses them.
    pub fn set_container_addresses(&self, vni: u32, containers: BTreeMap<[u8; 6], Ipv4Addr>) {
        let mut mac_table = self.mac_table();
        mac_table.retain(|(known, _), _| *known != vni);
        mac_table.extend(containers.into_iter().map(|(mac, addr)| ((vni, mac), addr)));
    }

    /// The addresses of this host's interfaces, without those of containers' networks.
    pub fn addresses(&self) -> BTreeSet<IpAddr> {
        self.inner.outer.lock().clone()
    }

    /// Returns the MTU for containers: the MTU of the interface with the address `local`, minus 50 bytes (70 for IPv6) of
    /// VXLAN overhead. An interface MTU of 1500 is assumed if no interface has the address.
    pub fn mtu(&self, local: IpAddr) -> u32 {
        let mtus = self.inner.mtus.lock();
        inner_mtu(mtus.get(&local).copied().unwrap_or(1500), local)
    }

    /// Removes everything that the overlay has set up in the kernel; called when the node leaves the cluster. Fails with the
    /// first error; the rest is still removed.
    pub async fn teardown(&self) -> Result<(), Error> {
        let mut state = self.inner.state.lock().await;
        let OverlayState { port_proxy, env, scope, underlay, .. } = &*self.inner;
        state.proxied = port_proxy.reconcile(env, scope, BTreeSet::new()).await;
        let removed = self
            .reconcile(DesiredNetworkState::default(), NetworkReconcileScope::Kernel, &mut state)
            .await;
        // The files are removed last, because the relay is stopped through a socket among them.
        underlay.remove_files();
        state.engine_rules.forget();
        removed.map(|_| ())
    }

    fn mac_table(&self) -> MutexGuard<'_, MacTable> {
        self.inner.mac_table.lock()
    }

    fn nets(&self) -> MutexGuard<'_, Vec<DualStackSubnets>> {
        self.inner.nets.lock()
    }

    fn pending_scan(&self) -> MutexGuard<'_, PendingConntrackScan> {
        self.inner.pending_scan.lock()
    }

    /// The addresses of this host, as last read from the kernel.
    fn host_addresses(&self) -> BTreeSet<IpAddr> {
        let mtus = self.inner.mtus.lock();
        mtus.keys().copied().collect()
    }

    async fn observe(&self, desired: &DesiredNetworkState) -> Result<KernelNetworkState, Error> {
        let observed = self.inner.kernel.observe(&plan::sysctl_paths(desired)).await?;
        let mut mtus = self.inner.mtus.lock();
        mtus.clone_from(&observed.addresses);
        let mut outer = self.inner.outer.lock();
        outer.clone_from(&observed.outer);
        Ok(observed)
    }
}
