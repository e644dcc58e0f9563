//! Decides which alerts fire, by comparing the usage and health of nodes and services with the
//! limits that users have set.
//!
//! A condition must hold for a while before its alert fires, and be absent for as long before the alert resolves. The
//! leader tracks since when each condition holds ([`AlertEvaluator`]); firing alerts are replicated, so that a new leader
//! does not notify users twice.
//!
//! A node is unhealthy if it is unreachable, is degraded or reports an alarm. A service is unhealthy if it lacks tasks or is in
//! a crash loop.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;

use swarm_domain::cluster::alert::{Alert, AlertKey, AlertMetric, AlertSubject, FiringAlert};
use swarm_domain::node::Reachability;
use swarm_domain::node::usage::NodeUsage;
use swarm_domain::service::autoscale::{Autoscale, ServiceUsage};
use swarm_domain::{Cluster, Node, NodeId, Service, ServiceId, Timestamp};
use swarm_state::State;

use super::alarm::{Alarm, AlarmName};
use super::facts::name_of;
use super::nodes::reported;
use super::services::reasons::join;
use super::services::{crash_loop, service_health_at};

/// The maximum number of alerts that fire at a time; more would add no information.
const MAX_FIRING: usize = 200;

/// Measured usage of nodes and services.
#[derive(Clone, Debug, Default)]
pub struct UsageSample {
    /// The usage of each node; nodes that do not respond are omitted.
    pub nodes: BTreeMap<NodeId, NodeUsage>,
    pub services: BTreeMap<ServiceId, ServiceUsage>,
}

/// Evaluates user-defined alert rules. An alert fires or resolves only after a delay, so the evaluator records when each
/// alert's condition became true or false.
#[derive(Clone, Debug, Default)]
pub struct AlertEvaluator {
    pending_since: BTreeMap<AlertKey, Timestamp>,
}

/// The result of checking one alert for a node or service.
struct AlertFinding {
    cause: AlertKey,
    name: String,
    /// The problem that the alert rule detected, as a message for users; `None` if the rule detected none.
    problem: Option<String>,
}

impl AlertEvaluator {
    pub fn evaluate(
        &mut self,
        state: &State,
        measured: &UsageSample,
        now: Timestamp,
    ) -> Vec<FiringAlert> {
        let Some(cluster) = &state.cluster else { return Vec::new() };
        let mut firing = cluster.firing.clone();
        let mut known = BTreeSet::new();
        for alert in cluster.spec.all_alerts() {
            for finding in findings(state, &alert, measured, now) {
                known.insert(finding.cause.clone());
                self.apply_finding(&alert, finding, &mut firing, now);
            }
        }
        // An alert for a node or service without data stays as it is; one for a removed node or
        // service ends.
        let is_there =
            |cause: &AlertKey| known.contains(cause) || still_applies(state, cluster, cause);
        self.pending_since.retain(|cause, _| is_there(cause));
        for gone in firing.iter_mut().filter(|it| it.ended.is_none() && !is_there(&it.cause)) {
            gone.ended = Some(now);
        }
        firing.retain(|it| it.ended.is_none() || it.posted && has_address(cluster, it));
        firing.truncate(MAX_FIRING);
        firing
    }

    fn apply_finding(
        &mut self,
        alert: &Alert,
        finding: AlertFinding,
        firing: &mut Vec<FiringAlert>,
        now: Timestamp,
    ) {
        let AlertFinding { cause, name, problem } = finding;
        let fires = firing.iter().position(|it| it.cause == cause && it.ended.is_none());
        if fires.is_some() == problem.is_some() {
            self.pending_since.remove(&cause);
            return;
        }
        // The clock may have been set back.
        let since = self.pending_since.get(&cause).copied().unwrap_or(now).min(now);
        self.pending_since.insert(cause.clone(), since);
        if now.since(since) < alert.lasting.duration() {
            return;
        }
        self.pending_since.remove(&cause);
        if let Some(text) = problem {
            firing.push(FiringAlert { cause, name, text, since, ended: None, posted: false });
        } else if let Some(fires) = fires.and_then(|index| firing.get_mut(index)) {
            fires.ended = Some(now);
        }
    }
}

/// Whether an alert rule still applies to a node or service for which no measurements are available at the moment.
fn still_applies(state: &State, cluster: &Cluster, cause: &AlertKey) -> bool {
    let alerts = cluster.spec.all_alerts();
    let Some(alert) = alerts.iter().find(|alert| alert.name == cause.alert) else { return false };
    let is_monitored = match cause.measure {
        AlertMetric::Cpu => alert.cpu.is_some(),
        AlertMetric::Memory => alert.memory.is_some(),
        AlertMetric::Disk => alert.disk.is_some(),
        AlertMetric::Health => alert.unhealthy,
    };
    is_monitored
        && match cause.kind {
            AlertSubject::Node => nodes(state, alert).any(|node| node.id.to_string() == cause.id),
            AlertSubject::Service => services(state, alert).any(|it| it.id.to_string() == cause.id),
        }
}

fn has_address(cluster: &Cluster, firing: &FiringAlert) -> bool {
    cluster.spec.alert_named(&firing.cause.alert).is_some_and(|it| !it.webhook.is_empty())
}

fn nodes<'a>(state: &'a State, alert: &'a Alert) -> impl Iterator<Item = &'a Node> {
    let all = state.nodes.values().map(Arc::as_ref).filter(move |_| alert.has_nodes());
    all.filter(move |node| {
        alert.node.is_empty() || node.id.to_string() == alert.node || name_of(node) == alert.node
    })
}

fn services<'a>(state: &'a State, alert: &'a Alert) -> impl Iterator<Item = &'a Service> {
    let all = state.services.values().map(Arc::as_ref).filter(move |_| alert.has_services());
    all.filter(move |service| {
        let is_selected = [&service.name, &service.id.to_string()].contains(&&alert.service);
        let is_one_off = state.current_spec(service).is_some_and(|it| it.is_one_off());
        !service.removing && !is_one_off && (alert.service.is_empty() || is_selected)
    })
}

/// Returns the services whose usage some alert rule needs.
pub fn monitored_services(state: &State) -> BTreeSet<ServiceId> {
    let alerts = state.cluster.iter().flat_map(|cluster| cluster.spec.all_alerts());
    let alerts = alerts.filter(|alert| alert.cpu.is_some() || alert.memory.is_some());
    alerts
        .flat_map(|it| services(state, &it).map(|service| service.id).collect::<Vec<_>>())
        .collect()
}

fn findings(
    state: &State,
    alert: &Alert,
    measured: &UsageSample,
    now: Timestamp,
) -> Vec<AlertFinding> {
    let mut found = Vec::new();
    for node in nodes(state, alert) {
        let mut add = |measure, problem| {
            let cause = cause(alert, measure, AlertSubject::Node, node.id.to_string());
            found.push(AlertFinding { cause, name: name_of(node), problem });
        };
        if alert.unhealthy {
            add(AlertMetric::Health, node_problem(node));
        }
        // A node's own disk-full alarm also covers disks that its usage metrics omit, and nodes that send no metrics.
        let full = reported::of_node(node).find(|alarm| alarm.name == AlarmName::DiskFull);
        let full = full.filter(|_| alert.disk.is_some_and(|limit| limit < 100));
        let disk_limit = alert.disk.filter(|_| full.is_none());
        if let Some(alarm) = full {
            add(AlertMetric::Disk, Some(alarm.text));
        }
        let Some(usage) = measured.nodes.get(&node.id) else { continue };
        let has = node.description.as_ref().map(|it| it.resources.clone()).unwrap_or_default();
        let share = |part: u64, whole: i64| {
            let whole = u64::try_from(whole).ok().filter(|whole| *whole > 0)?;
            Some(part.saturating_mul(100) / whole)
        };
        for (measure, what, used, limit) in [
            (AlertMetric::Cpu, "CPU", share(usage.host.nano_cpus, has.nano_cpus), alert.cpu),
            (
                AlertMetric::Memory,
                "memory",
                share(usage.host.memory, has.memory_bytes),
                alert.memory,
            ),
            (AlertMetric::Disk, "disk", usage.disk.map(|disk| disk.percent()), disk_limit),
        ] {
            if let (Some(used), Some(limit)) = (used, limit) {
                let is_above = used > u64::from(limit);
                add(measure, is_above.then(|| format!("{what} at {used}%, above {limit}%")));
            }
        }
    }
    for service in services(state, alert) {
        found.extend(of_service(state, alert, service, measured, now));
    }
    found
}

fn of_service(
    state: &State,
    alert: &Alert,
    service: &Service,
    measured: &UsageSample,
    now: Timestamp,
) -> Vec<AlertFinding> {
    let finding = |measure, problem| {
        let cause = cause(alert, measure, AlertSubject::Service, service.id.to_string());
        AlertFinding { cause, name: service.name.clone(), problem }
    };
    let mut found = Vec::new();
    if alert.unhealthy {
        let status = service_health_at(state, service, now);
        let mut text =
            format!("{} of {} tasks run", status.progress.running, status.progress.wanted);
        if !status.reason.is_empty() {
            // Writing to a string cannot fail.
            let _infallible = write!(text, ": {}", status.reason);
        }
        let problem = join([status.lacks_tasks().then_some(text), crash_loop(state, service, now)]);
        found.push(finding(AlertMetric::Health, problem));
    }
    let load = measured.services.get(&service.id).filter(|load| load.tasks > 0);
    let Some((spec, load)) = state.current_spec(service).zip(load) else { return found };
    // The same calculation and wording as for autoscaling.
    let policy = |cpu, memory| Autoscale { cpu, memory, ..Autoscale::up_to(1) };
    for (measure, limit, policy) in [
        (AlertMetric::Cpu, alert.cpu, policy(alert.cpu, None)),
        (AlertMetric::Memory, alert.memory, policy(None, alert.memory)),
    ] {
        let gauge = policy.recommend(spec, load.tasks, load).gauges.into_iter().next();
        if let (Some(gauge), Some(limit)) = (gauge, limit) {
            let (what, used, basis) = (gauge.what, gauge.percent(), gauge.basis);
            let text = format!("{what} at {used}% of {basis}, above {limit}%");
            found.push(finding(measure, (used > u64::from(limit)).then_some(text)));
        }
    }
    found
}

fn cause(alert: &Alert, measure: AlertMetric, kind: AlertSubject, id: String) -> AlertKey {
    AlertKey { alert: alert.name.clone(), measure, kind, id }
}

/// Why a node is unhealthy; `None` if it is healthy.
fn node_problem(node: &Node) -> Option<String> {
    if node.status.reachability == Reachability::Unreachable {
        return Some("the node is unreachable".to_owned());
    }
    if let Some(description) = &node.description
        && let Some(message) = description.degradation_message()
    {
        return Some(format!("the node {message}"));
    }
    let alarm = reported::of_node(node).next()?;
    Some(format!("{} of {}: {}", alarm.name.as_str(), alarm.subject, alarm.text))
}

pub(super) fn alarm_subject(firing: &FiringAlert) -> String {
    format!("{}/{}", firing.cause.alert, firing.name)
}

/// Converts firing alerts to alarms: one for each alert and node or service.
pub(super) fn alarms(cluster: &Cluster) -> Vec<Alarm> {
    let mut texts: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for firing in cluster.firing.iter().filter(|firing| firing.ended.is_none()) {
        texts.entry(alarm_subject(firing)).or_default().push(&firing.text);
    }
    let alarm = |(subject, texts): (String, Vec<&str>)| {
        let text = texts.join("; ");
        Alarm { name: AlarmName::Alert, subject, text }
    };
    texts.into_iter().map(alarm).collect()
}

#[cfg(test)]
mod tests {
    use swarm_domain::node::usage::{Disk, Usage};
    use swarm_domain::{Nanos, TaskState};
    use swarm_state::Precondition;
    use swarm_state::fixtures::{commit, node, node_id, placed, put, service_id, small};

    use super::*;

    const MINUTE: u64 = 60_000_000_000;

    fn at(minute: u64) -> Timestamp {
        Timestamp((1_000 + minute) * MINUTE)
    }

    /// A node with 100 CPUs and bytes, and a service with two tasks; alerts after two minutes.
    fn test_state(alerts: Vec<Alert>) -> State {
        let mut state = small();
        let mut big = node(1);
        let has = &mut big.description.get_or_insert_default().resources;
        (has.nano_cpus, has.memory_bytes) = (100, 100);
        let mut cluster = Cluster::clone(state.cluster.as_ref().unwrap());
        let lasting = Nanos(2 * MINUTE);
        let alerts = alerts.into_iter().map(|alert| Alert { lasting, ..alert }).collect();
        cluster.spec.alerts = Some(alerts);
        let task = placed(1, 1, 1, TaskState::Running);
        let changes = vec![
            put(big, Precondition::Any),
            put(cluster, Precondition::Any),
            put(task, Precondition::Any),
        ];
        commit(&mut state, changes).0.unwrap();
        state
    }

    fn remember(state: &mut State, firing: Vec<FiringAlert>) {
        let cluster = Cluster { firing, ..Cluster::clone(state.cluster.as_ref().unwrap()) };
        commit(state, vec![put(cluster, Precondition::Any)]).0.unwrap();
    }

    fn using(percent: u64) -> UsageSample {
        let host = Usage { nano_cpus: percent, memory: 5, ..Usage::default() };
        let disk = Some(Disk { size: 100, free: 50 });
        let usage = NodeUsage { host, disk, ..NodeUsage::default() };
        UsageSample { nodes: [(node_id(1), usage)].into(), ..UsageSample::default() }
    }

    fn busy() -> Alert {
        let webhook = "http://192.0.2.1/".to_owned();
        Alert { name: "busy".into(), cpu: Some(90), webhook, ..Alert::default() }
    }

    #[test]
    fn alert_fires_and_resolves_once_across_leader_changes() {
        let mut state = test_state(vec![busy()]);
        let mut watch = AlertEvaluator::default();
        let look = |state: &mut State, watch: &mut AlertEvaluator, minute, percent| {
            let firing = watch.evaluate(state, &using(percent), at(minute));
            remember(state, firing.clone());
            firing.iter().map(|it| (it.text.clone(), it.ended.is_some())).collect::<Vec<_>>()
        };
        assert!(look(&mut state, &mut watch, 0, 95).is_empty());
        assert!(look(&mut state, &mut watch, 1, 50).is_empty(), "a peak");
        assert!(look(&mut state, &mut watch, 2, 95).is_empty());
        let fires = [("CPU at 97%, above 90%".to_owned(), false)];
        assert_eq!(look(&mut state, &mut watch, 4, 97), fires);
        assert_eq!(look(&mut state, &mut watch, 5, 99), fires, "as it was told");
        // A new leader has no measurements at first, and then a short calm phase.
        let mut watch = AlertEvaluator::default();
        let silent = watch.evaluate(&state, &UsageSample::default(), at(9));
        assert_eq!(silent, state.cluster.as_ref().unwrap().firing);
        assert_eq!(look(&mut state, &mut watch, 10, 20), fires);
        assert_eq!(look(&mut state, &mut watch, 11, 95), fires);
        assert_eq!(look(&mut state, &mut watch, 12, 20), fires);
        // The end of an alert is reported only if its start was.
        let told = |posted| {
            let mut state = state.clone();
            let mut firing = state.cluster.as_ref().unwrap().firing.clone();
            firing[0].posted = posted;
            remember(&mut state, firing);
            watch.clone().evaluate(&state, &using(20), at(14)).len()
        };
        assert_eq!((told(true), told(false)), (1, 0));
    }

    #[test]
    fn alert_stops_firing_when_its_subject_is_removed() {
        let mut state = test_state(vec![busy()]);
        let mut watch = AlertEvaluator::default();
        watch.evaluate(&state, &using(95), at(0));
        let firing = watch.evaluate(&state, &using(95), at(2));
        assert_eq!(firing.len(), 1);
        remember(&mut state, firing);
        let mut cluster = Cluster::clone(state.cluster.as_ref().unwrap());
        cluster.spec.alerts = None;
        commit(&mut state, vec![put(cluster, Precondition::Any)]).0.unwrap();
        assert!(watch.evaluate(&state, &using(95), at(3)).is_empty());
    }

    #[test]
    fn an_alert_has_the_error_of_a_task_without_the_output_of_its_check() {
        let mut state =
            test_state(vec![Alert { service: "web1".into(), unhealthy: true, ..busy() }]);
        let mut task = placed(1, 1, 1, TaskState::Failed);
        (task.status.error, task.status.check_output) = ("unhealthy".into(), "private".into());
        commit(&mut state, vec![put(task, Precondition::Any)]).0.unwrap();
        let mut watch = AlertEvaluator::default();
        watch.evaluate(&state, &UsageSample::default(), at(0));
        let firing = watch.evaluate(&state, &UsageSample::default(), at(2));
        assert!(firing[0].text.ends_with("tasks run: unhealthy"), "{firing:?}");
    }

    #[test]
    fn service_alerts_cover_task_count_and_resource_limits() {
        let web = Alert { service: "web1".into(), cpu: Some(80), unhealthy: true, ..busy() };
        let state = test_state(vec![web]);
        assert_eq!(monitored_services(&state), [service_id(1)].into());
        let load = ServiceUsage { tasks: 1, nano_cpus: 900_000_000, ..ServiceUsage::default() };
        let measured =
            UsageSample { services: [(service_id(1), load)].into(), ..UsageSample::default() };
        let mut watch = AlertEvaluator::default();
        watch.evaluate(&state, &measured, at(0));
        let firing = watch.evaluate(&state, &measured, at(2));
        let texts: Vec<_> = firing.iter().map(|it| it.text.as_str()).collect();
        assert!(texts.contains(&"CPU at 90% of one CPU, above 80%"), "{texts:?}");
        let cluster = Cluster { firing, ..Cluster::clone(state.cluster.as_ref().unwrap()) };
        let alarms = alarms(&cluster);
        assert_eq!((alarms.len(), alarms[0].subject.as_str()), (1, "busy/web1"));
    }
}
