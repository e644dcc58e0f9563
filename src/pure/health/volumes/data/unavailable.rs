//! The facts behind the alarms about unavailable data: which volumes a service waits for, and the remedies one by one.

use std::collections::BTreeSet;

use swarm_domain::node::Reachability;
use swarm_domain::volume::VolumeNodeUnavailableReason;
use swarm_domain::{ServiceSpec, VolumeClaim};
use swarm_state::State;
use swarm_state::volumes::copies::{CurrentVolumeCopy, VolumeOwnershipLookup};
use swarm_state::volumes::placer::VolumePlacementResolver;

use super::recovery;
use crate::alarm::{Alarm, AlarmName};
use crate::problems::{Remedy, activate, ready_nodes_named};
use crate::volumes::failover::FailoverOutlook;

/// The maximum number of nodes for which a service's volumes are described. Finding the remedies for one examines all nodes.
const MAX_NODES: usize = 5;

/// A volume without which a service cannot run.
#[derive(Debug)]
pub(crate) struct UnavailableVolume {
    pub(crate) name: String,
    pub(crate) host: String,
    /// Why the volume's node takes no tasks; `None` if the volume is missing from it.
    pub(crate) reason: Option<VolumeNodeUnavailableReason>,
    /// Whether the node is down, which `reason` does not say of a drained node.
    pub(crate) is_node_down: bool,
    /// When the volume fails over, or why it does not; `None` if it has no failover.
    pub(crate) failover: Option<String>,
    pub(crate) remedies: Vec<Remedy>,
}

/// Returns one volume for each node on which the service of an alarm has unavailable data; none for other alarms.
pub(crate) fn unavailable_volumes(
    state: &State,
    placer: &VolumePlacementResolver,
    alarm: &Alarm,
) -> Vec<UnavailableVolume> {
    if ![AlarmName::DataAway, AlarmName::DataDrained, AlarmName::DataMissing].contains(&alarm.name)
    {
        return Vec::new();
    }
    let (data, service) = (state.data(), state.service_named(&alarm.subject));
    let Some((service, spec)) = service.and_then(|it| Some((it, state.current_spec(it)?))) else {
        return Vec::new();
    };
    let is_mounted = |claim: &VolumeClaim| {
        let volumes = spec.tied_volumes(claim.slot);
        volumes.iter().any(|it| it.name == claim.volume && it.tie.needs_current_copy())
    };
    let claims = data.claims.of_service(&service.name).filter(|claim| is_mounted(claim));
    let claimed = claims.filter_map(|claim| data.current_copy(claim.node, &claim.volume));
    let live = || state.tasks_of(service.id).filter(|task| task.is_live());
    let copies: Vec<_> = if alarm.name == AlarmName::DataMissing {
        claimed.filter(|it| data.is_missing(it)).map(|it| (it, None)).collect()
    } else if live().next().is_none() {
        // A global service has no task on a node that is unavailable.
        claimed.filter_map(|it| data.unavailability(&it).map(|why| (it, Some(why)))).collect()
    } else {
        let waiting = live().filter(|it| it.node.is_none() || state.is_on_unreachable_node(it));
        let placements = waiting.filter_map(|task| state.data_placement(placer, task));
        placements.filter_map(|it| it.away(data).map(|(it, why)| (it.clone(), Some(why)))).collect()
    };
    let mut nodes = BTreeSet::new();
    let copies = copies.into_iter().filter(|(copy, _)| nodes.insert(copy.node())).take(MAX_NODES);
    copies.map(|(copy, reason)| describe(data, spec, &copy, reason)).collect()
}

fn describe(
    data: VolumeOwnershipLookup<'_>,
    spec: &ServiceSpec,
    copy: &CurrentVolumeCopy,
    reason: Option<VolumeNodeUnavailableReason>,
) -> UnavailableVolume {
    let (name, host, service) = (copy.volume().to_owned(), data.host(copy), &spec.name);
    let (safe, is_lost) = match reason {
        Some(VolumeNodeUnavailableReason::Down(_)) => (Vec::new(), true),
        Some(VolumeNodeUnavailableReason::Removed) => {
            let is_away = ready_nodes_named(data.state, &host).next().is_none();
            (Vec::from_iter(is_away.then(|| format!("let {host} join again"))), true)
        }
        Some(VolumeNodeUnavailableReason::Drained | VolumeNodeUnavailableReason::Paused) => {
            let command = format!("`swarm volume move {} NODE`", data.title(copy));
            (
                vec![
                    activate(&host, &data.node_reference(copy)),
                    format!("move the volume of {service}: {command}"),
                ],
                false,
            )
        }
        None => (vec![format!("mount the disk of {name} on {host}, or put the volume back")], true),
    };
    let mut remedies: Vec<_> = safe.into_iter().map(Remedy::safe).collect();
    if is_lost {
        let for_service = |it: Remedy| Remedy { text: format!("for {service}, {}", it.text), ..it };
        remedies.extend(recovery::of_unavailable(data, spec, copy).into_iter().map(for_service));
    }
    let failover = FailoverOutlook::of(data.state, copy).filter(|_| is_lost).map(|it| it.text);
    let node = data.state.node(copy.node());
    let is_node_down = node.is_some_and(|it| it.status.reachability == Reachability::Unreachable);
    UnavailableVolume { name, host, reason, is_node_down, failover, remedies }
}
