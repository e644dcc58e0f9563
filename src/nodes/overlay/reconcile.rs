//! Applies a desired network to the kernel, and waits for other programs to change it.

use std::time::Duration;

use swarm_domain::collections::CollectMap as _;
use swarm_env::Outcome;

use super::desired::{DesiredNetworkState, published};
use super::drift::{ExpectedNetwork, is_overlay_interface};
use super::kernel::missing::missing;
use super::nft::LoadedRuleset;
use super::plan::{self, LinkOp};
use super::{
    AppliedNetworkState, Error, NetworkApplyReport, NetworkReconcileScope, OverlayHandle,
    OverlayState, iptables,
};

/// The interval between the checks for which the kernel sends no notification: the firewall's counters and the helper processes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl OverlayHandle {
    /// Completes when the network must be reconciled, with the scope that this needs: another program has changed something that
    /// the overlay relies on or drops client traffic, a helper process has stopped, or the tunnel's status has changed.
    /// Cancel-safe.
    pub async fn drift(&self) -> NetworkReconcileScope {
        let OverlayState { env, link_changes, ruleset_changes, underlay, port_proxy, .. } =
            &*self.inner;
        let mut poll = env.clock.tick(POLL_INTERVAL);
        loop {
            if let Some(scope) = self.announced_drift(&mut *self.inner.state.lock().await) {
                return scope;
            }
            tokio::select! {
                biased;
                () = &mut poll => {}
                () = link_changes.arrived() => continue,
                () = ruleset_changes.arrived() => continue,
            }
            let mut state = self.inner.state.lock().await;
            if state.loaded.is_loaded() && state.firewall_check.has_new_drops()
                || state.desired.tunnel.is_some() && underlay.has_disappeared()
                || underlay.take_helper_failure()
                || port_proxy.helper.take_failure()
                || underlay.take_changed()
            {
                return NetworkReconcileScope::Kernel;
            }
            poll = env.clock.tick(POLL_INTERVAL);
        }
    }

    /// Reads the kernel's notifications, and returns the reconciliation that they call for, if any.
    pub(super) fn announced_drift(
        &self,
        state: &mut AppliedNetworkState,
    ) -> Option<NetworkReconcileScope> {
        let AppliedNetworkState { desired, links, veth_ports, loaded, drift, .. } = state;
        let expected = ExpectedNetwork { desired, links, veth_ports };
        let drained = self.inner.link_changes.drain(|message| {
            if *drift != Some(NetworkReconcileScope::Kernel) {
                *drift = expected.judge(message).max(*drift);
            }
        });
        if drained.is_err() || loaded.has_foreign_changes() {
            *drift = Some(NetworkReconcileScope::Kernel);
        }
        drift.filter(|_| !desired.segments.is_empty())
    }

    pub(super) async fn reconcile(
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
        if let Err(error) = &rules
            && !next.segments.is_empty()
        {
            state.before_failed_rules.get_or_insert_with(|| state.desired.clone());
            // Without the rules, tasks could reach the host and other networks, so neither tunnels
            // nor exceptions in other firewalls are set up.
            return Err(error.clone());
        }
        let done = match quick {
            Some(ops) => self.perform(ops, &mut report).await,
            None => self.reconcile_with_kernel(next, state, &mut report).await,
        };
        let before = state.before_failed_rules.take();
        self.delete_stale_connections(next, before.as_ref().unwrap_or(&state.desired)).await;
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
        loaded.reconcile(env, settings.dns_port, &next.fragments).await
    }

    /// Compares everything but the overlay's own nftables tables with the kernel's state, and
    /// applies the difference.
    async fn reconcile_with_kernel(
        &self,
        next: &DesiredNetworkState,
        state: &mut AppliedNetworkState,
        report: &mut NetworkApplyReport,
    ) -> Result<(), Error> {
        let OverlayState { env, kernel, scope, underlay, .. } = &*self.inner;
        let forward = iptables::reconcile_ipv4(env, next, &mut state.engine_rules).await;
        if let Ok(done) = forward {
            report.operations += done.changes;
            state.firewall_check.are_drops_intended = done.restricts_clients;
        }
        match iptables::reconcile_ipv6(env, next).await {
            Ok(done) => report.operations += done.changes,
            // The host may have no IPv6.
            Err(error) => {
                tracing::debug!(%error, "cannot update ip6tables; IPv6 client traffic may be dropped")
            }
        }
        underlay.reconcile((kernel, env, scope), next.tunnel.as_deref()).await;
        let (mut observed, mut repaired) = (self.observe(next).await?, Ok(()));
        for segment in next.segments.values() {
            match kernel.repair_bridge(segment, &observed, &state.veth_ports).await {
                Ok(0) => {}
                Ok(changes) => {
                    tracing::warn!(
                        network = segment.network,
                        "repaired a bridge that another program had changed"
                    );
                    report.operations += changes;
                    observed = self.observe(next).await?;
                }
                Err(error) => repaired = Err(error),
            }
        }
        let problem = missing(next, &observed).map_or(repaired, Err);
        let done = self.perform(plan::plan(next, &observed), report).await;
        state.links =
            observed.links.into_iter().filter(|(name, _)| is_overlay_interface(name)).collect_map();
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
}
