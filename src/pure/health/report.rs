//! The summary of the swarm's health that `swarm status` shows.

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_domain::cluster::FormerManager;
use swarm_domain::collections::DynSort as _;
use swarm_domain::node::{Availability, Membership, Node, Reachability};
use swarm_domain::service::time_zone::TimeZoneDatabase;
use swarm_domain::text::shell;
use swarm_domain::{Format, NodeId, RaftId, ServiceId, Timestamp};
use swarm_state::State;

use super::facts::{HealthInputs, NodeLifecyclePhase, name_of};
use super::hints::{ServiceHints, StatusHintKind};
use super::nodes::quorum::SelfFencingTasks;
use super::nodes::tunnels::encryption;
use super::problems::{self, Problem};
use super::routes::route_findings::RouteDiagnostics;
use super::services::ServiceHealth;
use super::services::reasons::{ReasonKind, diagnose};
use super::tracker::RaisedAlarm;

/// The maximum number of services that the report lists by name; the others are only counted.
pub(super) const MAX_LISTED_SERVICES: usize = 10;

/// The health of the swarm, as seen from one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthReport {
    /// Whether there are no problems and all desired tasks are running.
    pub is_healthy: bool,
    /// All problems in one line; `all is well` if there are none.
    pub verdict: String,
    /// The alarms and the services that are not in their desired state, grouped by cause; the most urgent first.
    pub problems: Vec<Problem>,
    /// The number of further services that have a problem of their own without an alarm, and are not listed.
    pub omitted_problems: usize,
    /// Cluster statistics; only present on a manager that can read the replicated state.
    pub cluster: Option<ClusterSummary>,
    /// The pending upgrade of the cluster's data format version, if a manager supports a newer version than the one in
    /// use.
    pub upgrade: Option<DataFormatUpgrade>,
}

/// A pending upgrade of the cluster's data format version, which takes effect once all managers support it
/// (docs/contributing/decisions.md#formats).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataFormatUpgrade {
    /// The version of the replicated state's data format that the cluster currently uses.
    pub used: Format,
    /// The newest data format version that any manager supports.
    pub known: Format,
    /// The managers that do not support the new data format version yet; only the leader has this list.
    pub blockers: Option<Vec<DataFormatUpgradeBlocker>>,
}

/// A manager that blocks an upgrade of the cluster's data format version, because its release does not support the new
/// version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DataFormatUpgradeBlocker {
    /// The name of the manager that blocks the data format upgrade.
    pub node: String,
    pub id: NodeId,
    /// The newest data format version that the manager supports; `None` if the manager does not respond.
    pub supported: Option<Format>,
}

/// Counts of the cluster's managers, nodes, services and tasks, with the services that need attention.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterSummary {
    /// The number of managers that are, or are about to become, Raft voters.
    pub managers: usize,
    /// The number of managers that have a vote and are reachable.
    pub managers_reachable: usize,
    /// The number of managers needed for a quorum.
    pub quorum: usize,
    pub nodes: usize,
    /// The number of nodes that are reachable and can run tasks.
    pub ready: usize,
    /// The number of nodes that are unreachable.
    pub down: usize,
    /// The number of nodes that are reachable but degraded.
    pub degraded: usize,
    /// The number of nodes that users have drained or paused.
    pub drained: usize,
    /// The number of services that users have created.
    pub services: usize,
    /// The number of desired tasks of all services.
    pub wanted: u64,
    /// The number of desired tasks that are running.
    pub running: u64,
    /// The tasks that their nodes stop when they reach no leader.
    pub self_fencing: SelfFencingTasks,
    /// Services with missing tasks or another problem, with a reason; at most ten of them.
    pub behind: Vec<ServiceHealth>,
    /// The further such services, which `swarm status` only counts.
    pub unlisted_behind: Vec<ServiceHealth>,
    /// The number of all services with missing tasks or another problem.
    pub behind_count: usize,
    /// A summary of how many networks are encrypted, and by which WireGuard implementation; `None` if no network is
    /// encrypted.
    pub encryption: Option<String>,
    /// Advice that does not make the swarm unhealthy; at most ten hints of each kind.
    pub hints: Vec<HealthRecommendation>,
    /// The number of hints (pieces of advice) that the health report leaves out because of its length limit.
    pub omitted_hints: usize,
}

/// Advice that does not make the swarm unhealthy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthRecommendation {
    /// The name of the service, host or account that the hint is about.
    pub service: String,
    /// The advice for users: what could be improved, and how.
    pub text: String,
}

pub fn report(facts: &HealthInputs<'_>, raised: &[RaisedAlarm]) -> HealthReport {
    let mut cluster =
        facts.state.map(|state| summarize(state, facts.now, &facts.local.time_zones, &|_| true));
    if let Some((summary, state)) = cluster.as_mut().zip(facts.state) {
        summary.encryption = encryption(state);
        let former_managers = state.cluster.iter().flat_map(|it| &it.spec.former_managers);
        summary.hints.extend(former_managers.map(former_manager_hint));
        summary.hints.extend(super::volumes::lineage::hints(state));
        summary.hints.extend(super::services::socket_mounts::hint(state));
        summary.hints.extend(super::services::socket_mounts::pending_role_hint(state));
        let expiring_keys = super::accounts::expiry_warnings(state, facts.now);
        summary
            .hints
            .extend(expiring_keys.map(|(service, text)| HealthRecommendation { service, text }));
    }
    let upgrade = facts.state.and_then(|state| upgrade(state, facts.local.formats.as_ref()));
    HealthReport { upgrade, ..with_verdict(facts, raised, cluster) }
}

/// Builds a health report that covers only some of the services, from the alarms about them. The report also counts the
/// managers and nodes.
pub fn report_on_services(
    facts: &HealthInputs<'_>,
    raised: &[RaisedAlarm],
    is_included: &dyn Fn(ServiceId) -> bool,
) -> HealthReport {
    with_verdict(
        facts,
        raised,
        facts.state.map(|state| summarize(state, facts.now, &facts.local.time_zones, is_included)),
    )
}

fn with_verdict(
    facts: &HealthInputs<'_>,
    raised: &[RaisedAlarm],
    mut cluster: Option<ClusterSummary>,
) -> HealthReport {
    let mut problems = Vec::new();
    match facts.local.phase {
        NodeLifecyclePhase::Outside => problems.push("this node is not part of a swarm".to_owned()),
        NodeLifecyclePhase::Starting => {
            problems.push("the daemon of this node is starting".to_owned())
        }
        NodeLifecyclePhase::Joining => problems.push("this node is joining a swarm".to_owned()),
        NodeLifecyclePhase::Locked => problems.push("this manager is locked".to_owned()),
        NodeLifecyclePhase::Broken => problems.push("this node cannot work in its role".to_owned()),
        NodeLifecyclePhase::Manager if facts.state.is_none() => {
            problems.push("this manager is starting".to_owned());
        }
        NodeLifecyclePhase::Worker | NodeLifecyclePhase::Manager if facts.local.is_removed => {
            problems.push("this node was removed from the swarm".to_owned());
        }
        NodeLifecyclePhase::Manager if facts.local.has_leader != Some(true) => {
            problems.push("the swarm does not have a leader".to_owned());
        }
        NodeLifecyclePhase::Worker | NodeLifecyclePhase::Manager => {}
    }
    match raised.len() {
        0 => {}
        1 => problems.push("1 alarm".to_owned()),
        count => problems.push(format!("{count} alarms")),
    }
    match cluster.as_ref().map_or(0, |summary| summary.behind_count) {
        0 => {}
        1 => problems.push("1 service is not in its desired state".to_owned()),
        count => problems.push(format!("{count} services are not in their desired state")),
    }
    let hints = cluster.as_ref().map_or(0, |summary| summary.hints.len() + summary.omitted_hints);
    let verdict = match (problems.is_empty(), hints) {
        (true, 0) => "all is well".to_owned(),
        (true, 1) => "everything runs, with 1 hint".to_owned(),
        (true, count) => format!("everything runs, with {count} hints"),
        (false, _) => problems.join(", "),
    };
    let is_healthy = problems.is_empty();
    let mut problems = problems::group(facts, raised, cluster.as_ref());
    let omitted_problems = problems::limit(&mut problems);
    if let Some(summary) = &mut cluster {
        summary.unlisted_behind =
            summary.behind.split_off(summary.behind.len().min(MAX_LISTED_SERVICES));
        summary.behind.dyn_sort_by(|a, b| a.service.cmp(&b.service));
    }
    HealthReport { is_healthy, verdict, problems, omitted_problems, cluster, upgrade: None }
}

/// Returns the pending upgrade of the cluster's data format version, with the managers that do not support the new
/// version yet. The planner (`planner/format`) postpones the upgrade for the same managers.
fn upgrade(state: &State, formats: Option<&BTreeMap<NodeId, Format>>) -> Option<DataFormatUpgrade> {
    let used = state.format();
    let is_manager =
        |node: &&Node| node.manager.is_some_and(|part| part.membership != Membership::Removed);
    let managers = || state.nodes.values().map(Arc::as_ref).filter(is_manager);
    let supported = |node: &Node| formats.and_then(|formats| formats.get(&node.id).copied());
    let known = managers().filter_map(supported).max().max(Some(Format::NEWEST))?;
    if known <= used {
        return None;
    }
    let blockers = formats.map(|_| {
        let late = managers().filter(|node| supported(node) < Some(known));
        let blocker = |node: &Node| DataFormatUpgradeBlocker {
            node: name_of(node),
            id: node.id,
            supported: supported(node),
        };
        let mut blockers: Vec<DataFormatUpgradeBlocker> = late.map(blocker).collect();
        blockers.dyn_sort();
        blockers
    });
    Some(DataFormatUpgrade { used, known, blockers })
}

/// Counts the nodes and the included services. The summary lists all services that are not in their desired state.
pub(super) fn summarize(
    state: &State,
    now: Timestamp,
    zones: &TimeZoneDatabase,
    is_included: &dyn Fn(ServiceId) -> bool,
) -> ClusterSummary {
    let mut summary = ClusterSummary { nodes: state.nodes.len(), ..ClusterSummary::default() };
    for node in state.nodes.values() {
        count_node(&mut summary, node);
    }
    summary.quorum = state.voters().count() / 2 + 1;
    let mut routes = RouteDiagnostics::of(state, now);
    let hints = ServiceHints::new(state);
    let silent = state.reached_silent_nodes();
    let mut hints_per_kind: BTreeMap<StatusHintKind, usize> = BTreeMap::new();
    for service in state.user_services().filter(|service| is_included(service.id)) {
        summary.services += 1;
        let findings = routes.remove(&service.name).unwrap_or_default();
        let health = diagnose(state, &silent, service, findings.problems, now, zones);
        summary.wanted += health.progress.wanted;
        summary.running += health.progress.running;
        summary.self_fencing.add_service(state, service);
        let is_converged =
            !health.lacks_tasks() && health.reasons.iter().all(|it| it.kind == ReasonKind::Route);
        if health.lacks_tasks() || health.is_failing {
            summary.behind_count += 1;
            summary.behind.push(health);
        }
        let pauses = findings.pauses.into_iter().map(|text| (StatusHintKind::PausedHost, text));
        let of_routes = findings.hints.into_iter().map(|text| (StatusHintKind::Route, text));
        // Tasks that are still starting or being replaced are expected to be spread unevenly.
        let applies =
            |(kind, _): &(StatusHintKind, String)| is_converged || *kind != StatusHintKind::Uneven;
        for (kind, text) in pauses.chain(of_routes).chain(hints.of(service)).filter(applies) {
            let count = hints_per_kind.entry(kind).or_default();
            *count += 1;
            if *count <= MAX_LISTED_SERVICES {
                summary.hints.push(HealthRecommendation { service: service.name.clone(), text });
            } else {
                summary.omitted_hints += 1;
            }
        }
    }
    summary
}

/// Returns advice for the health report about a manager that was removed when the cluster was restored from a backup, and
/// has not joined again.
fn former_manager_hint(former: &FormerManager) -> HealthRecommendation {
    let FormerManager { hostname, spec, .. } = former;
    let labels: Vec<_> = spec.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let set = match (labels.is_empty(), spec.availability) {
        (false, _) => format!("its labels ({})", labels.join(", ")),
        (true, Availability::Active) => format!("its name {}", spec.name),
        (true, availability) => format!("its availability {}", availability.as_str()),
    };
    let mut flags: Vec<&str> =
        labels.iter().flat_map(|label| ["--label-add", label.as_str()]).collect();
    if spec.availability != Availability::Active {
        flags.extend(["--availability", spec.availability.as_str()]);
    }
    let mut text = format!(
        "{set} from before the restore will be reapplied when this host joins as a manager"
    );
    if !flags.is_empty() {
        let flags = shell::join(flags);
        text.push_str(&format!("; for another node: `swarm node update {flags} NODE`"));
    }
    HealthRecommendation { service: hostname.clone(), text }
}

fn count_node(summary: &mut ClusterSummary, node: &Node) {
    let is_degraded = node.description.as_ref().is_some_and(|it| !it.degraded.is_empty());
    match node.status.reachability {
        Reachability::Reachable if is_degraded => summary.degraded += 1,
        Reachability::Reachable => summary.ready += 1,
        Reachability::Unreachable | Reachability::Unknown => summary.down += 1,
    }
    summary.drained += usize::from(node.spec.availability != Availability::Active);
    if node.manager.is_some_and(|it| it.membership != Membership::Removed) {
        summary.managers += 1;
        summary.managers_reachable += usize::from(node.counts_for_quorum());
    }
}

/// The state of a node as a metrics label, with few possible values.
pub fn node_state(node: &Node) -> &'static str {
    let is_degraded = node.description.as_ref().is_some_and(|it| !it.degraded.is_empty());
    match node.status.reachability {
        Reachability::Reachable if is_degraded => "degraded",
        Reachability::Reachable => "ready",
        Reachability::Unreachable => "down",
        Reachability::Unknown => "unknown",
    }
}

pub fn member_name(state: &State, member: RaftId) -> Option<String> {
    let is_it = |node: &Node| node.manager.is_some_and(|it| it.raft_id == member);
    let node = state.nodes.values().find(|node| is_it(node))?;
    Some(name_of(node))
}
