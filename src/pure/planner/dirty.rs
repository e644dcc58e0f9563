//! The dirty set: the objects that a planning pass must not skip. The set may contain too many objects, never too few: it
//! saves work and never alters the result.

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_domain::node::Availability;
use swarm_domain::{Network, Node, NodeId, ServiceId, SpecVersion, Timestamp};
use swarm_state::{Event, EventKind, Object, ObjectKey, View};

use super::idle::IdleServiceDetector;
use super::nodes::fencing_exemptions::changes_eligibility;
use super::pass::{NodeSummary, PlanningPass};
use super::service_plan::ServicePlan;

/// The objects that a planning pass must examine.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub enum ObjectsToReplan {
    /// The planner must examine all objects. This is always correct, and is needed for its first run on a new leader.
    #[default]
    All,
    /// The planner must examine only the listed services and nodes, and the objects that depend on them.
    Some(DirtySet),
}

/// The services and nodes that changed since the last planning pass.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct DirtySet {
    /// Services that changed or have a task that changed.
    pub services: BTreeSet<ServiceId>,
    pub nodes: BTreeSet<NodeId>,
    /// Whether one of these nodes may have gained or lost the ability to run the successor of a fenced task.
    has_eligibility_changed: bool,
}

impl ObjectsToReplan {
    /// Returns an empty set of changed objects. Given this set, the planner only reacts to the passing of time and to
    /// node heartbeats.
    pub fn none() -> Self {
        Self::Some(DirtySet::default())
    }

    /// The objects that a planning pass must examine after these state change events.
    pub fn from_events(view: &View, events: &[Event]) -> Self {
        if view.changes_ingress_members(events) || events.iter().any(changes_probe_results) {
            return Self::All;
        }
        let has_eligibility_changed = events.iter().any(is_eligibility_change);
        let mut dirty = Self::Some(DirtySet { has_eligibility_changed, ..DirtySet::default() });
        readers_of_changed_volumes(view, events).for_each(|id| dirty.mark(ObjectKey::Service(id)));
        let default = view.cluster.as_ref().map(|cluster| cluster.default_network);
        for event in events.iter().filter(|event| !is_cursor_move(event)) {
            dirty.mark(match &event.object {
                Object::Cluster(_) => ObjectKey::Cluster,
                Object::Task(task) => ObjectKey::Service(task.service),
                Object::Claim(claim) => match view.service_named(&claim.service) {
                    Some(service) => ObjectKey::Service(service.id),
                    None => continue,
                },
                Object::Network(network) if event.kind == EventKind::Created => {
                    view.services_naming(network).for_each(|id| dirty.mark(ObjectKey::Service(id)));
                    continue;
                }
                // Outside of the default network, a gateway concerns only waiting tasks, which every pass examines.
                Object::NetworkNode(gateway) if Some(gateway.network) != default => continue,
                other => other.key(),
            });
        }
        dirty
    }

    /// Returns the objects that the planner must examine again because the timers that its earlier runs set for them have
    /// expired.
    pub fn due(timers: &[(Timestamp, ObjectKey)], now: Timestamp) -> Self {
        let mut dirty = Self::none();
        timers.iter().filter(|(at, _)| *at <= now).for_each(|(_, key)| dirty.mark(*key));
        dirty
    }

    /// Marks an object as changed, so that the next run of the planner examines it.
    pub fn mark(&mut self, key: ObjectKey) {
        let Self::Some(set) = self else { return };
        match key {
            // The cluster's history limit and default network affect every service. A task's key does not identify its
            // service, so it marks all objects; `from_events` marks the service instead.
            ObjectKey::Cluster | ObjectKey::Network(_) | ObjectKey::Task(_) => *self = Self::All,
            ObjectKey::Service(id) | ObjectKey::SpecVersion(id, _) => {
                set.services.insert(id);
            }
            ObjectKey::Node(id) | ObjectKey::NetworkNode(_, id) => {
                set.nodes.insert(id);
            }
            // A volume claim's key does not identify its service; `from_events` marks the service instead.
            ObjectKey::Claim(_) => *self = Self::All,
            // Tasks of any service may hold a cluster volume or wait for it.
            ObjectKey::ClusterVolume(_) => *self = Self::All,
            ObjectKey::Secret(_)
            | ObjectKey::GitSource(_)
            | ObjectKey::Config(_)
            | ObjectKey::ClusterImage(_)
            | ObjectKey::Stack(_)
            | ObjectKey::StackContent(..)
            | ObjectKey::Audit(_) => {}
        }
    }

    /// Adds the objects of another set to this set of objects that the planner must examine.
    pub fn merge(&mut self, other: Self) {
        match (&mut *self, other) {
            (Self::All, _) => {}
            (_, Self::All) => *self = Self::All,
            (Self::Some(mine), Self::Some(theirs)) => {
                mine.services.extend(theirs.services);
                mine.nodes.extend(theirs.nodes);
                mine.has_eligibility_changed |= theirs.has_eligibility_changed;
            }
        }
    }
}

/// Returns the services that may mount a volume whose recorded location or users (volume claims) have changed. They must
/// be looked up separately, because a service that only reads a volume may not appear in those records.
fn readers_of_changed_volumes<'a>(
    view: &'a View,
    events: &'a [Event],
) -> impl Iterator<Item = ServiceId> + 'a {
    let of_claim = |event: &'a Event| match &event.object {
        Object::Claim(claim) => Some(claim.volume.as_str()),
        _ => None,
    };
    let mut volumes: BTreeSet<&str> = events.iter().filter_map(of_claim).collect();
    if view.last_restore().is_some() {
        volumes.extend(events.iter().flat_map(volumes_with_changed_lineage));
    }
    let versions = (!volumes.is_empty()).then(|| view.specs.values()).into_iter().flatten();
    let may_mount = move |version: &&Arc<SpecVersion>| {
        let mut mounts = version.spec.task_template.containers().flat_map(|it| &it.mounts);
        mounts.any(|it| {
            let before_template = it.source.split_once("{{").map(|(start, _)| start);
            before_template.map_or_else(
                || volumes.contains(it.source.as_str()),
                |start| volumes.range(start..).next().is_some_and(|name| name.starts_with(start)),
            )
        })
    };
    versions.filter(may_mount).map(|version| version.service)
}

/// The volumes whose copy on a node may have turned out to be newer than the current one, by an event of that node.
fn volumes_with_changed_lineage(event: &Event) -> Vec<&str> {
    let Object::Node(node) = &event.object else { return Vec::new() };
    let before = match &event.before {
        Some(Object::Node(before)) => before.volumes(),
        _ => &[],
    };
    let changed = node.volumes().iter().filter(|it| !it.lineage.is_empty() && !before.contains(it));
    changed.map(|it| it.name.as_str()).collect()
}

fn is_eligibility_change(event: &Event) -> bool {
    match (&event.before, &event.object) {
        (Some(Object::Node(before)), Object::Node(now)) if event.kind == EventKind::Updated => {
            changes_eligibility(before, now)
        }
        (_, object) => matches!(object, Object::Node(_)),
    }
}

/// Whether an event changes which silent nodes are known to respond.
fn changes_probe_results(event: &Event) -> bool {
    let Object::Node(node) = &event.object else { return false };
    let before = match &event.before {
        Some(Object::Node(before)) if event.kind == EventKind::Updated => {
            before.silent_node_probes()
        }
        _ => &[],
    };
    let now = node.silent_node_probes().iter().filter(|it| it.responds);
    now.ne(before.iter().filter(|it| it.responds))
}

/// Whether a state change event only advanced a network's IP address allocation cursor, which affects no service.
fn is_cursor_move(event: &Event) -> bool {
    let (Object::Network(now), Some(Object::Network(before))) = (&event.object, &event.before)
    else {
        return false;
    };
    event.kind == EventKind::Updated
        && Network { cursor: now.cursor, meta: now.meta, ..Network::clone(before) } == **now
}

/// Loads the services that this planning pass examines, in the order of their IDs.
pub(super) fn plans(pass: &mut PlanningPass<'_>, dirty: &ObjectsToReplan) -> Vec<ServicePlan> {
    // Whenever any task is placed or ends, a pending task may become schedulable, or the reason why it is not may change.
    if matches!(dirty, ObjectsToReplan::Some(_))
        && pass.view.tasks.len() > pass.view.tasks_by_node.len()
    {
        pass.update_task_cache();
    }
    let pass = &*pass;
    let load = |service| ServicePlan::load(pass, service);
    if pass.has_all_services {
        return pass.view.services.values().filter_map(load).collect();
    }
    match dirty {
        ObjectsToReplan::All => {
            let mut idle = IdleServiceDetector::new(pass);
            let services = pass.view.services.values();
            services.filter(|service| !idle.is_idle(pass, service)).filter_map(load).collect()
        }
        ObjectsToReplan::Some(set) => {
            let services = services(pass, set);
            services.iter().filter_map(|id| pass.view.service(*id)).filter_map(load).collect()
        }
    }
}

fn services(pass: &PlanningPass<'_>, set: &DirtySet) -> BTreeSet<ServiceId> {
    let view = pass.view;
    let mut services = set.services.clone();
    // A canary's replica count follows its primary service.
    let changed = set.services.iter().filter_map(|id| view.service(*id));
    services.extend(changed.flat_map(|it| view.canaries_of(&it.name)).map(|it| it.id));
    services.extend(pass.cache.services.dependents());
    let mut nodes = set.nodes.clone();
    nodes.extend(pass.nodes.edited().map(|node| node.id));
    nodes.extend(pass.deleted_nodes.iter().map(|(id, _)| *id));
    nodes.extend(super::nodes::liveness::nodes_to_orphan(pass));
    let reaches_silent_node = |node: &NodeSummary| node.responding_probes.is_some_and(|it| it > 0);
    if !pass.deleted_nodes.is_empty() || pass.nodes.summaries().iter().any(reaches_silent_node) {
        // A node's probes count only while it is up. Any change may end the wait of an update, a move or a drain.
        let probes = nodes.iter().filter_map(|id| view.node(*id));
        let probed: Vec<_> =
            probes.flat_map(|it| it.silent_node_probes()).map(|it| it.node).collect();
        let drained = pass.nodes.matching(|node| node.availability == Availability::Drain);
        for node in drained.map(|node| node.id).chain(probed) {
            services.extend(view.tasks_on(node).map(|task| task.service));
        }
        let changing = view.services.values().filter(|it| {
            !it.slot_commands.is_empty()
                || it.update.as_ref().is_some_and(|it| it.completed_at.is_none())
        });
        services.extend(changing.map(|it| it.id));
    }
    for node in &nodes {
        services.extend(view.tasks_on(*node).map(|task| task.service));
    }
    let is_changed = |now: &Node| view.node(now.id).is_none_or(|it| changes_eligibility(it, now));
    if set.has_eligibility_changed
        || !pass.deleted_nodes.is_empty()
        || pass.nodes.edited().any(|it| is_changed(it))
    {
        services.extend(pass.cache.services.fenced());
    }
    if !nodes.is_empty() {
        // A node that appears or disappears concerns every service that runs one task on each node.
        services.extend(pass.cache.services.per_node());
        // A task on a degraded node may wait for another node to become suitable.
        for node in pass.nodes.matching(|it| it.degradation.is_some()) {
            services.extend(view.tasks_on(node.id).map(|task| task.service));
        }
    }
    if view.tasks.len() > view.tasks_by_node.len() {
        services.extend(pass.cache.tasks.waiting());
    }
    services
}
