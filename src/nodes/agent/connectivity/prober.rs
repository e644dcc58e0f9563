//! Probes other nodes and their tasks through the overlay network, for `routing` and for the alarm about blocked ports.
//!
//! It needs no manager. `targets` lists what can be probed; `schedule` decides what is probed when, and what the results mean.
//!
//! Tasks are probed instead of being announced by their nodes. That needs no protocol between workers, and works while the other
//! daemon hangs.

mod schedule;
mod targets;

use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use swarm_domain::NodeId;
use swarm_env::Env;

use self::schedule::{HEDGE_DELAY, ProbeSchedule, ROUND_INTERVAL, TIMEOUT};
use self::targets::{ProbeAddresses, ProbeTargets};
use crate::channels::ConnectivityInputs;
use crate::connectivity::routing::ProbeTarget;
use crate::{OverlayDriver, ProbeOutcome};

/// Probes for as long as the agent runs.
pub(super) async fn run(
    env: Env,
    overlay: Arc<dyn OverlayDriver>,
    channels: Arc<ConnectivityInputs>,
    node: NodeId,
) {
    let clock = &env.clock;
    let (mut sets, mut suspects) =
        (channels.assignments.set.subscribe(), channels.assignments.suspects.subscribe());
    sets.mark_changed();
    suspects.mark_changed();
    let (mut schedule, mut probes) = (ProbeSchedule::new(node), FuturesUnordered::new());
    let (mut round, mut hedge) = (clock.sleep(Duration::ZERO), None);
    loop {
        tokio::select! {
            biased;
            Some((target, outcome)) = probes.next() => {
                schedule.record(target, outcome, clock.instant());
                while let Some(Some((target, outcome))) = probes.next().now_or_never() {
                    schedule.record(target, outcome, clock.instant());
                }
            }
            () = &mut round => {
                if schedule.accepts_targets() && sets.has_changed().unwrap_or_default() {
                    let set = Arc::clone(&sets.borrow_and_update());
                    schedule.set_targets(ProbeTargets::of(&set, node));
                }
                schedule.begin_round(|| overlay.addresses_in_use());
                if channels.session.connected.borrow().is_none() {
                    schedule.sweep();
                }
                round = clock.tick(ROUND_INTERVAL);
                hedge = Some(clock.sleep(HEDGE_DELAY));
            }
            Ok(()) = suspects.changed() => {
                let nodes = suspects.borrow_and_update().clone();
                schedule.set_suspects(nodes);
            }
            Some(()) = futures::future::OptionFuture::from(hedge.as_mut()) => {
                hedge = None;
                schedule.hedge();
            }
        }
        for (target, addresses) in schedule.start_due(clock.instant()) {
            probes.push(probe(&env, &*overlay, target, addresses));
        }
        if probes.is_empty() {
            hedge = None;
        }
        channels.assignments.publish_liveness(schedule.liveness());
        let failed = schedule.failed_paths();
        channels.network.connectivity.send_if_modified(|known| {
            let is_new = known.peers != failed;
            known.peers = failed;
            is_new
        });
    }
}

async fn probe(
    env: &Env,
    overlay: &dyn OverlayDriver,
    target: ProbeTarget,
    ProbeAddresses { own, other }: ProbeAddresses,
) -> (ProbeTarget, ProbeOutcome) {
    let response = match target.task {
        Some(_) => overlay.probe_task(own, other),
        None => overlay.probe_gateway(own, other),
    };
    (target, env.clock.timeout(TIMEOUT, response).await.unwrap_or(ProbeOutcome::NoResponse))
}
