//! The fifth oracle: the status says what the clients of the application's route get.
//!
//! Every host gets a request each second, and reports its outcome to its agent, as a reverse proxy does. From there on, the
//! production code decides. A message counts as sent once it is in the replicated queue.

use swarm_domain::Timestamp;
use swarm_domain::cluster::alert::Alert;
use swarm_domain::route::responses::{
    RequestOutcome, RequestSource, ResponseSample, RouteResponses,
};
use swarm_domain::service::UpdateState;
use swarm_health::facts::{LocalNodeStatus, NodeLifecyclePhase};
use swarm_health::{AlarmName, AlarmTracker, HealthInputs, HealthReport};
use swarm_state::{Change, Object, Precondition};

use super::limits::manual_time;
use super::truth::{HostCondition, Truth};
use super::workload::Workload;
use super::*;
use crate::case::Failure;

/// A minute, and the time in which the leader fetches the last responses and queues the message.
const REPORT_BOUND: Duration = manual_time("ROUTE_ALARM").saturating_add(Duration::from_secs(15));
/// How long an alarm may outlast the last failed request, and the status be unwell although everything works.
const RECOVERY_BOUND: Duration = Duration::from_secs(20);
/// The least time in which requests must have failed before the route's alarm.
const MIN_FAILURE: Duration = Duration::from_secs(45);

#[derive(Default)]
pub(super) struct StatusOracle {
    leader: Option<Host>,
    alarms: AlarmTracker,
    /// Since when all requests fail on the hosts that reach this leader.
    failing_since: Option<Duration>,
    /// The times of the first and the latest failed request.
    failures: Option<(Duration, Duration)>,
    /// When something was last broken, or the leader changed.
    broken_at: Duration,
    /// Whether the status has been well since then.
    pub(super) is_well: bool,
}

impl World {
    /// Sets an alert without a condition.
    pub(super) fn set_alert(&mut self) {
        let Some((leader, manager)) = self.leader() else { return };
        let store = manager.raft.store();
        self.servers[leader].spawn(async move {
            let mut cluster = Arc::unwrap_or_clone(store.view().cluster.clone().unwrap());
            let (name, webhook) = ("team".to_owned(), "http://monitor.test".to_owned());
            let lasting = swarm_domain::Nanos::from_secs(30);
            let alert = Alert { name, webhook, lasting, ..Alert::default() };
            cluster.spec.alerts = Some(vec![alert]);
            let (object, expect) = (Object::Cluster(Arc::new(cluster)), Precondition::Any);
            let change = Change::Put { object, expect };
            store.propose(None, vec![change], CONVERGENCE_TIMEOUT).await.unwrap();
        });
    }
}

impl CaseRun<'_> {
    /// Sends the requests that are due, and returns how the status contradicts their outcomes.
    pub(super) fn judge_status(&mut self, truth: &Truth) -> Option<String> {
        self.start_monitoring();
        if truth.now.subsec_millis() != 0 {
            return None;
        }
        let leader = self.acting_leader();
        if std::mem::replace(&mut self.status.leader, leader) != leader {
            (self.status.failing_since, self.status.broken_at) = (None, truth.now);
            self.status.alarms = AlarmTracker::default();
        }
        self.send_requests(truth);
        let manager = self.world.servers[leader?].manager()?.clone();
        let now = self.world.servers[leader?].enter(|| manager.env.clock.now())?;
        let view = manager.raft.store().view();
        let report = self.status.report(&view, now);
        // Clients that have failed during an update may have failed it.
        let mut updates = view.services.values().filter_map(|it| it.update.as_ref());
        let has_failed_update =
            self.status.failures.is_some() && updates.any(|it| it.state == UpdateState::Paused);
        // A drain may leave a service without any host.
        let lacks_host = Workload::ALL.iter().any(|it| truth.wanted(*it) == 0);
        if self.faults.is_any_active() || !truth.is_settled() {
            self.status.broken_at = truth.now;
        }
        self.status.is_well = report.is_healthy || has_failed_update || lacks_host;
        self.status.violation(truth.now, &view, &report)
    }

    /// The controllers of responses and incidents start with a manager's API.
    fn start_monitoring(&mut self) {
        let managers = self.world.managers().map(|(host, _)| host);
        for host in Vec::from_iter(managers.filter(|it| !self.world.apis.contains_key(it))) {
            self.world.user(host, 4);
        }
    }

    fn send_requests(&mut self, truth: &Truth) {
        let route = self.view.as_ref().unwrap().routes().routes[0].name.clone();
        let has_bug = self.faults.has_anywhere(Failure::ApplicationFailing);
        let mut has_served = false;
        for host in Vec::from_iter((0..truth.hosts.len()).filter(|it| self.daemon_acts(*it))) {
            let backends = truth.backends(host, Workload::App);
            let turn = usize::try_from(truth.now.as_secs()).unwrap() % backends.len().max(1);
            let replica = backends.get(turn).and_then(|it| truth.replica(*it));
            let replica = replica.filter(|it| truth.reaches(host, it));
            let is_served = !has_bug && replica.is_some_and(|it| truth.works(it));
            let client = u8::try_from(host).unwrap();
            let mut sample = ResponseSample::default();
            sample.record(
                RequestSource::new([192, 0, 2, client].into(), "/"),
                RequestOutcome::of_status(if is_served { 200 } else { 500 }),
            );
            let (route, task) = (route.clone(), replica.map(|it| it.task));
            let server = &self.world.servers[host];
            server.enter(|| {
                server.agent().unwrap().record_responses(&[RouteResponses { route, task, sample }]);
            });
            has_served |= is_served && truth.hosts[host].condition > HostCondition::NoLeader;
            if !is_served {
                let first = self.status.failures.map_or(truth.now, |it| it.0);
                (self.status.failures, self.status.broken_at) =
                    (Some((first, truth.now)), truth.now);
            }
        }
        let since = self.status.failing_since.unwrap_or(truth.now);
        self.status.failing_since = (!has_served).then_some(since);
    }
}

impl StatusOracle {
    fn report(&mut self, view: &View, now: Timestamp) -> HealthReport {
        let local = LocalNodeStatus {
            phase: NodeLifecyclePhase::Manager,
            has_leader: Some(true),
            ..LocalNodeStatus::default()
        };
        let facts = HealthInputs { now, local: &local, state: Some(view) };
        self.alarms.update(now, swarm_health::alarms(&facts));
        swarm_health::report(&facts, &self.alarms.raised())
    }

    fn violation(&self, now: Duration, view: &View, report: &HealthReport) -> Option<String> {
        let (app, verdict) = (Workload::App.name(), &report.verdict);
        let mut findings = report.problems.iter().flat_map(|it| &it.findings);
        if self.failing_since.is_some_and(|since| now > since + REPORT_BOUND) {
            let incidents = &view.cluster.as_ref()?.notifications.incidents;
            let is_sent = incidents
                .iter()
                .filter(|it| it.ended.is_none())
                .any(|it| it.cause.subject == app || it.findings.iter().any(|it| it.contains(app)));
            let is_named = findings.any(|it| it.service.as_deref() == Some(app));
            return (report.is_healthy || !is_named || !is_sent).then(|| {
                format!("status: clients have failed for a minute, and it says: {verdict}; messages: {incidents:?}")
            });
        }
        let has_alarm = findings
            .any(|it| it.alarm.as_ref().is_some_and(|it| it.name == AlarmName::RouteFailing));
        let have_failed = self.failures.is_some_and(|(first, last)| last >= first + MIN_FAILURE);
        (has_alarm && !have_failed || !self.is_well && now > self.broken_at + RECOVERY_BOUND)
            .then(|| format!("status: clients are served, and it says: {verdict}"))
    }
}
