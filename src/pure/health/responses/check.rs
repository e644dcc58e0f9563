//! Decides whether the current version of a service responds mostly with server errors, although the one before it did not.
//!
//! A version without errors passes when its monitor period ends. Errors prolong the check only until they have proved to be few
//! or brief.
//!
//! Errors must be the majority both of the requests and of their sources, where a source is a client together with a path. A
//! single path other than `/` that has never worked fails nothing. A request whose client gives up after a second or more is an
//! error, and requests for a paused host name do not count. Errors while another service of the stack is down for its own
//! update only prolong the check. A canary is judged by its own requests, and compared with its primary service.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_domain::route::RouteTable;
use swarm_domain::route::responses::is_monitored;
use swarm_domain::service::VersionNumber;
use swarm_domain::service::responses::{ResponseCheck, ResponseCheckState, ResponseSummary};
use swarm_domain::service::verdict::Convergence;
use swarm_domain::service::versions::TaskSpecDifference;
use swarm_domain::stack::{DeployOutcome, DeployRecord};
use swarm_domain::{Service, ServiceId, Timestamp};
use swarm_state::State;

use super::window::{Batch, KEPT, LATEST, RECENT, Total, Window};
use crate::verdict::rollout::{MAX_DEPENDENCY_WAIT, Rollout};

/// For how long a version may respond with errors, as a server does while it warms up. The rest of 30 s is left for the rollback.
const ERROR_TIMEOUT: Duration = Duration::from_secs(10);
/// The errors that fail a version, and the smaller number that does if no request has succeeded.
const MIN_ERRORS: u64 = 5;
const MIN_ERRORS_WITHOUT_SUCCESS: u64 = 3;
/// The errors that show that the version before has failed too.
const MIN_EARLIER_ERRORS: u64 = 2;
/// For how long after its last error a version with too few errors stays suspect.
const SUSPICION_TIMEOUT: Duration = Duration::from_secs(15);
/// The requests that show that a failed version works after all.
const MIN_RECOVERY_REQUESTS: u64 = 3;
/// How much longer than its monitor period a task's responses are fetched often. Proxies report them once a second.
const REPORT_DELAY: Duration = Duration::from_secs(2);
/// The time within which responses are added up while no check needs their order.
const IDLE_RESOLUTION: Duration = Duration::from_secs(2);

/// What the leader remembers about the responses of one service's tasks.
#[derive(Debug, Default)]
pub(super) struct CheckTracker {
    window: Window,
    /// The versions whose errors have failed a check, and so excuse no later version.
    failed_versions: BTreeSet<VersionNumber>,
    /// Whether the site has mostly failed before the version that is checked.
    was_failing: bool,
    /// The same for the time before the running deployment, with that deployment's beginning. It takes precedence, because a
    /// deployment's earlier steps can make the old version fail.
    before_deploy: Option<(Timestamp, Option<bool>)>,
    suspect_since: Option<Timestamp>,
    is_check_open: bool,
}

pub(super) fn routed_services(table: &RouteTable) -> BTreeSet<&str> {
    let pools = table.routes.iter().filter_map(|route| table.pools.get(&route.pool));
    pools.flat_map(|pool| &pool.members).map(|member| member.service.as_str()).collect()
}

/// Whether the nodes must be asked often, because a new version gets its first requests or has errors.
pub(super) fn is_urgent(state: &State, service: &Service, now: Timestamp) -> bool {
    let Some(check) = &service.responses.check else {
        return now.since(service.meta.updated_at) < REPORT_DELAY && needs_check(state, service);
    };
    match check.state {
        _ if check.version != service.current => true,
        ResponseCheckState::Suspect => true,
        ResponseCheckState::Monitoring => Rollout::of(state, service, check.started_at, now)
            .is_some_and(|it| {
                it.convergence > Convergence::Partial
                    || now.since(it.last_progress()) < it.monitor_period() + REPORT_DELAY
            }),
        ResponseCheckState::Failed => later_deploy(state, service).is_some(),
        ResponseCheckState::Passed | ResponseCheckState::AlreadyFailing => false,
    }
}

fn needs_check(state: &State, service: &Service) -> bool {
    service.job.is_none()
        && !service.is_external()
        && is_monitored(state.labels_of_service(service.id))
}

/// Returns the running deployment of a service's stack, if it has begun after the service's check.
fn later_deploy<'a>(state: &'a State, service: &Service) -> Option<&'a DeployRecord> {
    let check = service.response_check()?;
    running_deploy(state, service).filter(|it| it.started_at > check.started_at)
}

fn running_deploy<'a>(state: &'a State, service: &Service) -> Option<&'a DeployRecord> {
    let newest = state.stack_named(state.stack_of_service(service.id))?.deploys.last();
    newest.filter(|it| it.outcome == DeployOutcome::Running)
}

/// Whether the responses of an earlier version show a failing site; `None` if there are none.
fn shows_failure(earlier: &Total) -> Option<bool> {
    (earlier.requests() > 0).then(|| earlier.fails() && earlier.errors() >= MIN_EARLIER_ERRORS)
}

/// Whether a failed check is about to be repeated, because a deployment may repair the service by changing another one.
pub(crate) fn awaits_repetition(rollout: &Rollout<'_>) -> bool {
    rollout.convergence > Convergence::Partial
        && later_deploy(rollout.state, rollout.service).is_some()
}

fn is_repetition_due(rollout: &Rollout<'_>) -> bool {
    awaits_repetition(rollout)
        && later_deploy(rollout.state, rollout.service).is_some_and(|it| !it.is_applying())
        && !rollout.others().any(|it| it.is_starting())
}

/// Returns the check that a service must have now. This manager has got responses since `leading_since`.
pub(super) fn next(
    state: &State,
    service: &Service,
    trackers: &mut BTreeMap<ServiceId, CheckTracker>,
    leading_since: Timestamp,
    now: Timestamp,
) -> Option<ResponseCheck> {
    // What a canary is compared with is its primary service.
    let primary = state.current_spec(service).and_then(|spec| state.primary_of(spec));
    let primary = primary.and_then(|it| trackers.get(&it.service.id));
    let of_primary = primary.map(|it| it.window.total(now, RECENT, |_| true));
    let tracker = trackers.entry(service.id).or_default();
    tracker.observe_deploy(running_deploy(state, service));
    tracker.window.expire(now);
    // The nodes need time to connect to a new leader, and the responses that the earlier one has fetched are lost.
    let awaits_responses = |check: &ResponseCheck| {
        check.started_at < leading_since
            && now.since(leading_since) < SUSPICION_TIMEOUT
            && tracker.window.total(now, KEPT, |_| true).requests() < MIN_RECOVERY_REQUESTS
    };
    let check = match service.response_check() {
        _ if !needs_check(state, service) => None,
        None => Some(tracker.begin(state, service, now)),
        Some(check) if is_final(check.state) || awaits_responses(check) => Some(check.clone()),
        // Cluster time was set back.
        Some(check) if check.started_at > now => Some(tracker.begin(state, service, now)),
        Some(check) => Rollout::of(state, service, check.started_at, now)
            .map(|rollout| tracker.advance(&rollout, check, of_primary)),
    };
    tracker.is_check_open = check.as_ref().is_some_and(|it| !is_final(it.state));
    check
}

const fn is_final(state: ResponseCheckState) -> bool {
    matches!(state, ResponseCheckState::Passed | ResponseCheckState::AlreadyFailing)
}

impl CheckTracker {
    pub(super) fn record(&mut self, batch: Batch) {
        self.window.add(batch, if self.is_check_open { Duration::ZERO } else { IDLE_RESOLUTION });
    }

    fn observe_deploy(&mut self, running: Option<&DeployRecord>) {
        let began = running.map(|it| it.started_at);
        if self.before_deploy.map(|it| it.0) != began {
            self.before_deploy = began.map(|at| {
                let counts =
                    |it: &Batch| it.until <= at && !self.failed_versions.contains(&it.version);
                (at, shows_failure(&self.window.total(at, RECENT, counts)))
            });
        }
    }

    fn begin(&mut self, state: &State, service: &Service, now: Timestamp) -> ResponseCheck {
        self.failed_versions.retain(|version| state.spec(service.id, *version).is_some());
        let last = service.responses.check.as_ref().map(|it| it.state);
        // The tasks of a site that is down have no responses, so only its alarm tells.
        self.was_failing = !service.responses.failing_routes.is_empty()
            && last != Some(ResponseCheckState::Failed);
        self.suspect_since = None;
        ResponseCheck {
            version: service.current,
            started_at: now,
            state: ResponseCheckState::Monitoring,
            responses: ResponseSummary::default(),
        }
    }

    fn advance(
        &mut self,
        rollout: &Rollout<'_>,
        check: &ResponseCheck,
        of_primary: Option<Total>,
    ) -> ResponseCheck {
        let now = rollout.now;
        let versions = self.versions_with_same_tasks(rollout);
        let is_own = |it: &Batch| versions.contains(&it.version) && it.until > check.started_at;
        let is_earlier = |it: &Batch| {
            !is_own(it) && it.version < check.version && !self.failed_versions.contains(&it.version)
        };
        let earlier = of_primary.unwrap_or_else(|| self.window.total(now, RECENT, is_earlier));
        let before_deploy = self.before_deploy.and_then(|it| it.1);
        self.was_failing =
            before_deploy.or_else(|| shows_failure(&earlier)).unwrap_or(self.was_failing);
        let own = [KEPT, RECENT, LATEST].map(|span| self.window.total(now, span, is_own));
        let [all, recent, _] = &own;
        let state = if check.state != ResponseCheckState::Failed {
            self.decide(rollout, check, &own)
        } else if recent.requests() >= MIN_RECOVERY_REQUESTS && !recent.fails() {
            ResponseCheckState::Passed
        } else if is_repetition_due(rollout) {
            self.failed_versions.extend(versions);
            return self.begin(rollout.state, rollout.service, now);
        } else {
            ResponseCheckState::Failed
        };
        if state == ResponseCheckState::Failed {
            self.failed_versions.extend(versions);
        } else if state == ResponseCheckState::Passed && recent.requests() > 0 {
            self.failed_versions.retain(|it| !versions.contains(it));
        }
        if state == check.state {
            return check.clone();
        }
        ResponseCheck { state, responses: all.summary(), ..check.clone() }
    }

    /// A change of labels or of the replica count leaves the tasks of earlier versions in place.
    fn versions_with_same_tasks(&self, rollout: &Rollout<'_>) -> BTreeSet<VersionNumber> {
        let mut versions: BTreeSet<_> = self.window.batches().map(|it| it.version).collect();
        versions.retain(|number| {
            rollout.state.spec(rollout.service.id, *number).is_some_and(|it| {
                TaskSpecDifference::between(&it.spec, rollout.spec) != TaskSpecDifference::Different
            })
        });
        versions
    }

    fn decide(
        &mut self,
        rollout: &Rollout<'_>,
        check: &ResponseCheck,
        [all, recent, latest]: &[Total; 3],
    ) -> ResponseCheckState {
        let now = rollout.now;
        let is_fresh = recent.errors_between.is_some_and(|it| now.since(it.1) < SUSPICION_TIMEOUT);
        if recent.fails() && is_fresh && !self.was_failing {
            // The errors may be those of a database that is restarted by the same deployment.
            if now.since(check.started_at) < MAX_DEPENDENCY_WAIT
                && rollout.others().any(|it| it.is_unavailable_while_starting())
            {
                self.suspect_since = None;
            }
            let since = *self.suspect_since.get_or_insert(now);
            let has_enough_errors = all.errors() >= MIN_ERRORS
                || all.errors() >= MIN_ERRORS_WITHOUT_SUCCESS && all.errors() == all.requests();
            let has_failed =
                has_enough_errors && latest.fails() && now.since(since) >= ERROR_TIMEOUT;
            return if has_failed {
                ResponseCheckState::Failed
            } else {
                ResponseCheckState::Suspect
            };
        }
        self.suspect_since = None;
        if rollout.monitor_end().is_none_or(|end| now < end) {
            ResponseCheckState::Monitoring
        } else if recent.fails() && self.was_failing {
            ResponseCheckState::AlreadyFailing
        } else {
            ResponseCheckState::Passed
        }
    }
}
