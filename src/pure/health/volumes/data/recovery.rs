//! How a service can continue without the current copy of its volume: with another copy, a backup, or an empty volume.

use swarm_domain::backup::plan::BackupPlan;
use swarm_domain::text::shell;
use swarm_domain::volume::copy::InactiveVolumeCopyKind;
use swarm_domain::volume::{VolumeNodeUnavailableReason, volume_name};
use swarm_domain::{Node, NodeId, ServiceSpec, Timestamp};
use swarm_state::volumes::copies::{CurrentVolumeCopy, VolumeOwnershipLookup};
use swarm_state::volumes::group::{VolumeGroup, refusal_to_run};

use super::described;
use crate::problems::{Remedy, Risk};

/// Returns the remedies for a copy that is unavailable, the safest first.
pub(super) fn of_unavailable(
    data: VolumeOwnershipLookup<'_>,
    spec: &ServiceSpec,
    copy: &CurrentVolumeCopy,
) -> Vec<Remedy> {
    let remedies = [with_copy(data, copy), with_backup(data, spec, copy), Some(empty(data, copy))];
    remedies.into_iter().flatten().collect()
}

/// Returns the remedies for a copy that its node has marked as not current, the safest first.
pub(super) fn of_contradicted(
    data: VolumeOwnershipLookup<'_>,
    spec: &ServiceSpec,
    copy: &CurrentVolumeCopy,
    kind: InactiveVolumeCopyKind,
) -> Vec<Remedy> {
    let own = format!("continue with this copy: `swarm volume use {}`", data.title(copy));
    let own = (kind != InactiveVolumeCopyKind::Incomplete).then(|| Remedy::losing_writes(own));
    let mut remedies =
        [with_copy(data, copy), own, with_backup(data, spec, copy), Some(empty(data, copy))];
    // No other copy is newer than one that was current again after the backup.
    if copy.claims().iter().any(|it| data.is_succeeded_on(it, copy.node())) {
        remedies.swap(0, 1);
    }
    remedies.into_iter().flatten().collect()
}

/// Returns remedies as the end of an alarm's message, in which they follow another one.
pub(super) fn as_alternatives(remedies: &[Remedy]) -> String {
    let alternative = |Remedy { risk, text }: &Remedy| match risk {
        Risk::AbandonsData => format!("; or, {text}"),
        Risk::Safe | Risk::LosesRecentWrites | Risk::RemovesNode => format!("; or {text}"),
    };
    remedies.iter().map(alternative).collect()
}

/// Returns the advice to switch a service to the newest complete copy of its volume on a reachable node.
/// The advice also covers the other volumes that must be on the same node.
fn with_copy(data: VolumeOwnershipLookup<'_>, copy: &CurrentVolumeCopy) -> Option<Remedy> {
    let group = VolumeGroup::of(data, vec![copy.clone()]);
    let usable = |node: &Node, volume: &str| {
        let has_data = data.reported(node.id, volume).is_some_and(|it| !it.empty);
        let other = data.other_copy(node.id, volume);
        let is_complete = other.is_none_or(|it| it.kind != InactiveVolumeCopyKind::Incomplete);
        (has_data && is_complete && data.claimed_copy(node.id, volume).is_none()).then_some(other)
    };
    let nodes = data.state.nodes.values().filter(|it| {
        it.id != copy.node()
            && !matches!(
                VolumeNodeUnavailableReason::of(Some(it)),
                Some(VolumeNodeUnavailableReason::Down(_))
            )
    });
    // `volume use` would give a copy back to the slot that it came from.
    let is_of_other_slot = |node: NodeId| {
        let mut others = data.claims.on_volume(copy.volume()).filter(|it| {
            it.node != copy.node() && copy.claims().iter().any(|own| own.service == it.service)
        });
        others.any(|claim| {
            claim.superseded.iter().any(|it| it.node == node)
                || claim.standby.as_ref().is_some_and(|it| it.node == node)
        })
    };
    let nodes = nodes.filter(|it| !is_of_other_slot(it.id));
    let candidates = nodes.filter_map(|node| Some((node, usable(node, copy.volume())?)));
    // Prefer data without a marker file: it is the result of a move that the restored cluster state has no record of.
    let (node, other) = candidates
        .max_by_key(|(_, other)| other.map_or(Some(Timestamp(u64::MAX)), |it| it.as_of))?;
    let volumes =
        group.copies.iter().map(CurrentVolumeCopy::volume).filter(|it| usable(node, it).is_some());
    let names: Vec<_> =
        volumes.map(|volume| data.state.volume_reference(node.id, volume)).collect();
    let what = other.map_or_else(|| "copy".to_owned(), |it| described(it.kind, it.as_of));
    let loss = if other.is_some() { ", without later writes" } else { "" };
    let refusal = refusal_to_run(data.state, node, &group.members)
        .map(|it| format!(" ({it})"))
        .unwrap_or_default();
    let first = data.state.unfenced_writer_advice(copy.node(), copy.volume());
    let first = first.map(|it| format!("{it}; then ")).unwrap_or_default();
    Some(Remedy::losing_writes(format!(
        "{first}continue with the {what} on {}{loss}{refusal}: `swarm volume use {}`",
        node.title(),
        names.join(" ")
    )))
}

fn with_backup(
    data: VolumeOwnershipLookup<'_>,
    spec: &ServiceSpec,
    copy: &CurrentVolumeCopy,
) -> Option<Remedy> {
    let (volume, slot) = (copy.volume(), copy.claims().first()?.slot);
    let is_meant =
        |source: &str| volume_name(source, &spec.name, slot).is_some_and(|it| it == volume);
    let (_, plan) = BackupPlan::all(spec).find(|(source, _)| is_meant(source))?;
    let held = data
        .state
        .node(copy.node())
        .and_then(|it| it.volumes().iter().find(|it| it.name == volume));
    let last = held.map(|it| it.backup.last).filter(|at| at.0 > 0);
    let which =
        last.map_or_else(|| "a backup".to_owned(), |at| format!("the backup of {}", at.brief()));
    let node = if data.unavailability(copy).is_some() {
        "NODE".to_owned()
    } else {
        data.node_reference(copy)
    };
    Some(Remedy::losing_writes(match plan.dump.is_empty() {
        true => {
            format!(
                "restore {which}: `swarm volume restore {node}/{volume} --from {}`",
                shell::quote(&plan.to)
            )
        }
        false => {
            format!("start with an empty volume and restore {which}, a dump in {}", plan.to)
        }
    }))
}

fn empty(data: VolumeOwnershipLookup<'_>, copy: &CurrentVolumeCopy) -> Remedy {
    let text = format!(
        "to abandon the data and start with an empty volume, `swarm volume detach {}`",
        data.title(copy)
    );
    Remedy { risk: Risk::AbandonsData, text }
}
