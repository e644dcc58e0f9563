//! Alarms for services that cannot run because of their volumes. Each lists the remedies, the safest first: abandoning the
//! data comes last.

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_domain::service::progress::has_slot_on;
use swarm_domain::task::Slot;
use swarm_domain::text::shell;
use swarm_domain::volume::claim::VolumeExistenceCertainty;
use swarm_domain::volume::copy::InactiveVolumeCopyKind;
use swarm_domain::volume::fault::{DiskFault, VolumeFault};
use swarm_domain::volume::{VolumeNodeUnavailableReason, volume_name};
use swarm_domain::{Node, NodeId, Service, ServiceSpec, Task, TaskState, Timestamp, VolumeClaim};
use swarm_state::State;
use swarm_state::volumes::copies::{CurrentVolumeCopy, VolumeOwnershipLookup};
use swarm_state::volumes::group::{VolumeGroup, VolumeGroupMember, refusal_to_run};
use swarm_state::volumes::lineage::ClaimUncertainty;
use swarm_state::volumes::placement::{
    SlotPlacementRequest, VolumePlacement, VolumePlacementError,
};
use swarm_state::volumes::placer::VolumePlacementResolver;

use super::failover::FailoverOutlook;
use super::lineage;
use crate::alarm::{Alarm, AlarmName};

/// Returns one alarm for each service that cannot start because its volume is unavailable or missing.
pub(crate) fn alarms(state: &State) -> Vec<Alarm> {
    // After a restore, a task may wait for a volume of which the state knows nothing.
    if state.claims.is_empty()
        && state.last_restore().is_none()
        && state.nodes.values().all(|node| node.volumes().is_empty())
    {
        return Vec::new();
    }
    let placer = VolumePlacementResolver::default();
    let alarm = |service: &Service| {
        let (name, text) = problem_of_service(state, &placer, service)?;
        Some(Alarm { name, subject: service.name.clone(), text })
    };
    state.user_services().filter_map(|service| alarm(service)).collect()
}

/// Returns the volume problem, if any, that keeps a replica of a service from running.
pub(crate) fn problem_of_service(
    state: &State,
    placer: &VolumePlacementResolver,
    service: &Service,
) -> Option<VolumeProblem> {
    let (data, spec) = (state.data(), state.current_spec(service)?);
    let is_held = |task: &&Arc<Task>| {
        task.is_live()
            && (task.status.state < TaskState::Ready || state.is_on_unreachable_node(task))
    };
    let of_task = |task: &Arc<Task>| {
        let placement = state.data_placement(placer, task)?;
        // An assigned task has passed the constraint and resource checks, and continues to start while its node is
        // paused.
        let is_paused =
            matches!(placement.away(data), Some((_, VolumeNodeUnavailableReason::Paused)));
        if task.node.is_some() && is_paused {
            return None;
        }
        let exclusion = || excluded(data, spec, task.slot, &placement);
        problem(data, spec, &placement).or_else(|| task.node.is_none().then(exclusion)?)
    };
    let newer = lineage::newer_copy(data, placer, spec);
    newer
        .map(|it| (AlarmName::DataBlocked, lineage::advice(data, &it)))
        .or_else(|| state.tasks_of(service.id).filter(is_held).find_map(of_task))
        .or_else(|| without_task(data, spec))
}

/// Returns the reasons why service replicas (slots) cannot run with their service's current spec, whether or not they
/// have a task yet.
pub fn waiting_reasons(state: &State, slots: Vec<(String, Slot)>) -> Vec<String> {
    let (data, placer, mut reported) =
        (state.data(), VolumePlacementResolver::default(), BTreeSet::new());
    let of_slot = |(service, slot): (String, Slot)| {
        let spec = state.current_spec(state.service_named(&service).filter(|it| !it.removing)?)?;
        let volumes = spec.tied_volumes(slot);
        let placement = placer.place(data, SlotPlacementRequest { spec, slot, volumes: &volumes });
        let (_, text) =
            problem(data, spec, &placement).or_else(|| excluded(data, spec, slot, &placement))?;
        reported.insert(service.clone()).then(|| format!("{service} cannot start: {text}"))
    };
    slots.into_iter().filter_map(of_slot).collect()
}

type VolumeProblem = (AlarmName, String);

/// Returns the volume problem, if any, that keeps a service replica (slot) from running. Placement constraints and
/// resources are not considered.
fn problem(
    data: VolumeOwnershipLookup<'_>,
    spec: &ServiceSpec,
    placement: &VolumePlacement,
) -> Option<VolumeProblem> {
    // If only the host with the data is absent, the alarm about that host has the better remedies.
    let is_elsewhere = |it: &ClaimUncertainty, copy| {
        !it.newer.is_empty() || it.awaited != [data.node_reference(copy)]
    };
    match (placement.away(data), &placement.obstacle) {
        (Some((copy, _)), Some(VolumePlacementError::Uncertain(it))) if is_elsewhere(it, copy) => {}
        (Some((copy, away)), _) => return Some(node_away(data, spec, copy, away)),
        (None, _) => {}
    }
    let mut marked =
        placement.copies.iter().filter_map(|it| Some((it, data.contradicting_marker(it)?)));
    match (&placement.obstacle, marked.next()) {
        (
            Some(
                VolumePlacementError::Maintenance(_)
                | VolumePlacementError::Stopping(_)
                | VolumePlacementError::UnrecordedStandby(_),
            ),
            _,
        ) => None,
        (Some(VolumePlacementError::Uncertain(uncertainty)), _) => {
            Some((AlarmName::DataBlocked, lineage::advice(data, uncertainty)))
        }
        (Some(VolumePlacementError::Missing(copy)), _) => Some(missing(data, spec, copy)),
        (Some(VolumePlacementError::Fault(copy, fault)), _) => {
            Some(faulty(data, spec, copy, *fault))
        }
        (_, Some((copy, kind))) => Some(contradicted(data, spec, copy, kind)),
        (Some(VolumePlacementError::Split(one, other)), _) => Some(
            own_and_shared(data, spec, one, other).unwrap_or_else(|| split(data, spec, one, other)),
        ),
        (Some(VolumePlacementError::ApartFromLostClaim { volume, holder, other }), _) => Some((
            AlarmName::DataBlocked,
            lineage::advice_to_move(data.state, volume, *holder, *other),
        )),
        (Some(VolumePlacementError::OtherCopy(volume, copy)), _) => {
            let name = data.state.volume_reference(copy.node, volume);
            // Do not suggest `volume use` if it would replace the data of another replica.
            let is_current_data =
                |it: &CurrentVolumeCopy| it.data_set().is_some() && it.data_set() == copy.data_set;
            let is_of_others = data.is_written(volume)
                && !data.claims.on_copy(copy.node, volume).any(|it| it.detached)
                || data.current_copies(volume).iter().any(is_current_data);
            let way = match copy.kind {
                InactiveVolumeCopyKind::Incomplete => String::new(),
                _ if is_of_others => String::new(),
                InactiveVolumeCopyKind::Standby | InactiveVolumeCopyKind::Superseded => {
                    format!("to continue with that copy, `swarm volume use {name}`; ")
                }
            };
            let text = format!(
                "it needs a new volume {volume}, but the node where it may run already has \
                 {name} ({}): {way}to delete that copy and start with an empty volume, `swarm \
                 volume rm {name}`",
                described(copy.kind, copy.as_of)
            );
            Some((AlarmName::DataBlocked, text))
        }
        (None, None) => None,
    }
}

/// Returns an alarm for a service's volume problem in cases where no pending task exists to show it: the volume is
/// missing, or no node can run a global service.
fn without_task(data: VolumeOwnershipLookup<'_>, spec: &ServiceSpec) -> Option<VolumeProblem> {
    let is_mounted = |slot, volume: &str| {
        spec.tied_volumes(slot).iter().any(|it| it.name == volume && it.tie.needs_current_copy())
    };
    let claims = data.claims.of_service(&spec.name).filter(|it| {
        it.presence == VolumeExistenceCertainty::Reported
            && data.reported(it.node, &it.volume).is_none()
    });
    let mut copies = claims
        .filter(|it| is_mounted(it.slot, &it.volume))
        .filter_map(|it| data.current_copy(it.node, &it.volume));
    if let Some(copy) = copies.find(|it| data.is_missing(it) && !it.is_in_maintenance()) {
        return Some(missing(data, spec, &copy));
    }
    let nodes = data.state.data_nodes(spec)?;
    let runs_on =
        |node: &NodeId| data.state.node(*node).is_some_and(|it| has_slot_on(it, spec, None));
    if nodes.iter().any(runs_on) {
        return None;
    }
    // Placing the service like a replica reveals where its data is.
    let (slot, mut volumes) = (Slot::Number(1), spec.tied_volumes(Slot::Number(1)));
    volumes.retain(|it| !it.tie.is_writer());
    let placement = VolumePlacementResolver::default()
        .place(data, SlotPlacementRequest { spec, slot, volumes: &volumes });
    problem(data, spec, &placement).or_else(|| excluded(data, spec, slot, &placement))
}

fn host(data: VolumeOwnershipLookup<'_>, node: NodeId) -> String {
    data.state.node(node).map(|it| it.title()).unwrap_or_default()
}

fn described(kind: InactiveVolumeCopyKind, as_of: Option<Timestamp>) -> String {
    let time = as_of.map(|at| format!(" of {}", at.brief())).unwrap_or_default();
    format!("{} copy{time}", kind.as_str())
}

fn node_away(
    data: VolumeOwnershipLookup<'_>,
    spec: &ServiceSpec,
    copy: &CurrentVolumeCopy,
    away: VolumeNodeUnavailableReason,
) -> VolumeProblem {
    let (host, volume) = (data.host(copy), copy.volume());
    let with_others = |first: String| {
        let outlook = FailoverOutlook::of(data.state, copy).map(|it| it.before_remedies());
        let others = recovery::as_alternatives(&recovery::of_unavailable(data, spec, copy));
        format!("{}{first}{others}", outlook.unwrap_or_default())
    };
    let (name, state, ways) = match away {
        VolumeNodeUnavailableReason::Down(_) => {
            (AlarmName::DataAway, "is down", with_others(format!("start {host}")))
        }
        VolumeNodeUnavailableReason::Removed => (
            AlarmName::DataAway,
            "was removed from the swarm",
            with_others(format!("let {host} join again")),
        ),
        VolumeNodeUnavailableReason::Drained | VolumeNodeUnavailableReason::Paused => {
            let is_drained = away == VolumeNodeUnavailableReason::Drained;
            let outlook = FailoverOutlook::of(data.state, copy).filter(|_| is_drained);
            let ways = format!(
                "{}`swarm node update --availability active {}`; or `swarm volume move {} NODE`",
                outlook.map(|it| it.before_remedies()).unwrap_or_default(),
                data.node_reference(copy),
                data.title(copy)
            );
            (AlarmName::DataDrained, "takes no tasks", ways)
        }
    };
    (name, format!("its volume {volume} is on {host}, which {state}: {ways}"))
}

fn faulty(
    data: VolumeOwnershipLookup<'_>,
    spec: &ServiceSpec,
    copy: &CurrentVolumeCopy,
    fault: VolumeFault,
) -> VolumeProblem {
    let (host, volume) = (data.host(copy), copy.volume());
    let outlook = FailoverOutlook::of(data.state, copy).map(|it| it.before_remedies());
    let first = match fault {
        VolumeFault::Disk(DiskFault::Full) => format!("free up space on {host}"),
        VolumeFault::Disk(DiskFault::Hung | DiskFault::Failing) => {
            format!("repair the disk of {host}")
        }
        VolumeFault::RolledBack => format!(
            "if {host} was put back to a snapshot on purpose, continue with its data: `swarm \
             volume use {}`",
            data.title(copy)
        ),
    };
    let others = recovery::as_alternatives(&recovery::of_unavailable(data, spec, copy));
    let outlook = outlook.unwrap_or_default();
    (
        AlarmName::DataBlocked,
        format!("its volume {volume} on {host} {fault}: {outlook}{first}{others}"),
    )
}

fn missing(
    data: VolumeOwnershipLookup<'_>,
    spec: &ServiceSpec,
    copy: &CurrentVolumeCopy,
) -> VolumeProblem {
    let (host, volume) = (data.host(copy), copy.volume());
    let ways = recovery::as_alternatives(&recovery::of_unavailable(data, spec, copy));
    let text = format!(
        "its volume {volume} is missing on {host}, because it was removed or its disk is not \
         mounted: restore the volume or mount the disk{ways}"
    );
    (AlarmName::DataMissing, text)
}

/// Returns the alarm for a copy of a volume that is up to date according to the cluster state, but not according to a
/// status file that its node keeps for the copy. This happens if the cluster was restored from an older backup, or a
/// command was interrupted.
fn contradicted(
    data: VolumeOwnershipLookup<'_>,
    spec: &ServiceSpec,
    copy: &CurrentVolumeCopy,
    kind: InactiveVolumeCopyKind,
) -> VolumeProblem {
    let host = data.host(copy);
    let as_of = data.other_copy(copy.node(), copy.volume()).and_then(|it| it.as_of);
    let ways = recovery::as_alternatives(&recovery::of_contradicted(data, spec, copy, kind));
    let text = format!(
        "{host} reports that its volume {} is not the current one ({}): see `swarm volume \
         ls`{ways}",
        copy.volume(),
        described(kind, as_of)
    );
    (AlarmName::DataBlocked, text)
}

/// Returns the alarm for a service that mounts both per-replica volumes, which are on several nodes, and one volume that
/// all replicas share, which is on a single node. Moving volumes cannot resolve this conflict.
fn own_and_shared(
    data: VolumeOwnershipLookup<'_>,
    spec: &ServiceSpec,
    one: &CurrentVolumeCopy,
    other: &CurrentVolumeCopy,
) -> Option<VolumeProblem> {
    let is_own = |copy: &CurrentVolumeCopy| {
        // Compares the mount source, since the volume name may differ from slot to slot.
        let is_same_mount = |claim: &VolumeClaim| {
            copy.claims().iter().any(|it| it.service == spec.name && it.source == claim.source)
        };
        let claims = data.claims.of_service(&spec.name);
        let claims = claims.filter(|it| !it.detached && is_same_mount(it));
        claims.map(|it| it.node).collect::<BTreeSet<_>>().len() > 1
    };
    let (own, shared) = [(one, other), (other, one)].into_iter().find(|(own, _)| is_own(own))?;
    let text = format!(
        "the service's tasks each have their own volume {} on different nodes, so they cannot \
         all mount {}: remove that mount, or run `swarm service scale {}=1`",
        own.volume(),
        data.title(shared),
        spec.name
    );
    (spec.replicas() > Some(1)).then_some((AlarmName::DataBlocked, text))
}

/// The alarm for a task whose two volumes are on different nodes.
fn split(
    data: VolumeOwnershipLookup<'_>,
    spec: &ServiceSpec,
    one: &CurrentVolumeCopy,
    other: &CurrentVolumeCopy,
) -> VolumeProblem {
    let move_command = |from: &CurrentVolumeCopy, to: &CurrentVolumeCopy| {
        let VolumeGroup { copies, members } = VolumeGroup::of(data, vec![from.clone()]);
        if copies.iter().any(|it| data.current_copy(to.node(), it.volume()).is_some()) {
            return None;
        }
        let refusal =
            data.state.node(to.node()).and_then(|node| refusal_to_run(data.state, node, &members));
        let refusal = refusal.map(|it| format!("({it}) ")).unwrap_or_default();
        Some(format!(
            "{refusal}`swarm volume move {} {}`",
            data.title(from),
            data.node_reference(to)
        ))
    };
    let moves: Vec<_> =
        [move_command(other, one), move_command(one, other)].into_iter().flatten().collect();
    let (first, second) = (data.title(one), data.title(other));
    let ways = if moves.is_empty() {
        // Detaching would not help: the next empty volume would be created on the same node.
        let commands = [other, one].into_iter().filter_map(|it| unmount_command(spec, it));
        let removals: String =
            commands.zip([": ", " or "]).map(|(it, before)| format!("{before}{it}")).collect();
        format!(
            "neither volume can be moved, because the destination node holds another task's \
             data; remove one of the mounts{removals}"
        )
    } else {
        format!(
            "{}; or, to abandon the data of one of them, `swarm volume detach {second}` or \
             `swarm volume detach {first}`",
            moves.join("; or ")
        )
    };
    (
        AlarmName::DataBlocked,
        format!("its volumes {first} and {second} must be on one node: {ways}"),
    )
}

/// Returns the command line that removes a volume's mount from a service. That command keeps the volume's data.
fn unmount_command(spec: &ServiceSpec, copy: &CurrentVolumeCopy) -> Option<String> {
    let is_meant = |source: &str| {
        let mut slots = copy.claims().iter().map(|it| it.slot);
        slots
            .any(|slot| volume_name(source, &spec.name, slot).is_some_and(|it| it == copy.volume()))
    };
    let mount = spec.task_template.container_spec.mounts.iter().find(|it| is_meant(&it.source))?;
    Some(format!("`swarm service update --mount-rm {} {}`", shell::quote(&mount.target), spec.name))
}

/// The alarm for a task whose data is on a node that is up but cannot run the task.
fn excluded(
    data: VolumeOwnershipLookup<'_>,
    spec: &ServiceSpec,
    slot: Slot,
    placement: &VolumePlacement,
) -> Option<VolumeProblem> {
    let state = data.state;
    let copies = placement
        .copies
        .iter()
        .filter(|it| placement.obstacle.is_none() && placement.has_data_on(it.node()));
    let service = state.service_named(&spec.name)?;
    let mut first = None;
    for copy in copies {
        let node = state.node(copy.node())?;
        let group = VolumeGroup::of(data, vec![copy.clone()]);
        let slot_there = if spec.mode.is_per_node() { Slot::Node(node.id) } else { slot };
        let own = [VolumeGroupMember::new(service, state.current_spec(service)?, slot_there)];
        let refusal = match slot {
            Slot::Node(own) if own != node.id => format!("its task runs on {}", host(data, own)),
            _ => refusal_to_run(state, node, &own)?,
        };
        let is_free = |it: &&Arc<Node>| {
            group.copies.iter().all(|copy| data.claimed_copy(it.id, copy.volume()).is_none())
        };
        let target = state
            .nodes
            .values()
            .filter(is_free)
            .find(|it| refusal_to_run(state, it, &group.members).is_none());
        let way = target.map(|it| {
            format!(
                "; or move the data to another node: `swarm volume move {} {}`",
                data.title(copy),
                state.node_reference(it)
            )
        });
        first.get_or_insert_with(|| {
            format!(
                "its volume {} is on {}, and {refusal}{}",
                copy.volume(),
                node.title(),
                way.unwrap_or_default()
            )
        });
    }
    let of_lost_claim = || {
        let (volume, node) =
            placement.lost_claim.as_ref().filter(|_| placement.obstacle.is_none())?;
        let own = [VolumeGroupMember::new(service, state.current_spec(service)?, slot)];
        let refusal = refusal_to_run(state, state.node(*node)?, &own)?;
        Some(format!("its volume {volume} is on {}, and {refusal}", host(data, *node)))
    };
    Some((AlarmName::DataBlocked, first.or_else(of_lost_claim)?))
}

mod recovery;
pub(crate) mod unavailable;

#[cfg(test)]
mod tests;
