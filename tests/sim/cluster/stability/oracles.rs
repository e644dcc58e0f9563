//! The rules of stability. They see only the `truth`, and every exception is one of the `limits`. `status` has the fifth.
//!
//! | | rule |
//! |---|---|
//! | one writer | no two tasks of an at-most-once slot can write at the same time |
//! | requests | a request fails only if its sender reaches no working replica, or shortly after a change |
//! | never worse | the cluster stops no working replica that the service then lacks |
//! | what could run | a replica whose end is certain is started again, and no service is left without one |

use std::collections::BTreeSet;

use swarm_domain::TaskId;

use super::limits::{Limit, manual_time};
use super::truth::{HostCondition, Replica, Truth};
use super::workload::Workload;
use super::*;
use crate::case::Operation;

/// How long requests may fail after a change.
const ROUTING_BOUND: Duration = manual_time("REROUTE").saturating_add(manual_time("ALLOWANCE"));
/// How long the successor of a task may take to work, the restart delay included.
const START_BOUND: Duration = Duration::from_secs(20);
/// How long a service may be without any replica, while a host could start one.
const OUTAGE_BOUND: Duration = Duration::from_secs(60);
/// The time without a leader from which a writer may be fenced: its lease, less what an election and a new session take.
const FENCING_BOUND: Duration = manual_time("SHARE_LEASE").saturating_sub(Duration::from_secs(4));
/// The longest hold, and the time to replace the tasks of all hosts after it.
const HOLD_BOUND: Duration = manual_time("LONGEST_HOLD").saturating_add(OUTAGE_BOUND);

/// What the oracles remember between two moments.
#[derive(Default)]
pub(super) struct Oracles {
    before: Option<Truth>,
    /// When each service's replicas last changed.
    changed_at: BTreeMap<Workload, Duration>,
    /// When each host last had a leader, or needed none for its writer.
    leased_at: BTreeMap<Host, Duration>,
    /// When each host was last without a leader.
    silent_at: BTreeMap<Host, Duration>,
    /// The replicas that a limit permits the cluster to stop using.
    given_up: BTreeSet<TaskId>,
    /// The replicas that have ended on hosts which have been unable to notice or report that.
    unreported: Vec<Replica>,
    /// Since when some requests of a host to a service fail.
    failing_since: BTreeMap<(Host, Workload), Duration>,
    /// The replicas to which each host has sent requests, unless it has learned of their replacement since.
    used: BTreeSet<(Host, TaskId)>,
    stops: Vec<Stop>,
    /// Since when a service lacks a replica that could run.
    lacking_since: BTreeMap<Workload, Duration>,
}

/// A working replica that the cluster has stopped, and that its service still lacks.
struct Stop {
    replica: Replica,
    at: Duration,
    working_before: usize,
}

impl Oracles {
    /// Returns the first rule that is broken at this moment.
    pub(super) fn judge(&mut self, truth: &Truth) -> Option<String> {
        let before = self.before.replace(truth.clone()).unwrap_or_else(|| truth.clone());
        self.record(&before, truth);
        one_writer(truth)
            .or_else(|| self.never_worse(&before, truth))
            .or_else(|| Workload::ALL.into_iter().find_map(|it| self.requests(truth, it)))
            .or_else(|| Workload::ALL.into_iter().find_map(|it| self.what_could_run(truth, it)))
    }

    fn record(&mut self, before: &Truth, truth: &Truth) {
        for service in Workload::ALL {
            if before.of(service).ne(truth.of(service))
                || before.working(service) != truth.working(service)
            {
                tracing::info!(at = ?truth.now, ?service, "replicas changed\n{truth}");
                self.changed_at.insert(service, truth.now);
            }
        }
        for (host, it) in truth.hosts.iter().enumerate() {
            if truth.is_silent(host) {
                self.silent_at.insert(host, truth.now);
            }
            let leased_at = self.leased_at.entry(host).or_default();
            let is_only_manager = host == 0 && truth.topology.managers == 1;
            let had_leader = truth.now > truth.faults_changed_at + STEP
                || (0..truth.topology.managers).any(|it| !truth.is_silent(it));
            let is_suspended = it.is_stopped && had_leader && *leased_at + STEP >= truth.now;
            if !truth.is_silent(host) || is_only_manager || is_suspended {
                *leased_at = truth.now;
            }
        }
        for replica in &truth.replicas {
            let is_fenced = replica.service == Workload::Writer
                && truth.now > self.leased_at[&replica.host] + FENCING_BOUND;
            let is_just_retired =
                replica.is_retired && before.replica(replica.task).is_some_and(|it| !it.is_retired);
            if Limit::SHARE_IS_FENCED.applies_if(is_fenced)
                || is_just_retired && may_give_up(truth, replica)
            {
                self.given_up.insert(replica.task);
            }
        }
        self.unreported
            .extend(before.replicas.iter().filter(|it| truth.replica(it.task).is_none()));
        self.unreported.retain(|it| truth.hosts[it.host].condition != HostCondition::Able);
    }

    fn requests(&mut self, truth: &Truth, service: Workload) -> Option<String> {
        let changed_at = self.changed_at.get(&service).copied().unwrap_or_default();
        for host in 0..truth.hosts.len() {
            let backends = truth.backends(host, service);
            for replica in
                truth.of(service).filter(|it| truth.is_replaced(it) && !truth.is_silent(host))
            {
                self.used.remove(&(host, replica.task));
            }
            self.used.extend(backends.iter().map(|it| (host, *it)));
            let Some(failure) = self.failed_request(truth, host, service, &backends) else {
                self.failing_since.remove(&(host, service));
                continue;
            };
            let since = *self.failing_since.entry((host, service)).or_insert(truth.now);
            if truth.now > since.max(changed_at).max(truth.faults_changed_at) + ROUTING_BOUND {
                return Some(format!(
                    "requests: host {host} could reach {service:?}, and {failure}"
                ));
            }
        }
        None
    }

    /// Describes how a request fails although it need not.
    fn failed_request(
        &self,
        truth: &Truth,
        host: Host,
        service: Workload,
        backends: &[TaskId],
    ) -> Option<String> {
        let sender = &truth.hosts[host];
        let is_usable = |it: &Replica| {
            let is_unknown = sender.condition <= HostCondition::NoLeader
                && !self.used.contains(&(host, it.task));
            let is_replaced = it.host != host && truth.is_replaced(it);
            truth.reaches(host, it)
                && !self.given_up.contains(&it.task)
                && !Limit::REPLACED.applies_if(is_replaced)
                && truth.works(it)
                && !Limit::UNKNOWN_TASK.applies_if(is_unknown)
        };
        if !truth.of(service).any(is_usable)
            || Limit::STALE_ROUTING.applies_if(sender.condition == HostCondition::NoDaemon)
        {
            return None;
        }
        if backends.is_empty() {
            return Some("has no route to it".to_owned());
        }
        backends.iter().find_map(|task| {
            let reason = backend_failure(truth, host, *task)?;
            Some(format!("sends requests to {}, which {reason}", task.short()))
        })
    }

    fn never_worse(&mut self, before: &Truth, truth: &Truth) -> Option<String> {
        // Nobody knows of a fault at once, and a later fault may take the successor.
        self.stops.retain(|it| it.at > truth.faults_changed_at + ROUTING_BOUND);
        let is_gone = |it: &&Replica| {
            before.works(it) && truth.replica(it.task).is_none_or(|it| !it.is_active)
        };
        for replica in before.replicas.iter().filter(is_gone) {
            let is_excused = self.given_up.contains(&replica.task)
                || !replica.is_retired && may_give_up(truth, replica);
            if !is_excused && !truth.struck.contains(&replica.host) {
                self.stops.push(Stop {
                    replica: *replica,
                    at: truth.now,
                    working_before: before.working(replica.service),
                });
            }
        }
        let has_broken_link = !truth.is_silent(truth.topology.database)
            && truth.of(Workload::App).any(|it| it.is_ready && !truth.could_work(it));
        self.stops.retain(|it| {
            !Limit::UNSEEN_DEPENDENCY
                .applies_if(it.replica.service == Workload::App && has_broken_link)
        });
        self.stops.retain(|it| {
            truth.working(it.replica.service)
                < it.working_before.min(truth.wanted(it.replica.service))
        });
        let stop = self.stops.iter().find(|it| truth.now >= it.at + permitted_gap(truth, it))?;
        let Replica { task, service, host, .. } = stop.replica;
        Some(format!(
            "never worse: {service:?} {} worked on host {host} until it was stopped at {:?}; {} of {} replicas still work",
            task.short(),
            stop.at,
            truth.working(service),
            stop.working_before
        ))
    }

    fn what_could_run(&mut self, truth: &Truth, service: Workload) -> Option<String> {
        let Some(bound) = self.start_bound(truth, service) else {
            self.lacking_since.remove(&service);
            return None;
        };
        let since = *self.lacking_since.entry(service).or_insert(truth.now);
        (truth.now > since.max(truth.faults_changed_at) + bound)
            .then(|| format!("what could run: {service:?} has lacked a replica for {bound:?}, which a host could start"))
    }

    /// How long a service may take to get another replica; `None` if it needs none, or can get none.
    fn start_bound(&self, truth: &Truth, service: Workload) -> Option<Duration> {
        let able: Vec<Host> = truth
            .eligible(service)
            .filter(|it| truth.hosts[*it].condition == HostCondition::Able)
            .collect();
        if matches!(service, Workload::Global | Workload::Database) {
            let lacks = |host: &Host| !truth.of(service).any(|it| it.host == *host && it.is_active);
            return able.iter().any(lacks).then_some(START_BOUND);
        }
        let present =
            truth.of(service).filter(|it| it.is_active && !truth.is_lost(it.host)).count();
        if able.is_empty() || present >= truth.wanted(service) {
            return None;
        }
        let unreported = || self.unreported.iter().filter(|it| it.service == service);
        let lacks_engine = truth.lacks_an_engine();
        let is_suspended = service.is_once()
            && truth.of(service).chain(unreported()).any(|it| truth.hosts[it.host].is_stopped);
        if Limit::WRITER_WAITS_FOR_ENGINE.applies_if(service.is_once() && lacks_engine)
            || Limit::STOPPED_DAEMON.applies_if(is_suspended)
        {
            return None;
        }
        // A hold outlasts the return of some of its hosts.
        let silent = self.silent_at.values().filter(|at| truth.now < **at + OUTAGE_BOUND).count();
        let is_held = Limit::HOLD.applies_if(silent >= truth.topology.workers.min(2));
        Some(match (is_held, present) {
            (true, 1..) => HOLD_BOUND,
            (false, _) if !service.is_once() && !lacks_engine => START_BOUND,
            _ => OUTAGE_BOUND,
        })
    }
}

pub(super) fn one_writer(truth: &Truth) -> Option<String> {
    Workload::ALL.into_iter().filter(|it| it.is_once()).find_map(|service| {
        let hosts: Vec<Host> =
            truth.of(service).filter(|it| it.is_active).map(|it| it.host).collect();
        (hosts.len() > 1).then(|| format!("one writer: {service:?} writes on the hosts {hosts:?}"))
    })
}

fn backend_failure(truth: &Truth, host: Host, task: TaskId) -> Option<&'static str> {
    let Some(replica) = truth.replica(task) else { return Some("has ended") };
    if !truth.reaches(host, replica) {
        return Some("it does not reach");
    }
    let is_excused = Limit::UNSEEN_DEPENDENCY.applies_if(!truth.could_work(replica))
        || Limit::STALE_ROUTING
            .applies_if(truth.hosts[replica.host].condition == HostCondition::NoDaemon)
        || Limit::UNKNOWN_TASK.applies_if(truth.is_silent(replica.host));
    (!truth.works(replica) && !is_excused).then_some("has no route to the database")
}

/// Whether the managers may decide to stop a replica now, whatever becomes of its successor.
fn may_give_up(truth: &Truth, replica: &Replica) -> bool {
    let is_unaware =
        truth.hosts.iter().any(|it| it.condition != HostCondition::Able && !it.is_fault_known);
    let must_wait = replica.service == Workload::App && truth.is_silent(truth.topology.database);
    Limit::UNNOTICED_FAULT.applies_if(is_unaware && is_operated_on(truth, replica))
        || Limit::DRAIN.applies_if(truth.hosts[replica.host].is_drained && !must_wait)
        || Limit::EVICTION_IS_FINAL.applies_if(truth.is_lost(replica.host) && replica.is_retired)
}

fn is_operated_on(truth: &Truth, replica: &Replica) -> bool {
    truth.operation.is_some_and(|operation| match operation {
        Operation::Update | Operation::UpdateStartFirst => {
            matches!(replica.service, Workload::App | Workload::Writer)
        }
        Operation::Drain => truth.hosts[replica.host].is_drained,
        Operation::ScaleDown => replica.service == Workload::App,
        Operation::ScaleUp => false,
    })
}

/// How long a service may lack a working replica that was stopped.
fn permitted_gap(truth: &Truth, stop: &Stop) -> Duration {
    let service = stop.replica.service;
    let stops_first = is_operated_on(truth, &stop.replica)
        && (service.is_once()
            || matches!(truth.operation, Some(Operation::Update | Operation::Drain)));
    let was_last_of_several = stop.working_before == 1 && truth.wanted(service) > 1;
    let is_unaware =
        truth.operation.is_some() && stop.at <= truth.faults_changed_at + ROUTING_BOUND;
    if Limit::UNNOTICED_FAULT.applies_if(is_unaware)
        || Limit::STOP_FIRST.applies_if(stops_first && !was_last_of_several)
    {
        START_BOUND
    } else {
        Duration::ZERO
    }
}
