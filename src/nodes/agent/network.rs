//! Sets up the cluster's networks on this node: first the engine's bridges, then tunnels and nftables rules.
//!
//! After every change of the assignments or of the engine, the whole network is reconciled with the assignments. Tasks
//! wait until their networks are ready. Heartbeats report the Raft log position up to which the assignments are applied
//! to the kernel.

pub(crate) mod driver;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::collections::CollectMap as _;
use swarm_domain::network::BRIDGE_PREFIX;
use swarm_domain::node::assignment::AssignmentItemKey;
use swarm_domain::{AssignmentSet, Network, NetworkId, NodeId, Position};
use swarm_env::{Env, ExponentialBackoff, Instant};
use swarm_overlay::{NetworkApplyReport, NetworkReconcileScope};
use swarm_runtime::{DesiredBridgeNetwork, Error, Runtime};
use tokio::sync::watch;

use self::driver::OverlayDriver;
use super::channels::{
    MtuLimits, NetworkInputs, NetworkStatus, UnusableNetwork, publish_if_changed,
};

/// Interval of full resyncs, which find the changes that the kernel does not announce: those of most sysctls, and of the legacy
/// variant of iptables.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// The delay between another program's change and its repair, in which that program can finish a series of changes.
const REPAIR_DELAY: Duration = Duration::from_millis(50);
/// The least time from the end of a full resync to a repair, so that a program which keeps changing rules cannot occupy the node.
const MIN_REPAIR_INTERVAL: Duration = Duration::from_millis(300);
/// Backoff before the network reconciliation is retried after a failure.
const BACK_OFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// How many times in a row the periodic full resync of the node's network configuration may be interrupted to apply newer
/// changes.
const MAX_RESYNC_INTERRUPTIONS: u32 = 10;
/// How long tunnel setup waits for the engine to create the bridges that it needs; a slower engine may be hanging.
const ENGINE_TIMEOUT: Duration = Duration::from_millis(500);

/// Reconciles the node's bridges, tunnels and firewall rules with the assignments.
#[derive(Clone, Debug)]
pub(super) struct NetworkReconciler {
    pub(super) env: Env,
    pub(super) channels: Arc<NetworkInputs>,
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) overlay_driver: Arc<dyn OverlayDriver>,
    pub(super) node: NodeId,
    /// Data path address (the local end of the overlay tunnels), if it differs from the node's own address.
    pub(super) data_path: Option<IpAddr>,
}

/// The cluster's networks by ID, each with the settings for creating the corresponding network in the local Docker
/// Engine.
type NetworkPlans = BTreeMap<NetworkId, (Arc<Network>, DesiredBridgeNetwork)>;
type ExistingEngineNetworks = BTreeMap<NetworkId, DesiredBridgeNetwork>;
/// Networks that the engine refuses to create.
type UnusableNetworks = BTreeMap<NetworkId, UnusableNetwork>;

/// Returns the assignments of a node as they would be if it took no part in some networks.
fn without_networks(
    set: &Arc<AssignmentSet>,
    node: NodeId,
    networks: &UnusableNetworks,
) -> Arc<AssignmentSet> {
    let mut rest = Arc::clone(set);
    for network in networks.keys() {
        let items = Arc::make_mut(&mut Arc::make_mut(&mut rest).items);
        items.remove(&AssignmentItemKey::NetworkNode(*network, node));
    }
    rest
}

/// Completes when the value of either watch channel has changed.
async fn changed<A, B>(mut one: watch::Receiver<A>, mut other: watch::Receiver<B>) {
    tokio::select! {
        _ = one.changed() => {}
        _ = other.changed() => {}
    }
}

/// The engine networks that a set of assignments needs on a node with the data path address `local`, whose tunnels carry
/// packets of up to `mtu` bytes.
pub(super) fn desired_networks(
    set: &AssignmentSet,
    node: NodeId,
    local: IpAddr,
    mtu: u32,
) -> NetworkPlans {
    let limits = MtuLimits::of(set, node);
    set.networks()
        .filter_map(|network| {
            let part = set.network_node(network.id, node)?;
            let plan = DesiredBridgeNetwork {
                name: format!("{BRIDGE_PREFIX}{}", network.name),
                bridge: format!("ov{}", network.vni),
                subnet: network.subnet,
                gateway: part.gateway,
                dual: network.dual(),
                mtu: limits.container_mtu(network, local, mtu),
                is_internal: network.internal,
            };
            Some((network.id, (Arc::clone(network), plan)))
        })
        .collect_map()
}

impl NetworkReconciler {
    /// Reconciles the network with the assignments and the health of this node's tasks, for as long as the agent runs.
    pub(super) async fn run(self) {
        let mut sets = self.channels.assignments.routes.subscribe();
        let mut engine = self.channels.tasks.engine.subscribe();
        let mut lost = self.channels.network.lost_networks.subscribe();
        let mut local = self.channels.tasks.local.subscribe();
        let mut started = self.channels.tasks.started.subscribe();
        let clock = &self.env.clock;
        let (mut back_off, mut view) = (BACK_OFF, NetworkReconcileScope::Kernel);
        let (mut resynced, mut due) = (clock.instant(), clock.instant());
        let mut ensured = ExistingEngineNetworks::new();
        // A resync takes a tenth of a second, which must not delay removing a task from load balancing: changes interrupt the
        // resync, and it restarts after them.
        let (mut is_check, mut yields, mut has_failed) = (false, 0, false);
        if !self.wait_for_assignments().await {
            return;
        }
        loop {
            let set = Arc::clone(&sets.borrow_and_update());
            local.mark_unchanged();
            let news = changed(sets.clone(), local.clone());
            let mut anew =
                if is_check { ExistingEngineNetworks::new() } else { std::mem::take(&mut ensured) };
            let brought = tokio::select! {
                biased;
                brought = self.reconcile(&set, sets.clone(), &mut anew, view) => brought,
                () = news, if is_check && yields < MAX_RESYNC_INTERRUPTIONS => {
                    (is_check, view, yields) = (false, NetworkReconcileScope::Memory, yields + 1);
                    continue;
                }
            };
            (ensured, is_check) = (anew, false);
            if view == NetworkReconcileScope::Kernel {
                (yields, resynced) = (0, clock.instant());
                due = resynced.after(RESYNC_INTERVAL);
            }
            view = if brought.is_ok() {
                NetworkReconcileScope::Memory
            } else {
                NetworkReconcileScope::Kernel
            };
            // The next attempt finds a network that was removed, and only its failure concerns users.
            let had_failed = std::mem::replace(&mut has_failed, brought.is_err());
            if let Some(problem) = brought.err().filter(|_| had_failed) {
                self.publish_problem(&problem);
            }
            if has_failed || self.is_incomplete() {
                due = due.min(clock.instant().after(back_off.advance_with_jitter(&self.env)));
            } else {
                back_off.reset();
            }
            tokio::select! {
                biased;
                changed = sets.changed() => if changed.is_err() { return },
                Ok(()) = engine.changed() => {
                    // The first change is the first connection.
                    if *engine.borrow_and_update() > 1 {
                        self.overlay_driver.forget_engine_rules().await;
                    }
                    // The engine may have lost or recreated its bridges.
                    (ensured, view) = (ExistingEngineNetworks::new(), NetworkReconcileScope::Kernel);
                }
                Ok(()) = lost.changed() => {
                    (ensured, view) = (ExistingEngineNetworks::new(), NetworkReconcileScope::Kernel);
                }
                Ok(()) = started.changed() => view = view.max(NetworkReconcileScope::Containers),
                changed = local.changed() => if changed.is_err() { return },
                scope = self.wait_for_drift(resynced), if !has_failed => {
                    (is_check, view) = (scope == NetworkReconcileScope::Kernel, scope);
                    due = if is_check { clock.instant() } else { due };
                }
                () = clock.sleep(due.since(clock.instant())) => (is_check, view) = (true, NetworkReconcileScope::Kernel),
            }
        }
    }

    /// Whether a network or the tunnel is missing, so that another attempt is due soon.
    fn is_incomplete(&self) -> bool {
        !self.channels.network.status.borrow().unusable.is_empty()
            || self.overlay_driver.tunnel().is_some_and(|it| !it.problem.is_empty())
    }

    /// Waits until the agent knows which tasks are assigned to this node. If the assignment journal was lost, existing
    /// networks are kept until a manager has sent the assignments.
    async fn wait_for_assignments(&self) -> bool {
        if self.channels.assignments.set.borrow().position != Position::default() {
            return true;
        }
        self.channels.assignments.confirmed.subscribe().wait_for(|known| *known).await.is_ok()
    }

    /// Completes when it is time to repair what another program has changed, and returns the scope that this needs.
    async fn wait_for_drift(&self, resynced: Instant) -> NetworkReconcileScope {
        let scope = self.overlay_driver.drift().await;
        let clock = &self.env.clock;
        clock
            .sleep(resynced.after(MIN_REPAIR_INTERVAL).since(clock.instant()).max(REPAIR_DELAY))
            .await;
        scope
    }

    /// Reconciles the node's network with a set of assignments. Running containers need their tunnels even if the engine
    /// does not respond: an error of the engine is reported, but does not stop the tunnel setup.
    async fn reconcile(
        &self,
        set: &Arc<AssignmentSet>,
        later: watch::Receiver<Arc<AssignmentSet>>,
        ensured: &mut ExistingEngineNetworks,
        view: NetworkReconcileScope,
    ) -> Result<(), String> {
        let local = self.data_path.or_else(|| *self.channels.address.local.borrow());
        let local = local.unwrap_or_else(|| *self.channels.address.advertised.borrow());
        let wanted = desired_networks(set, self.node, local, self.overlay_driver.mtu(local));
        let withdrawn = self.withdraw_unwanted(&wanted);
        let mut newest = Arc::clone(set);
        if wanted.values().any(|(_, plan)| plan.dual.is_some()) {
            self.overlay_driver.expect_ipv6();
        }
        let engine = self.ensure_bridges(&wanted, ensured);
        let bridges = self.reconcile_tunnels_during(engine, &mut newest, later).await;
        let unusable = bridges.clone().unwrap_or_default();
        let usable = without_networks(&newest, self.node, &unusable);
        let mut tunnels = self.apply(&usable, view).await;
        if let (Ok(_), Err(swarm_overlay::Error::BridgeMissing { bridge, .. })) =
            (&bridges, &tunnels)
        {
            self.remove_network_without_bridge(&wanted, bridge).await;
        }
        if tunnels.is_ok()
            && view >= NetworkReconcileScope::Containers
            && self.discover_containers(&wanted).await
        {
            tunnels = self.apply(&usable, NetworkReconcileScope::Containers).await;
        }
        bridges?;
        if tunnels.is_err() && !Arc::ptr_eq(&newest, set) {
            return Ok(()); // the bridges of a newer set are made next, at once
        }
        let report = tunnels.map_err(|error| error.to_string())?;
        // A full resync also finds the networks of a previous agent process.
        if withdrawn > 0 || view == NetworkReconcileScope::Kernel {
            self.remove_unused_networks(&wanted).await;
        }
        self.publish(wanted, unusable, report, set);
        Ok(())
    }

    /// Makes new tasks wait for the networks that this node has left, before they are removed. Returns their number.
    fn withdraw_unwanted(&self, wanted: &NetworkPlans) -> usize {
        let mut withdrawn = 0;
        self.channels.network.status.send_if_modified(|networks| {
            let before = networks.ready.len();
            networks.ready.retain(|id, _| wanted.contains_key(id));
            withdrawn = before - networks.ready.len();
            withdrawn > 0
        });
        withdrawn
    }

    /// Publishes the state of the networks after a set of assignments was applied.
    fn publish(
        &self,
        wanted: NetworkPlans,
        unusable: UnusableNetworks,
        report: NetworkApplyReport,
        set: &AssignmentSet,
    ) {
        let NetworkApplyReport {
            taken,
            firewall_warning,
            are_engine_rules_removed,
            disconnected_tasks,
            ..
        } = report;
        publish_if_changed(&self.channels.network.disconnected_tasks, disconnected_tasks);
        let addresses = self.overlay_driver.addresses();
        let tunnel = self.overlay_driver.tunnel();
        let is_closed = tunnel.as_ref().is_none_or(|tunnel| !tunnel.problem.is_empty());
        let is_ready = |network: &Network| {
            !(is_closed && network.is_encrypted() || unusable.contains_key(&network.id))
        };
        let ready = wanted.into_iter().filter(|(_, (network, _))| is_ready(network));
        let ready = ready.map(|(id, (_, plan))| (id, plan)).collect_map();
        self.channels.network.status.send_if_modified(|networks| {
            if networks.taken != taken && !taken.is_empty() {
                tracing::warn!(
                    ?taken,
                    "published ports are already in use by other programs on this host"
                );
            }
            if networks.shut != firewall_warning && !firewall_warning.is_empty() {
                tracing::warn!(
                    firewall_warning,
                    "the host's firewall drops traffic to published ports"
                );
            }
            for (_, it) in unusable.iter().filter(|(id, _)| !networks.unusable.contains_key(id)) {
                tracing::warn!(network = it.name, reason = it.reason, "cannot use a network");
            }
            let next = NetworkStatus {
                ready,
                unusable,
                problem: String::new(),
                are_engine_rules_removed,
                taken,
                shut: firewall_warning,
                addresses,
                tunnel,
                mtu_limits: MtuLimits::of(set, self.node),
                applied: set.position,
            };
            let changed = *networks != next;
            *networks = next;
            changed
        });
    }

    async fn apply(
        &self,
        set: &AssignmentSet,
        view: NetworkReconcileScope,
    ) -> Result<NetworkApplyReport, swarm_overlay::Error> {
        let local = Arc::clone(&self.channels.tasks.local.borrow());
        self.overlay_driver.apply(set, &local, view).await
    }

    /// Queries the engine for the IP addresses of containers that the overlay driver does not know yet. Returns whether
    /// any were found.
    async fn discover_containers(&self, wanted: &NetworkPlans) -> bool {
        let strangers = self.overlay_driver.networks_with_unknown_containers();
        let mut is_news = false;
        for (network, plan) in wanted.values().filter(|(it, _)| strangers.contains(&it.vni)) {
            let asked = self.runtime.addresses_by_mac(&plan.name);
            match self.env.clock.timeout(ENGINE_TIMEOUT, asked).await {
                Ok(Ok(containers)) => {
                    is_news |= !containers.is_empty();
                    self.overlay_driver.learn(network.vni, containers);
                }
                Ok(Err(error)) => {
                    tracing::debug!(%error, "cannot list the containers of a network")
                }
                Err(_) => tracing::debug!("timed out listing the containers of a network"),
            }
        }
        is_news
    }

    /// Makes the engine create the bridge networks that this node's tasks need, except those that are known to exist.
    /// Returns those that it refuses, which keep only their own tasks from running.
    async fn ensure_bridges(
        &self,
        wanted: &NetworkPlans,
        ensured: &mut ExistingEngineNetworks,
    ) -> Result<UnusableNetworks, String> {
        // A network that was not wanted for a while may have been removed.
        ensured.retain(|id, _| wanted.contains_key(id));
        let mut unusable = UnusableNetworks::new();
        for (id, (network, plan)) in wanted {
            if ensured.get(id) == Some(plan) {
                continue;
            }
            let mut created = self.runtime.ensure_network(network, plan).await;
            if matches!(created, Err(Error::Permanent(_) | Error::Transient(_))) {
                // A network that has just been removed from the cluster may still have the subnet or the bridge's name.
                self.remove_unused_networks(wanted).await;
                created = self.runtime.ensure_network(network, plan).await;
            }
            match created {
                Ok(()) => drop(ensured.insert(*id, plan.clone())),
                Err(Error::Permanent(reason)) => {
                    unusable.insert(*id, UnusableNetwork { name: network.name.clone(), reason });
                }
                Err(error) => return Err(format!("network {}: {error}", network.name)),
            }
        }
        Ok(unusable)
    }

    /// Removes an engine network whose bridge is gone, so that the next attempt creates both.
    async fn remove_network_without_bridge(&self, wanted: &NetworkPlans, bridge: &str) {
        for (_, plan) in wanted.values().filter(|(_, plan)| plan.bridge == bridge) {
            if let Err(error) = self.runtime.remove_network(&plan.name).await {
                tracing::debug!(%error, plan.name, "cannot remove a network that has lost its bridge");
            }
        }
    }

    /// Removes networks that are no longer needed, once they have no containers.
    async fn remove_unused_networks(&self, wanted: &NetworkPlans) {
        let mut names = BTreeSet::from_iter(self.runtime.networks().await.unwrap_or_default());
        for (_, plan) in wanted.values() {
            names.remove(&plan.name);
        }
        for network in names {
            if let Err(error) = self.runtime.remove_network(&network).await {
                tracing::debug!(%error, network, "cannot remove an unused network yet");
            }
        }
    }

    fn publish_problem(&self, problem: &str) {
        self.channels.network.status.send_if_modified(|networks| {
            if networks.problem == problem {
                return false;
            }
            tracing::warn!(problem, "cannot set up the node's network");
            problem.clone_into(&mut networks.problem);
            true
        });
    }

    /// Awaits a Docker Engine operation. If the operation takes longer than `ENGINE_TIMEOUT`, the overlay tunnels are
    /// reconciled with the node's assignments in the meantime. The argument `newest` is then set to the assignments that
    /// were applied last.
    async fn reconcile_tunnels_during<T>(
        &self,
        engine: impl Future<Output = T>,
        newest: &mut Arc<AssignmentSet>,
        mut later: watch::Receiver<Arc<AssignmentSet>>,
    ) -> T {
        let mut engine = std::pin::pin!(engine);
        if let Ok(done) = self.env.clock.timeout(ENGINE_TIMEOUT, &mut engine).await {
            return done;
        }
        loop {
            if let Err(error) = self.apply(newest, NetworkReconcileScope::Kernel).await {
                // The caller retries, and reports the error once the engine has responded.
                tracing::debug!(%error, "cannot set up the tunnels while waiting for the container engine");
            }
            tokio::select! {
                biased;
                done = &mut engine => return done,
                Ok(()) = later.changed() => *newest = Arc::clone(&later.borrow_and_update()),
            }
        }
    }
}
