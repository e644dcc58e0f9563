//! The advice for volumes whose claims are uncertain after a restore of the cluster. It never includes removing a copy.

use std::sync::Arc;

use swarm_domain::volume::claim::VolumeClaimRole;
use swarm_domain::volume::copy::InactiveVolumeCopyKind;
use swarm_domain::{NodeId, ServiceSpec};
use swarm_state::State;
use swarm_state::volumes::copies::{CurrentVolumeCopy, VolumeOwnershipLookup};
use swarm_state::volumes::group::VolumeGroup;
use swarm_state::volumes::lineage::ClaimUncertainty;
use swarm_state::volumes::placer::VolumePlacementResolver;

use crate::report::HealthRecommendation;

/// Says which copies of a volume are or may be newer than the current one, and lists the remedies, the safest first.
pub fn advice(data: VolumeOwnershipLookup<'_>, uncertainty: &ClaimUncertainty) -> String {
    let ClaimUncertainty { volume, claimed, newer, awaited } = uncertainty;
    let recorded = claimed.as_ref().map_or_else(|| "a new volume".to_owned(), |it| data.title(it));
    let group = claimed.as_ref().map(|it| VolumeGroup::of(data, vec![it.clone()]).copies);
    let group = group.unwrap_or_default();
    let (mut facts, mut ways) = (Vec::new(), Vec::new());
    if let Some(newest) = newer.first() {
        let rank = match claimed {
            Some(_) => format!("newer than {recorded}"),
            None => "the newest copy".to_owned(),
        };
        let (host, since) = (host(data.state, newest.node), newest.since.brief());
        facts.push(format!("{host}/{volume}, in use from {since}, is {rank}"));
    }
    if let Some(first) = awaited.first() {
        let hosts = uncertainty.awaited_names();
        facts.push(format!("{hosts} may have newer data of volume {volume} than {recorded}"));
        ways.push(format!("start {hosts} (a former manager must join again)"));
        ways.push(format!("if a host is lost for good, `{}`", give_up_command(data.state, first)));
    }
    if let Some(newest) = newer.first().filter(|it| !has_stale_claim(data, it.node, volume)) {
        let is_there = |copy: &&CurrentVolumeCopy| {
            data.uncertainty(copy)
                .is_some_and(|it| it.newer.iter().any(|it| it.node == newest.node))
        };
        let others = group.iter().skip(1).filter(is_there).map(CurrentVolumeCopy::volume);
        let command =
            use_command(data.state, newest.node, [volume.as_str()].into_iter().chain(others));
        ways.push(format!("continue with the newer copy: {command}"));
    }
    match claimed {
        Some(copy) if is_choosable(data, copy) => {
            let uncertain = group.iter().filter(|it| data.uncertainty(it).is_some());
            let command =
                use_command(data.state, copy.node(), uncertain.map(CurrentVolumeCopy::volume));
            ways.push(format!("to continue with {recorded}, without later writes, {command}"));
        }
        Some(_) if newer.is_empty() => ways.push(format!(
            "to abandon the data and start with an empty volume, `swarm volume detach {recorded}`"
        )),
        None if newer.is_empty() => {
            ways.push(format!(
                "to start with an empty volume, `swarm volume create NODE/{volume}`"
            ));
        }
        Some(_) | None => {}
    }
    if ways.is_empty() {
        ways.push("see `swarm volume ls`".to_owned());
    }
    format!("the cluster was restored, and {}: {}", facts.join(", and "), ways.join("; or "))
}

/// Says how to bring a volume that was first used after the backup to the node of its task's other volumes.
pub fn advice_to_move(state: &State, volume: &str, holder: NodeId, other: NodeId) -> String {
    let (copy, other) = (format!("{}/{volume}", host(state, holder)), host(state, other));
    format!(
        "the cluster was restored, and {copy} has data of a task whose other volumes are on \
         {other}: `swarm volume move {copy} {other}`"
    )
}

/// Whether `volume use` accepts a claimed copy.
fn is_choosable(data: VolumeOwnershipLookup<'_>, copy: &CurrentVolumeCopy) -> bool {
    match data.contradicting_marker(copy) {
        Some(kind) => kind != InactiveVolumeCopyKind::Incomplete,
        None => data.is_usable(copy),
    }
}

fn host(state: &State, node: NodeId) -> String {
    state.node(node).map(|it| state.node_reference(it)).unwrap_or_default()
}

/// Returns the command that ends the wait for a host. A former manager has no node.
fn give_up_command(state: &State, host: &str) -> String {
    let node = state.nodes.values().find(|it| it.title() == host || it.id.to_string() == host);
    node.map_or_else(
        || format!("swarm node rm --force {host}"),
        |it| state.node_removal_command(it),
    )
}

fn use_command<'a>(state: &State, node: NodeId, volumes: impl Iterator<Item = &'a str>) -> String {
    let copies: Vec<_> = volumes.map(|volume| state.volume_reference(node, volume)).collect();
    format!("`swarm volume use {}`", copies.join(" "))
}

/// Whether the claims give a node's copy to a slot that has left it, and for which `volume use` would confirm it.
fn has_stale_claim(data: VolumeOwnershipLookup<'_>, node: NodeId, volume: &str) -> bool {
    let uncertainty = data.claimed_copy(node, volume).and_then(|it| data.uncertainty(&it));
    uncertainty.is_some_and(|it| !it.newer.is_empty())
}

/// Returns the uncertainty of a volume of a service that has a newer copy, whether or not a task waits for it.
pub(crate) fn newer_copy(
    data: VolumeOwnershipLookup<'_>,
    placer: &VolumePlacementResolver,
    spec: &ServiceSpec,
) -> Option<ClaimUncertainty> {
    data.state.last_restore()?;
    let claims = data.claims.of_service(&spec.name).filter(|it| !it.detached);
    let writers = claims.filter(|it| data.role(it) == VolumeClaimRole::Writer).map(Arc::as_ref);
    let copies = writers.filter_map(|it| data.claimed_copy(it.node, &it.volume));
    let all = copies.filter_map(|copy| placer.uncertainty(data, &copy));
    // A slot can take its newest copy only after the slot that claims that copy has left it.
    all.filter(|it| !it.newer.is_empty())
        .min_by_key(|it| has_stale_claim(data, it.newer[0].node, &it.volume))
}

/// Returns a hint for each host whose absence since a restore would keep the next tasks with volumes from starting.
pub(crate) fn hints(state: &State) -> Vec<HealthRecommendation> {
    let hint = |host: String| {
        let text = format!(
            "it has not reported its volumes since the cluster was restored, so new tasks with \
             volumes wait: start it (a former manager must join again); or, if it is lost for \
             good, `{}`",
            give_up_command(state, &host)
        );
        HealthRecommendation { service: host, text }
    };
    let hosts = if state.claims.is_empty() { Vec::new() } else { state.awaited_hosts() };
    hosts.into_iter().map(hint).collect()
}
