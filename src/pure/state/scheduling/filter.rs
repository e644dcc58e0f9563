//! The scheduler's node filters, which decide whether a node can take a task and, if not, why. The planner, `swarm
//! service explain` and the capacity estimate all use the same list.
//!
//! Order and groups are Docker's (moby/swarmkit `manager/scheduler/filter.go`).

mod devices;
mod reasons;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use self::reasons::{NodeRejectionCategory, NodeRejectionReason};
use swarm_domain::node::{Availability, Reachability};
use swarm_domain::service::placement::labels::PlacementLabels;
use swarm_domain::service::placement::{Constraint, spread};
use swarm_domain::{NetworkId, Node, ServiceId, ServiceSpec};

use super::fit::{NodeAllocation, ResourceRequests};
use super::topology::SpreadLimitSource;
use crate::{ClusterImagePlatforms, State};

#[derive(Debug)]
pub struct NodeRequirements {
    /// The version of the service spec from which the node requirements were computed.
    pub spec: Arc<ServiceSpec>,
    pub needs: ResourceRequests,
    /// The cluster networks that the tasks join.
    pub networks: Vec<NetworkId>,
    /// The maximum number of tasks per node; 0 means no limit.
    pub max_replicas: u64,
    /// The scheduling settings from the service's labels; the defaults if they are invalid.
    pub labels: PlacementLabels,
    /// The node label keys of the service's spread preferences, from the outermost level (such as region) to the
    /// innermost (such as rack).
    spread_levels: Vec<String>,
    /// The existing services that affinity constraints name, each with its canaries.
    affinity_targets: BTreeMap<String, Vec<ServiceId>>,
    is_encrypted: bool,
    /// For each cluster image among the containers' images, the platforms that it has.
    image_platforms: ClusterImagePlatforms,
    /// The service's parsed placement constraints. If one is invalid, this holds its text as the error, and no node is
    /// eligible.
    constraints: Result<Vec<Constraint>, String>,
}

/// A node with its current load, as the filters see it when placing one task.
#[derive(Clone, Copy, Debug)]
pub struct CandidateNode<'a> {
    pub node: &'a Node,
    /// The resources that the node's tasks have reserved.
    pub taken: &'a NodeAllocation,
    /// The number of the service's tasks on the node that count towards its limit of replicas per node.
    pub own: u64,
    /// Whether the node is leaving the cluster or its agent is disconnected.
    pub is_disconnected: bool,
    /// The services that have tasks on the node. Only services that affinity constraints refer to are listed.
    pub services: &'a [ServiceId],
    /// The services that have a required anti-affinity to the service whose task is being placed.
    pub anti_affine: &'a [ServiceId],
    /// Whether the node is known to be ready and untainted, so that those filters can be skipped.
    pub is_ready_and_untainted: bool,
    /// The limit on the service's topology spread that one more task on the node would exceed.
    pub exceeded_spread: Option<SpreadLimitSource>,
}

/// A callback that receives each reason for which a scheduler filter rejects a node.
type ReasonSink<'s> = &'s mut dyn FnMut(NodeRejectionReason<'_>);

/// A scheduler filter: a function that reports every reason that it finds why a node cannot take a task.
type Filter = fn(&NodeRequirements, &CandidateNode<'_>, ReasonSink<'_>);

/// A bit set of the inputs that a scheduler filter depends on: the node's properties, the service's constraints, or the
/// node's load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FilterDependencyMask(u8);

impl FilterDependencyMask {
    /// Marks a scheduler filter that depends on the properties of the node itself.
    const NODE: Self = Self(1);
    /// Marks a scheduler filter that depends on the service's placement constraints.
    const CONSTRAINTS: Self = Self(2);
    /// Marks a scheduler filter that depends on the node's load, which changes with each task placed there.
    const LOAD: Self = Self(4);
}

/// All scheduler filters, in the order of precedence of their rejection reasons.
const FILTERS: [(NodeRejectionCategory, Filter, FilterDependencyMask); 16] = [
    (NodeRejectionCategory::NotReady, is_ready, FilterDependencyMask::NODE),
    (NodeRejectionCategory::Resources, has_resources, FilterDependencyMask::LOAD),
    (NodeRejectionCategory::Constraints, meets_constraints, FilterDependencyMask::CONSTRAINTS),
    (NodeRejectionCategory::Constraints, meets_affinity, FilterDependencyMask::LOAD),
    (NodeRejectionCategory::Taints, tolerates, FilterDependencyMask::NODE),
    (NodeRejectionCategory::Platform, runs_image, FilterDependencyMask::NODE),
    (NodeRejectionCategory::Ports, has_ports, FilterDependencyMask::LOAD),
    (NodeRejectionCategory::DevicesMissing, devices::has_devices, FilterDependencyMask::NODE),
    (NodeRejectionCategory::DevicesInUse, devices::has_free_devices, FilterDependencyMask::LOAD),
    (NodeRejectionCategory::Replicas, within_max_replicas, FilterDependencyMask::LOAD),
    (NodeRejectionCategory::Skew, within_max_skew, FilterDependencyMask::LOAD),
    (NodeRejectionCategory::SpreadLabel, has_spread_labels, FilterDependencyMask::NODE),
    (NodeRejectionCategory::Spread, meets_spread_constraints, FilterDependencyMask::LOAD),
    (NodeRejectionCategory::Network, has_room_on_networks, FilterDependencyMask::LOAD),
    (NodeRejectionCategory::Engine, has_room_in_engine, FilterDependencyMask::LOAD),
    (NodeRejectionCategory::Encryption, can_encrypt, FilterDependencyMask::NODE),
];

fn is_ready(
    requirements: &NodeRequirements,
    candidate: &CandidateNode<'_>,
    report: ReasonSink<'_>,
) {
    if candidate.is_ready_and_untainted {
        return;
    }
    let Node { spec, status, description, .. } = candidate.node;
    match status.reachability {
        Reachability::Reachable if candidate.is_disconnected => {
            report(NodeRejectionReason::Disconnected)
        }
        Reachability::Reachable => {}
        Reachability::Unknown => report(NodeRejectionReason::Unknown),
        Reachability::Unreachable => report(NodeRejectionReason::Down),
    }
    // The user who attaches a standalone container has chosen the node, so a drained or paused node is fine as long as it
    // is reachable.
    if requirements.spec.is_attachment() {
        return;
    }
    if spec.availability != Availability::Active {
        report(NodeRejectionReason::Unavailable(spec.availability));
    }
    match description {
        None if status.reachability == Reachability::Reachable => {
            report(NodeRejectionReason::Unknown)
        }
        Some(it) if !it.can_start_tasks() => report(NodeRejectionReason::Degraded(&it.degraded)),
        None | Some(_) => {}
    }
}

fn has_resources(
    requirements: &NodeRequirements,
    candidate: &CandidateNode<'_>,
    report: ReasonSink<'_>,
) {
    candidate.taken.shortfalls(candidate.node, &requirements.needs, &mut |lack| {
        report(NodeRejectionReason::Insufficient(lack))
    });
}

fn meets_constraints(
    requirements: &NodeRequirements,
    candidate: &CandidateNode<'_>,
    report: ReasonSink<'_>,
) {
    match &requirements.constraints {
        Ok(all) => {
            all.iter()
                .filter(|it| !it.matches(candidate.node))
                .for_each(|it| report(NodeRejectionReason::Constraint(it)));
        }
        Err(text) => report(NodeRejectionReason::InvalidConstraint(text)),
    }
}

fn meets_affinity(
    requirements: &NodeRequirements,
    candidate: &CandidateNode<'_>,
    report: ReasonSink<'_>,
) {
    let named = requirements.constraints.iter().flatten().filter_map(Constraint::service_affinity);
    for (name, wanted) in
        named.filter(|(name, wanted)| requirements.runs_service(name, candidate) != *wanted)
    {
        report(match wanted {
            true => NodeRejectionReason::AffinityUnmet(
                name,
                requirements.affinity_targets.contains_key(name),
            ),
            false => NodeRejectionReason::AntiAffinityUnmet(name),
        });
    }
    for other in candidate.anti_affine.iter().filter(|other| candidate.services.contains(other)) {
        report(NodeRejectionReason::AntiAffinityOfOther(*other));
    }
}

fn tolerates(
    requirements: &NodeRequirements,
    candidate: &CandidateNode<'_>,
    report: ReasonSink<'_>,
) {
    if candidate.is_ready_and_untainted {
        return;
    }
    for taint in candidate.node.spec.taints() {
        if !requirements.labels.tolerate.iter().any(|it| it == taint) {
            report(NodeRejectionReason::Taint(taint));
        }
    }
}

fn runs_image(
    requirements: &NodeRequirements,
    candidate: &CandidateNode<'_>,
    report: ReasonSink<'_>,
) {
    if !requirements.runs_on(candidate.node) {
        report(NodeRejectionReason::Platform(candidate.node));
    }
}

fn has_ports(
    requirements: &NodeRequirements,
    candidate: &CandidateNode<'_>,
    report: ReasonSink<'_>,
) {
    for (protocol, port) in candidate.taken.port_conflicts(&requirements.needs) {
        report(NodeRejectionReason::Port(protocol, port));
    }
}

fn within_max_replicas(
    requirements: &NodeRequirements,
    candidate: &CandidateNode<'_>,
    report: ReasonSink<'_>,
) {
    if requirements.max_replicas > 0 && candidate.own >= requirements.max_replicas {
        report(NodeRejectionReason::Replicas(requirements.max_replicas));
    }
}

fn within_max_skew(_: &NodeRequirements, candidate: &CandidateNode<'_>, report: ReasonSink<'_>) {
    if let Some(SpreadLimitSource::PreferenceSkew(skew)) = candidate.exceeded_spread {
        report(NodeRejectionReason::Skew(skew));
    }
}

fn has_spread_labels(
    requirements: &NodeRequirements,
    candidate: &CandidateNode<'_>,
    report: ReasonSink<'_>,
) {
    for constraint in requirements.labels.spread.iter().filter(|it| it.excludes(candidate.node)) {
        report(NodeRejectionReason::MissingSpreadLabel(constraint));
    }
}

fn meets_spread_constraints(
    requirements: &NodeRequirements,
    candidate: &CandidateNode<'_>,
    report: ReasonSink<'_>,
) {
    if let Some(SpreadLimitSource::Constraint(index)) = candidate.exceeded_spread {
        report(NodeRejectionReason::Spread(&requirements.labels.spread[index]));
    }
}

fn has_room_on_networks(
    requirements: &NodeRequirements,
    candidate: &CandidateNode<'_>,
    report: ReasonSink<'_>,
) {
    if !requirements.networks.is_empty()
        && candidate.taken.remaining_tasks(&requirements.networks) == 0
    {
        report(NodeRejectionReason::NetworkTaskLimit);
    }
}

fn has_room_in_engine(
    requirements: &NodeRequirements,
    candidate: &CandidateNode<'_>,
    report: ReasonSink<'_>,
) {
    if requirements.networks.is_empty() && candidate.taken.remaining_tasks(&[]) == 0 {
        report(NodeRejectionReason::TaskLimit);
    }
}

fn can_encrypt(
    requirements: &NodeRequirements,
    candidate: &CandidateNode<'_>,
    report: ReasonSink<'_>,
) {
    if requirements.is_encrypted && !candidate.node.has_tunnel() {
        report(NodeRejectionReason::Encryption);
    }
}

impl NodeRequirements {
    /// Computes the node requirements of one version of a service spec. Scheduling settings in labels are read from the
    /// service's `current` spec instead, because a change of labels replaces no task.
    pub fn new(state: &State, spec: &Arc<ServiceSpec>, current: &ServiceSpec) -> Self {
        let placement = spec.task_template.placement.as_ref();
        let read = |text: &String| Constraint::parse(text).map_err(|_| text.clone());
        let constraints: Result<Vec<Constraint>, String> = placement
            .map_or_else(|| Ok(Vec::new()), |it| it.constraints.iter().map(read).collect());
        let labels = PlacementLabels::of(current).unwrap_or_default();
        let required = constraints.iter().flatten();
        let affinity_targets =
            required.chain(&labels.prefer).filter_map(Constraint::service_affinity);
        let known = |(name, _): (&str, bool)| {
            let targets = state.affinity_targets(spec, name);
            (!targets.is_empty()).then(|| (name.to_owned(), targets))
        };
        let affinity_targets = affinity_targets.filter_map(known).collect();
        let networks = state.networks_of(spec);
        let is_encrypted = |network| {
            let network = state.networks.get(network);
            state.encrypts_all() || network.is_some_and(|network| network.is_encrypted())
        };
        Self {
            spec: Arc::clone(spec),
            needs: ResourceRequests::of(spec),
            is_encrypted: networks.iter().any(is_encrypted),
            networks,
            max_replicas: placement.map_or(0, |it| it.max_replicas),
            spread_levels: spread::levels(spec, &labels.spread),
            labels,
            affinity_targets,
            image_platforms: state.cluster_image_platforms(&spec.task_template),
            constraints,
        }
    }

    /// Whether a node meets the service's placement constraints.
    pub fn allows(&self, node: &Node) -> bool {
        self.constraints.as_ref().is_ok_and(|all| all.iter().all(|it| it.matches(node)))
    }

    /// The node constraints, without service affinities; empty if any constraint is invalid.
    pub fn node_constraints(&self) -> impl Iterator<Item = &Constraint> {
        self.constraints.iter().flatten().filter(|it| it.service_affinity().is_none())
    }

    pub fn runs_on(&self, node: &Node) -> bool {
        self.spec.task_template.placement.as_ref().is_none_or(|it| it.runs_on(node))
            && self.image_platforms.run_on(node)
    }

    /// Returns the node label keys of the service's spread preferences, from the outermost level (such as region) to the
    /// innermost (such as rack).
    pub fn spread(&self) -> impl Iterator<Item = &str> + Clone {
        self.spread_levels.iter().map(String::as_str)
    }

    /// The number of soft constraints that a node does not meet.
    pub fn unmet_preferences(&self, candidate: &CandidateNode<'_>) -> u32 {
        let holds = |it: &Constraint| match it.service_affinity() {
            Some((name, wanted)) => self.runs_service(name, candidate) == wanted,
            None => it.matches(candidate.node),
        };
        self.labels.prefer.iter().map(|it| u32::from(!holds(it))).sum()
    }

    /// Whether placement depends on other tasks, through affinity constraints or a limit on the topology spread.
    pub fn depends_on_other_tasks(&self) -> bool {
        !self.affinity_targets.is_empty() || self.labels.limits_spread()
    }

    fn runs_service(&self, name: &str, candidate: &CandidateNode<'_>) -> bool {
        let mut targets = self.affinity_targets.get(name).into_iter().flatten();
        targets.any(|id| candidate.services.contains(id))
    }

    /// Returns the first category of reasons why a node cannot take one more task; `None` if the node can.
    pub fn refusal(&self, candidate: &CandidateNode<'_>) -> Option<NodeRejectionCategory> {
        self.run_filters(candidate, FilterDependencyMask(u8::MAX))
    }

    /// Like [`NodeRequirements::refusal`], but runs only the filters that depend on load. This is for a node that passed
    /// all filters before and has received a task since.
    pub fn refusal_by_load(&self, candidate: &CandidateNode<'_>) -> Option<NodeRejectionCategory> {
        self.run_filters(candidate, FilterDependencyMask::LOAD)
    }

    /// Returns the first category of reasons why a node cannot take one more task, like [`NodeRequirements::refusal`],
    /// but skips the placement constraints, which the node is known to meet.
    pub fn refusal_ignoring_constraints(
        &self,
        candidate: &CandidateNode<'_>,
    ) -> Option<NodeRejectionCategory> {
        self.run_filters(
            candidate,
            FilterDependencyMask(FilterDependencyMask::NODE.0 | FilterDependencyMask::LOAD.0),
        )
    }

    fn run_filters(
        &self,
        candidate: &CandidateNode<'_>,
        what: FilterDependencyMask,
    ) -> Option<NodeRejectionCategory> {
        let mut is_refused = false;
        for (cause, filter, inputs) in &FILTERS {
            if inputs.0 & what.0 != 0 {
                filter(self, candidate, &mut |_| is_refused = true);
            }
            if is_refused {
                return Some(*cause);
            }
        }
        None
    }

    /// Passes all reasons why a node cannot take one more task to `report`.
    pub fn reasons(&self, candidate: &CandidateNode<'_>, report: ReasonSink<'_>) {
        for (_, filter, _) in &FILTERS {
            filter(self, candidate, report);
        }
    }
}
