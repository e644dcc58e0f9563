//! Finds the node to which a waiting task returns, by the claims of its place in the service and by
//! the volumes that nodes report.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::volumes::{VolumeFinder, has_data};
use crate::domain::service::VersionNumber;
use crate::domain::task::Slot;
use crate::domain::volume::{Away, HeldVolume};
use crate::domain::{Claim, Node, NodeId};
use crate::planner::claims::{TiedVolume, tied_volumes};
use crate::planner::facts::VersionFacts;
use crate::planner::pass::Pass;
use crate::planner::service_plan::ServicePlan;
use crate::state::filter::UnfitCause;

/// Where a waiting task may run, as far as its data decides.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum DataHome {
    /// On any node.
    #[default]
    Anywhere,
    /// Only on the node with this id and name, where its data is.
    Only(NodeId, String),
    /// On this node if it has room.
    Rather(NodeId),
    /// Where no volume of these names lies, as the user gave the data up.
    Without(BTreeSet<String>, NodeId),
    /// Nowhere now, for the reason given: its data vanished from the node where it was, or an
    /// earlier task may still run.
    Nowhere(String),
}

/// What is known about volumes while the homes of tasks are found.
#[derive(Debug, Default)]
pub(super) struct HomeSearch {
    finder: VolumeFinder,
    /// Volumes of nodes to which a waiting task of the service returns.
    taken: BTreeSet<(NodeId, String)>,
    /// The volumes of a name that tasks of a version of the service have not claimed.
    unclaimed: BTreeMap<(VersionNumber, String), Unclaimed>,
}

/// Where the volumes of a name lie that the places of a service have not claimed.
#[derive(Debug)]
enum Unclaimed {
    /// Another service uses one on this node.
    Shared(NodeId),
    /// On these nodes nobody uses it; the volume that was used last comes last.
    Free(Vec<NodeId>),
}

impl HomeSearch {
    /// Turns to the tasks of another service.
    pub(super) fn turn(&mut self) {
        self.taken.clear();
        self.unclaimed.clear();
    }
}

/// The home of a waiting task of a version in a slot.
pub(super) fn of(
    pass: &Pass<'_>,
    plan: &mut ServicePlan,
    (version, slot): (VersionNumber, Slot),
    search: &mut HomeSearch,
) -> DataHome {
    let facts = plan.facts(pass, version);
    let volumes = tied_volumes(pass, plan, &facts, slot);
    if volumes.is_empty() {
        return DataHome::Anywhere;
    }
    let claimed = |it: &TiedVolume| plan.claims.get(slot, &it.source).map(Arc::clone);
    let (firm, loose): (Vec<_>, Vec<_>) = volumes.into_iter().partition(|it| it.tie.is_firm());
    let claims: Vec<Arc<Claim>> = firm.iter().filter_map(claimed).collect();
    // Of two volumes on two nodes the one that was written later counts.
    if let Some(claim) = claims.iter().filter(|it| !it.detached).max_by_key(|it| it.since) {
        return at_claim(pass, &facts, claim);
    }
    if let Some(claim) = claims.first() {
        let names = claims.iter().map(|it| it.volume.clone()).collect();
        return DataHome::Without(names, claim.node);
    }
    let found = firm.iter().map(|it| unclaimed(pass, plan, (&facts, it), search));
    let found = found.max_by_key(|home| match home {
        DataHome::Only(..) => 2,
        DataHome::Rather(_) => 1,
        DataHome::Anywhere | DataHome::Without(..) | DataHome::Nowhere(_) => 0,
    });
    match found {
        Some(home) if home != DataHome::Anywhere => home,
        _ => {
            let claims = loose.iter().filter_map(claimed);
            let last = claims.max_by_key(|it| it.since);
            last.map_or(DataHome::Anywhere, |claim| DataHome::Rather(claim.node))
        }
    }
}

/// The node of a claim; if the constraints exclude it, the node of the copy that was used last.
fn at_claim(pass: &Pass<'_>, facts: &VersionFacts, claim: &Claim) -> DataHome {
    let node = pass.roster.get(claim.node);
    let home =
        || DataHome::Only(claim.node, node.map_or_else(|| claim.host.clone(), |it| it.title()));
    let Some(node) = node else { return home() };
    if facts.demand.allows(node) {
        let is_missing = |it: &HeldVolume| it.name == claim.volume && it.missing;
        return match node.volumes().iter().any(is_missing) {
            true => DataHome::Nowhere(format!("{} gone from {}", claim.volume, node.title())),
            false => home(),
        };
    }
    let copies = copies(pass, facts, &claim.volume);
    let last = copies.max_by_key(|(_, volume)| volume.last_use);
    last.map_or_else(home, |(node, _)| DataHome::Only(node.id, node.title()))
}

/// The volumes of a name with data, on nodes that a task may use.
fn copies<'a>(
    pass: &'a Pass<'_>,
    facts: &'a VersionFacts,
    name: &'a str,
) -> impl Iterator<Item = (&'a Arc<Node>, &'a HeldVolume)> {
    let nodes = pass.roster.iter().filter(move |node| facts.demand.allows(node));
    let volumes = nodes.flat_map(|node| node.volumes().iter().map(move |it| (node, it)));
    volumes.filter(move |(_, it)| it.name == name && has_data(it))
}

/// The home of a place in a service that has no claim on a volume yet: if possible, the node on
/// which another service uses the volume; else the volume of its name that nobody claims, such as
/// that of a service that was renamed.
fn unclaimed(
    pass: &Pass<'_>,
    plan: &ServicePlan,
    (facts, volume): (&VersionFacts, &TiedVolume),
    search: &mut HomeSearch,
) -> DataHome {
    let HomeSearch { finder, taken, unclaimed } = search;
    let found = unclaimed
        .entry((facts.number, volume.name.clone()))
        .or_insert_with(|| look_for(pass, plan, (facts, &volume.name), finder));
    let nodes = match found {
        Unclaimed::Shared(node) => return DataHome::Rather(*node),
        Unclaimed::Free(nodes) => nodes,
    };
    while let Some(node) = nodes.pop() {
        if taken.insert((node, volume.name.clone())) {
            let title = pass.roster.get(node).map(|it| it.title()).unwrap_or_default();
            return DataHome::Only(node, title);
        }
    }
    DataHome::Anywhere
}

fn look_for(
    pass: &Pass<'_>,
    plan: &ServicePlan,
    (facts, name): (&VersionFacts, &str),
    finder: &mut VolumeFinder,
) -> Unclaimed {
    let lives = |claim: &Arc<Claim>| {
        let service = pass.view.service_named(&claim.service);
        claim.service == plan.service.name || service.is_some_and(|service| !service.removing)
    };
    let (mut claims, places) = finder.find(pass, name);
    claims.retain(|claim| !claim.detached && lives(claim));
    let of_others = claims.iter().filter(|claim| claim.service != plan.service.name);
    if let Some(other) = of_others.max_by_key(|claim| claim.since) {
        return Unclaimed::Shared(other.node);
    }
    if places.is_empty() {
        return Unclaimed::Free(Vec::new());
    }
    let mut used: BTreeSet<NodeId> = claims.iter().map(|claim| claim.node).collect();
    used.extend(plan.members.iter().filter(|it| it.is_live()).filter_map(|it| it.task.node));
    let nodes = places.iter().map(|place| pass.roster.at(*place));
    let free = nodes.filter(|node| !used.contains(&node.id) && facts.demand.allows(node));
    let last_use = |node: &Node| {
        let volume = node.volumes().iter().find(|it| it.name == name);
        volume.map(|it| it.last_use)
    };
    let mut free: Vec<_> = free.map(|node| (last_use(node), Reverse(node.id))).collect();
    free.sort_unstable();
    Unclaimed::Free(free.into_iter().map(|(_, Reverse(node))| node).collect())
}

impl DataHome {
    /// The only node on which the task may run.
    pub(super) fn only(&self) -> Option<NodeId> {
        match self {
            Self::Only(node, _) => Some(*node),
            Self::Anywhere | Self::Rather(_) | Self::Without(..) | Self::Nowhere(_) => None,
        }
    }

    /// The positions of nodes that the task may not use.
    pub(super) fn barred(&self, pass: &Pass<'_>) -> BTreeSet<usize> {
        match self {
            Self::Anywhere | Self::Only(..) | Self::Rather(_) => BTreeSet::new(),
            Self::Nowhere(_) => (0..pass.roster.len()).collect(),
            Self::Without(names, former) => {
                let has = |it: &HeldVolume| names.contains(&it.name) && !it.empty;
                let nodes = pass.roster.iter().enumerate();
                let barred =
                    nodes.filter(|(_, it)| it.id == *former || it.volumes().iter().any(has));
                barred.map(|(place, _)| place).collect()
            }
        }
    }

    /// Why the task does not run where its data is; `None` if the data does not decide.
    pub(super) fn explain(&self, pass: &Pass<'_>, cause: Option<UnfitCause>) -> Option<String> {
        let (node, host) = match self {
            Self::Only(node, host) => (pass.roster.get(*node), host),
            Self::Nowhere(text) => return Some(text.clone()),
            Self::Anywhere | Self::Rather(_) | Self::Without(..) => return None,
        };
        if let Some(away) = Away::of(node.map(Arc::as_ref)) {
            return Some(away.text(host, None));
        }
        Some(match cause {
            Some(UnfitCause::Resources) => format!("no room on {host}, where its data is"),
            Some(UnfitCause::Constraints) => {
                format!("data on {host}, which its constraints exclude")
            }
            Some(cause) => format!("data on {host}: {}", cause.text(1)),
            None => format!("data on {host}"),
        })
    }
}
