//! The volumes of all nodes: whose data they hold, and whether it can be used.

pub(crate) mod cluster_volumes;
pub(crate) mod copies;
pub mod data;
pub(crate) mod failover;
pub(crate) mod image_volumes;
pub mod lineage;
pub(crate) mod unmounted_data;

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_domain::backup::plan::BackupPlan;
use swarm_domain::task::Slot;
use swarm_domain::volume::claim::{VolumeClaimRole, VolumeExistenceCertainty};
use swarm_domain::volume::copy::InactiveVolumeCopyKind;
use swarm_domain::volume::{ReportedVolume, VolumeNodeUnavailableReason, volume_name};
use swarm_domain::{NodeId, TaskState, Timestamp, VolumeClaim};
use swarm_state::State;

use super::alarm::{Alarm, AlarmName};
use super::facts::name_of;

/// A volume on a node, with its owners and its state, as `swarm volume ls` lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeRow {
    pub node: NodeId,
    /// The name of the node that holds the volume.
    pub host: String,
    pub name: String,
    /// The service replicas (slots) whose data the volume holds, such as `shop_db.1`.
    pub owners: Vec<String>,
    pub state: VolumeState,
    /// Whether this is the current copy of the volume, or a standby, incomplete or outdated one; `None` if it holds no
    /// data that the cluster tracks.
    pub standing: Option<VolumeCopyStatus>,
    /// The service replicas (slots) that can run only on the node that holds this volume. Replicas of global services are
    /// not listed.
    pub tied: Vec<String>,
}

/// Whether a copy of a volume is the current one, or a standby, outdated or incomplete copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeCopyStatus {
    /// The up-to-date copy of the volume, which tasks use.
    Current,
    /// A copy that is newer than the current one, because the cluster was restored to an earlier time.
    Newer,
    /// A standby, outdated or incomplete copy of the volume, which no task may use. Holds the time at which the copy's
    /// data was up to date, if known.
    Other(InactiveVolumeCopyKind, Option<Timestamp>),
}

impl VolumeCopyStatus {
    /// Returns the status of the volume copy as the command line shows it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Current => "current",
            Self::Newer => "newer",
            Self::Other(kind, _) => kind.as_str(),
        }
    }
}

/// The state of a volume, as `swarm volume ls` shows it. If several states apply, only the most significant one is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VolumeState {
    /// A task runs with the volume.
    InUse,
    /// The volume's node was removed from the cluster.
    Removed,
    /// The volume's node is unreachable.
    Down,
    /// The volume vanished from its node.
    Missing,
    Detached,
    Drained,
    /// The data is on a network share or device that other nodes can also reach.
    Share,
    Empty,
    /// The volume is unused, and a service keeps its data in a volume of the same name on another node.
    UnusedCopy,
    /// No task currently uses the volume.
    Unused,
}

impl VolumeState {
    /// Returns the volume's state as the command line shows it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::InUse => "in use",
            Self::Removed => "removed",
            Self::Down => "down",
            Self::Missing => "missing",
            Self::Detached => "detached",
            Self::Drained => "drained",
            Self::Share => "share",
            Self::Empty => "empty",
            Self::UnusedCopy => "unused copy",
            Self::Unused => "unused",
        }
    }
}

/// A node's report about a volume, together with the volume claims, which record the service replicas that have their
/// data in it.
#[derive(Default)]
struct VolumeWithClaims<'a> {
    held: Option<&'a ReportedVolume>,
    claims: Vec<&'a Arc<VolumeClaim>>,
}

/// Returns all volumes that nodes report or that are recorded as holding a service's data (volume claims), sorted by name
/// and node.
pub fn volumes(state: &State) -> Vec<VolumeRow> {
    let mut found: BTreeMap<(&str, NodeId), VolumeWithClaims<'_>> = BTreeMap::new();
    for node in state.nodes.values() {
        for volume in node.volumes() {
            found.entry((&volume.name, node.id)).or_default().held = Some(volume);
        }
    }
    // Skip volume claims that were detached before their volume existed or after it was removed.
    for claim in state
        .claims
        .values()
        .filter(|it| !it.detached || it.presence > VolumeExistenceCertainty::Reserved)
    {
        found.entry((&claim.volume, claim.node)).or_default().claims.push(claim);
    }
    let claimed = |name: &str| state.claim_table.on_volume(name).any(|it| !it.detached);
    let row = |((name, node), found): ((&str, NodeId), VolumeWithClaims<'_>)| {
        let VolumeWithClaims { held, claims } = found;
        let host = state.node(node).map(|node| name_of(node));
        let removed = || claims.first().map(|claim| claim.host.clone());
        let mut verdict = volume_state(state, node, name, held, &claims);
        if verdict == VolumeState::Unused && claims.is_empty() && claimed(name) {
            verdict = VolumeState::UnusedCopy;
        }
        VolumeRow {
            node,
            host: host.or_else(removed).unwrap_or_default(),
            name: name.to_owned(),
            owners: claims.iter().filter_map(|it| it.owner()).collect(),
            state: verdict,
            standing: copy_status(state, node, name),
            tied: tied(state, &claims),
        }
    };
    // A node also reports a volume as missing that a user has deleted while its daemon was stopped.
    found.retain(|_, it| !it.claims.is_empty() || it.held.is_none_or(|held| !held.missing));
    found.into_iter().map(row).collect()
}

fn copy_status(state: &State, node: NodeId, name: &str) -> Option<VolumeCopyStatus> {
    let data = state.data();
    let current = data.current_copy(node, name);
    match data.other_copy(node, name) {
        _ if current.is_none() && data.is_newer(node, name) => Some(VolumeCopyStatus::Newer),
        // Ignore the marker file of a copy that is being moved or restored, since the file is about to be removed.
        Some(other) if !current.as_ref().is_some_and(|it| it.is_in_maintenance()) => {
            Some(VolumeCopyStatus::Other(other.kind, other.as_of))
        }
        _ if current.is_some() => Some(VolumeCopyStatus::Current),
        // The node may have been removed, and its reports with it.
        _ => {
            let given_up = data
                .claims
                .on_copy(node, name)
                .find(|it| it.detached && it.presence > VolumeExistenceCertainty::Reserved);
            given_up.map(|it| {
                VolumeCopyStatus::Other(InactiveVolumeCopyKind::Superseded, Some(it.since))
            })
        }
    }
}

fn tied(state: &State, claims: &[&Arc<VolumeClaim>]) -> Vec<String> {
    let is_tied = |claim: &&&Arc<VolumeClaim>| {
        let service = state.service_named(&claim.service).filter(|it| !it.removing);
        let volumes =
            service.and_then(|it| state.current_spec(it)).map(|it| it.tied_volumes(claim.slot));
        !claim.detached
            && matches!(claim.slot, Slot::Number(_))
            && state.data().role(claim) > VolumeClaimRole::Replaceable
            && volumes.iter().flatten().any(|it| it.name == claim.volume)
    };
    claims.iter().filter(is_tied).filter_map(|it| it.owner()).collect()
}

fn volume_state(
    state: &State,
    node: NodeId,
    name: &str,
    held: Option<&ReportedVolume>,
    claims: &[&Arc<VolumeClaim>],
) -> VolumeState {
    let runs = |claim: &&Arc<VolumeClaim>| {
        let service = state.service_named(&claim.service);
        service.is_some_and(|service| {
            state.tasks_of(service.id).any(|task| {
                task.slot == claim.slot
                    && task.node == Some(node)
                    && task.status.state == TaskState::Running
            })
        })
    };
    match VolumeNodeUnavailableReason::of(state.node(node).map(Arc::as_ref)) {
        Some(VolumeNodeUnavailableReason::Removed) => return VolumeState::Removed,
        Some(VolumeNodeUnavailableReason::Down(_)) => return VolumeState::Down,
        Some(VolumeNodeUnavailableReason::Drained | VolumeNodeUnavailableReason::Paused) | None => {
        }
    }
    let drained = matches!(
        VolumeNodeUnavailableReason::of(state.node(node).map(Arc::as_ref)),
        Some(VolumeNodeUnavailableReason::Drained)
    );
    let copy = state.data().claimed_copy(node, name);
    if held.is_some_and(|it| it.missing) || copy.is_some_and(|it| state.data().is_missing(&it)) {
        VolumeState::Missing
    } else if claims.iter().any(runs) {
        VolumeState::InUse
    } else if !claims.is_empty() && claims.iter().all(|it| it.detached) {
        VolumeState::Detached
    } else if drained && !claims.is_empty() {
        VolumeState::Drained
    } else if held.is_some_and(|it| it.share) {
        VolumeState::Share
    } else if held.is_some_and(|it| it.empty) {
        VolumeState::Empty
    } else {
        VolumeState::Unused
    }
}

impl VolumeRow {
    /// Whether an alarm is about this copy of the volume: about its backups, about its standby copy, or about a service
    /// that cannot use it.
    pub fn is_subject_of(&self, state: &State, alarm: &Alarm) -> bool {
        let is_needed = || {
            let mut claims = state.claims_on(self.node, &self.name);
            claims.any(|claim| !claim.detached && claim.service == alarm.subject)
        };
        let is_unavailable =
            || VolumeNodeUnavailableReason::of(state.node(self.node).map(Arc::as_ref)).is_some();
        match alarm.name {
            AlarmName::VolumeBackup
            | AlarmName::CopyOld
            | AlarmName::FailedOver
            | AlarmName::FailoverUnready => {
                alarm.subject.rsplit_once('/') == Some((self.host.as_str(), self.name.as_str()))
            }
            AlarmName::DataAway => {
                matches!(self.state, VolumeState::Down | VolumeState::Removed) && is_needed()
            }
            AlarmName::DataDrained => is_unavailable() && is_needed(),
            AlarmName::DataMissing => self.state == VolumeState::Missing && is_needed(),
            AlarmName::DataBlocked => self.state != VolumeState::InUse && is_needed(),
            _ => false,
        }
    }
}

/// Returns the backup schedules in the current specs of all services, by the name of the volume.
pub fn backup_schedules(state: &State) -> BTreeMap<String, BackupPlan> {
    let mut schedules = BTreeMap::new();
    for service in state.user_services() {
        let Some(spec) = state.current_spec(service) else { continue };
        for (source, plan) in BackupPlan::all(spec) {
            let claimed = state.claim_table.of_service(&spec.name).map(|claim| claim.slot);
            let slots = state.tasks_of(service.id).map(|task| task.slot).chain(claimed);
            let names = slots.filter_map(|slot| volume_name(source, &spec.name, slot));
            schedules.extend(names.map(|name| (name, plan.clone())));
        }
    }
    schedules
}

/// Finds the volume that a user names: `NAME`, or `NODE/NAME` if several nodes have it.
pub fn find<'a>(rows: &'a [VolumeRow], text: &str) -> Result<&'a VolumeRow, String> {
    let (host, name) = text.split_once('/').unwrap_or(("", text));
    let is_host =
        |row: &VolumeRow| host.is_empty() || row.host == host || row.node.to_string() == host;
    let fits = rows.iter().filter(|row| row.name == name && is_host(row));
    match fits.collect::<Vec<_>>().as_slice() {
        [] => Err(format!("no such volume: {text}; `swarm volume ls` lists those of all nodes")),
        [one] => Ok(one),
        several => {
            let is_unique = |host: &str| several.iter().filter(|it| it.host == host).count() == 1;
            let reference = |row: &&VolumeRow| match is_unique(&row.host) {
                true => format!("{}/{name}", row.host),
                false => format!("{}/{name}", row.node),
            };
            let names: Vec<String> = several.iter().map(reference).collect();
            Err(format!("volume {text} is on several nodes: name one of {}", names.join(", ")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_on_several_nodes_needs_the_node() {
        let row = |number: u8, host: &str, name: &str| VolumeRow {
            node: NodeId::from_bytes([number; 16]),
            host: host.into(),
            name: name.into(),
            owners: Vec::new(),
            state: VolumeState::Unused,
            standing: None,
            tied: Vec::new(),
        };
        let rows = [row(1, "a", "db"), row(2, "b", "db"), row(2, "b", "web")];
        assert_eq!(find(&rows, "web").unwrap(), &rows[2]);
        assert_eq!(find(&rows, "b/db").unwrap(), &rows[1]);
        assert_eq!(find(&rows, &format!("{}/db", rows[0].node)).unwrap(), &rows[0]);
        let told = find(&rows, "db").unwrap_err();
        assert_eq!(told, "volume db is on several nodes: name one of a/db, b/db");
        assert!(find(&rows, "c/db").unwrap_err().starts_with("no such volume: c/db"));
    }
}
