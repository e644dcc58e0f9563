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
//! reading the kernel's state. No addresses are learned from traffic and no tables are flushed; existing connections continue
//! while the daemon is down. The engine creates the bridges (`runtime`), the managers choose the addresses.

mod child;
mod connections;
mod conntrack;
mod counts;
mod desired;
mod difference;
mod error;
mod firewall_check;
mod iptables;
mod listeners;
mod missing;
mod netlink;
mod nfnetlink;
mod nft;
mod plan;
mod policy;
pub mod port_check;
mod port_proxy;
mod probe;
mod program;
mod proxy_ndp;
mod published;
mod return_path;
mod router_advertisements;
mod rules;
mod service;
mod underlay;
mod veth;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use swarm_domain::network::DualStackSubnets;
use swarm_domain::network::rule::ProtectedDestinations;
use swarm_domain::network::tunnel::TunnelEndpoint;
use swarm_domain::node::TakenPorts;
use swarm_domain::{AssignmentSet, NodeId, TaskId};
use swarm_env::{AsyncTaskScope, Env, Outcome};
use tokio::sync::watch;

use conntrack::PendingConntrackScan;
use desired::{DesiredNetworkState, LocalNetworkInputs};
pub use error::Error;
use firewall_check::FirewallCheck;
pub use listeners::other_tcp_listeners;
use missing::missing;
use netlink::RouteSocket;
use nft::LoadedRuleset;
use plan::{KernelNetworkState, LinkOp};
pub use plan::{encryption_overhead, inner_mtu};
pub use policy::RejectedFlow;
pub use port_proxy::run as run_port_proxy;
use port_proxy::{PortProxy, PortProxyListenPorts};
use published::HostPort;
pub use published::ReverseProxyPorts;
use rules::RulesetFragmentKey;
use underlay::WireGuardManager;
pub use underlay::{run as run_tunnel, run_relay};
use veth::{MacTable, VethPorts};

/// The settings of the overlay on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OverlaySettings {
    /// The id of this node.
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

/// The result of applying the desired network to the kernel.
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
    applied: watch::Sender<AssignmentSet>,
}

/// The network state that was last applied to the kernel, and the data that was read from the host for it.
#[derive(Debug, Default)]
struct AppliedNetworkState {
    desired: DesiredNetworkState,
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
}

/// Opens the connection to the kernel and reads its state; changes nothing yet.
///
/// # Errors
/// When the kernel cannot be reached or its state cannot be read.
pub async fn start(
    settings: OverlaySettings,
    env: Env,
    scope: AsyncTaskScope,
) -> Result<OverlayHandle, Error> {
    let kernel = RouteSocket::open(&scope)?;
    let underlay = WireGuardManager::open(&settings.run_dir, &env);
    let handle = OverlayHandle {
        inner: Arc::new(OverlayState {
            underlay,
            port_proxy: PortProxy::new(&settings.run_dir),
            settings,
            env,
            scope,
            kernel,
            state: tokio::sync::Mutex::default(),
            mtus: Mutex::default(),
            outer: Mutex::default(),
            nets: Mutex::default(),
            mac_table: Mutex::default(),
            pending_scan: Mutex::default(),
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
    /// container engine's bridges (`ov<VNI>`) must exist already.
    ///
    /// # Errors
    /// The first error; the other changes are still made.
    pub async fn apply(
        &self,
        set: &AssignmentSet,
        local: &BTreeMap<TaskId, bool>,
        depth: NetworkReconcileScope,
    ) -> Result<NetworkApplyReport, Error> {
        let mut state = self.inner.state.lock().await;
        let OverlaySettings { node, reverse_proxy, guarded, .. } = &self.inner.settings;
        if depth == NetworkReconcileScope::Kernel
            || !state.desired.has_same_published_ports(set, *node)
        {
            state.taken = listeners::ports_in_use(&published::all(set, *node));
            let OverlayState { port_proxy, env, scope, .. } = &*self.inner;
            state.proxied =
                port_proxy.reconcile((env, scope), published::proxied(set, *node)).await;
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
            let mac_table = self.mac_table().clone();
            match self.inner.kernel.veth_ports(&state.veth_ports, (&next, &mac_table)).await {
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
        let AppliedNetworkState { desired, firewall_check, .. } = &mut *state;
        if depth == NetworkReconcileScope::Kernel {
            firewall_check.check(&self.inner.env, desired).await;
        }
        result.map(|report| NetworkApplyReport {
            firewall_warning: firewall_check.text().to_owned(),
            ..report
        })
    }

    /// Watches the assignments that were last applied to the kernel completely; empty before the first.
    #[must_use]
    pub fn applied_assignments(&self) -> watch::Receiver<AssignmentSet> {
        self.inner.applied.subscribe()
    }

    /// Makes the host keep accepting router advertisements. Called before the Docker Engine creates the first network
    /// with IPv6 addresses.
    pub fn expect_ipv6(&self) {
        router_advertisements::keep_accepting();
    }

    /// Whether the network must be reconciled: another program has removed the overlay's rules (as a firewall does when
    /// it reloads) or drops client traffic, a helper process has exited, or the tunnel's status has changed. Cheap.
    #[must_use]
    pub fn needs_reconcile(&self) -> bool {
        let state = self.inner.state.try_lock();
        state.is_ok_and(|mut state| {
            state.loaded.was_removed_externally()
                || state.loaded.is_loaded() && state.firewall_check.has_new_drops()
                || state.desired.tunnel.is_some() && self.inner.underlay.has_disappeared()
                || self.inner.port_proxy.has_exited()
                || self.inner.underlay.take_changed()
        })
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
    #[must_use]
    pub fn tunnel(&self) -> TunnelEndpoint {
        self.inner.underlay.status()
    }

    /// Returns the VXLAN identifiers of the networks in which the last reconciliation found containers with unknown IP
    /// addresses.
    #[must_use]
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
    #[must_use]
    pub fn addresses(&self) -> BTreeSet<IpAddr> {
        self.inner.outer.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the MTU for containers: the MTU of the interface with the address `local`, minus 50 bytes (70 for IPv6) of
    /// VXLAN overhead. An interface MTU of 1500 is assumed if no interface has the address.
    #[must_use]
    pub fn mtu(&self, local: IpAddr) -> u32 {
        let mtus = self.inner.mtus.lock().unwrap_or_else(PoisonError::into_inner);
        inner_mtu(mtus.get(&local).copied().unwrap_or(1500), local)
    }

    /// Removes everything that the overlay has set up in the kernel; called when the node leaves the cluster.
    ///
    /// # Errors
    /// The first error; the rest is still removed.
    pub async fn teardown(&self) -> Result<(), Error> {
        let mut state = self.inner.state.lock().await;
        let OverlayState { port_proxy, env, scope, underlay, .. } = &*self.inner;
        state.proxied = port_proxy.reconcile((env, scope), BTreeSet::new()).await;
        let removed = self
            .reconcile(DesiredNetworkState::default(), NetworkReconcileScope::Kernel, &mut state)
            .await;
        // The files are removed last, because the relay is stopped through a socket among them.
        underlay.remove_files();
        removed.map(|_| ())
    }

    async fn reconcile(
        &self,
        next: DesiredNetworkState,
        depth: NetworkReconcileScope,
        state: &mut AppliedNetworkState,
    ) -> Result<NetworkApplyReport, Error> {
        let OverlayState { env, .. } = &*self.inner;
        let began = env.clock.instant();
        let result = self.apply_changes(&next, depth, state).await;
        let ended = if result.is_ok() { Outcome::Success } else { Outcome::Failure };
        let meters = &env.metrics;
        meters.overlay.with_label(ended).observe(env.clock.instant().since(began));
        let operations = result.as_ref().map_or(0, |report| report.operations);
        meters.overlay_operations.add(u64::try_from(operations).unwrap_or_default());
        meters.overlay_networks.set(next.segments.len());
        let gateways = next.segments.values().map(|segment| segment.gateways.len());
        meters.overlay_neighbours.set(gateways.sum::<usize>() + next.neighbours);
        state.is_fully_applied = result.is_ok();
        state.desired = next;
        result
    }

    async fn apply_changes(
        &self,
        next: &DesiredNetworkState,
        depth: NetworkReconcileScope,
        state: &mut AppliedNetworkState,
    ) -> Result<NetworkApplyReport, Error> {
        let mut report = NetworkApplyReport {
            taken: published::conflicts(&next.published),
            ..NetworkApplyReport::default()
        };
        let is_quick = depth < NetworkReconcileScope::Kernel && state.is_fully_applied;
        let quick = is_quick.then(|| plan::plan_incremental(&state.desired, next)).flatten();
        // The rules come first, so that no tunnel is ever up without them.
        let rules = self.load_ruleset(next, depth, &mut state.loaded).await;
        report.rules_loaded = *rules.as_ref().unwrap_or(&false);
        if !next.segments.is_empty() {
            // Without the rules, tasks could reach the host and other networks, so neither tunnels
            // nor exceptions in other firewalls are set up.
            rules.clone()?;
        }
        let done = match quick {
            Some(ops) => self.perform(ops, &mut report).await,
            None => self.reconcile_with_kernel(next, &mut state.loaded, &mut report).await,
        };
        self.delete_stale_connections(next, &state.desired).await;
        rules?;
        done.map(|()| report)
    }

    async fn load_ruleset(
        &self,
        next: &DesiredNetworkState,
        depth: NetworkReconcileScope,
        loaded: &mut LoadedRuleset,
    ) -> Result<bool, Error> {
        let OverlayState { env, settings, .. } = &*self.inner;
        if next.segments.is_empty() {
            let is_there = depth == NetworkReconcileScope::Kernel || loaded.is_loaded();
            return if is_there { loaded.unload(env).await } else { Ok(false) };
        }
        loaded.reconcile(env, (settings.dns_port, &next.fragments), depth).await
    }

    /// Compares everything but the overlay's own nftables tables with the kernel's state, and
    /// applies the difference.
    async fn reconcile_with_kernel(
        &self,
        next: &DesiredNetworkState,
        loaded: &mut LoadedRuleset,
        report: &mut NetworkApplyReport,
    ) -> Result<(), Error> {
        let before = loaded.current_generation();
        let env = &self.inner.env;
        let forward = iptables::open_forward(env, next).await;
        match iptables::open_ipv6(env, next).await {
            Ok(changed) => report.operations += changed,
            // The host may have no IPv6.
            Err(error) => {
                tracing::debug!(%error, "cannot update ip6tables; IPv6 client traffic may be dropped")
            }
        }
        loaded.accept_own_changes(before);
        report.operations += *forward.as_ref().unwrap_or(&0);
        let OverlayState { kernel, scope, underlay, .. } = &*self.inner;
        underlay.reconcile((kernel, env, scope), next.tunnel.as_deref()).await;
        let observed = self.observe(next).await?;
        let problem = missing(next, &observed).map_or(Ok(()), Err);
        let done = self.perform(plan::plan(next, &observed), report).await;
        forward?;
        problem.and(done)
    }

    async fn perform(
        &self,
        ops: Vec<LinkOp>,
        report: &mut NetworkApplyReport,
    ) -> Result<(), Error> {
        let mut problem = Ok(());
        for op in ops {
            tracing::debug!(?op, "changing the overlay network");
            let done = self.inner.kernel.perform(&op).await;
            report.operations += usize::from(done.is_ok());
            problem = problem.and(done);
        }
        problem
    }

    fn mac_table(&self) -> MutexGuard<'_, MacTable> {
        self.inner.mac_table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn nets(&self) -> MutexGuard<'_, Vec<DualStackSubnets>> {
        self.inner.nets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn pending_scan(&self) -> MutexGuard<'_, PendingConntrackScan> {
        self.inner.pending_scan.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The addresses of this host, as last read from the kernel.
    fn host_addresses(&self) -> BTreeSet<IpAddr> {
        let mtus = self.inner.mtus.lock().unwrap_or_else(PoisonError::into_inner);
        mtus.keys().copied().collect()
    }

    async fn observe(&self, desired: &DesiredNetworkState) -> Result<KernelNetworkState, Error> {
        let observed = self.inner.kernel.observe(&plan::sysctl_paths(desired)).await?;
        let mut mtus = self.inner.mtus.lock().unwrap_or_else(PoisonError::into_inner);
        mtus.clone_from(&observed.addresses);
        let mut outer = self.inner.outer.lock().unwrap_or_else(PoisonError::into_inner);
        outer.clone_from(&observed.outer);
        Ok(observed)
    }
}
