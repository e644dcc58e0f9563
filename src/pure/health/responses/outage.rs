//! Finds the routes on which most requests have failed for a minute, whatever the cause, and raises their alarm.

use std::time::Duration;

use swarm_domain::route::{Route, RouteTable};
use swarm_domain::service::responses::{FailingRoute, ResponseCheck, ResponseCheckState};
use swarm_domain::{Service, Timestamp};
use swarm_state::State;

use super::window::{Batch, KEPT, LATEST, RECENT, Window};
use crate::alarm::{Alarm, AlarmName};
use crate::services::progress::progress;

/// For how long most requests must fail.
pub(crate) const OUTAGE_TIME: Duration = Duration::from_secs(60);
/// The least time from the first error to the last, so that a burst followed by silence is no outage.
const MIN_ERROR_SPAN: Duration = Duration::from_secs(45);
/// The errors that an outage needs, and the requests that show its end.
const MIN_REQUESTS: u64 = 3;
/// The change of the share of errors, in percentage points, for which an outage is stored again.
const MIN_SHARE_CHANGE: u64 = 15;
pub(super) const MAX_STORED_ROUTES: usize = 4;
const RESOLUTION: Duration = Duration::from_secs(1);

/// What the leader remembers about the responses of one route.
#[derive(Debug, Default)]
pub(super) struct OutageTracker {
    window: Window,
    failing_since: Option<Timestamp>,
    /// Whether there have been enough requests to end an outage that an earlier leader has stored.
    has_evidence: bool,
}

impl OutageTracker {
    pub(super) fn record(&mut self, batch: Batch) {
        self.window.add(batch, RESOLUTION);
    }

    pub(super) const fn has_errors(&self) -> bool {
        self.failing_since.is_some()
    }

    /// Returns the outage of a route that `service` owns. `check` is the result of this poll: the stored one may be replaced
    /// by the next deployment before another poll reads it.
    pub(super) fn evaluate(
        &mut self,
        service: &Service,
        check: Option<&ResponseCheck>,
        route: &str,
        now: Timestamp,
    ) -> Option<FailingRoute> {
        self.window.expire(now);
        let [minute, recent, latest] =
            [KEPT, RECENT, LATEST].map(|it| self.window.total(now, it, |_| true));
        self.has_evidence |= minute.requests() >= MIN_REQUESTS;
        let (first_error, last_error) = recent.errors_between.unwrap_or_default();
        let stored = stored(service, route);
        let is_replaced = check.is_some_and(|it| {
            let is_later = self.failing_since.is_some_and(|since| it.started_at > since);
            if it.state == ResponseCheckState::Passed {
                // This ends an outage at once, also without further requests.
                it.started_at > last_error || is_later && !latest.fails()
            } else {
                // The next deployment may come before a rollback has passed, and its errors are a new outage.
                is_later && stored.is_none() && latest.errors() == 0
            }
        });
        if is_replaced && self.failing_since.is_some() {
            self.window = Window::default();
        }
        // A few good seconds do not end an outage in which most requests of the last minute have failed.
        let goes_on = self.failing_since.is_some() && minute.fails() && recent.errors() > 0;
        if is_replaced || !recent.fails() && !goes_on {
            self.failing_since = None;
            return None;
        }
        let since =
            *self.failing_since.get_or_insert_with(|| stored.map_or(first_error, |it| it.since));
        let (mut responses, percent) = (minute.summary(), minute.sample.total.percent());
        route.clone_into(&mut responses.route);
        match stored {
            Some(stored)
                if !minute.fails()
                    || stored.responses.count.percent().abs_diff(percent) < MIN_SHARE_CHANGE =>
            {
                Some(stored.clone())
            }
            Some(_) => Some(FailingRoute { since, responses }),
            None => (now.since(since) >= OUTAGE_TIME
                && last_error.since(since) >= MIN_ERROR_SPAN
                && minute.errors() >= MIN_REQUESTS
                && minute.fails()
                && latest.fails())
            .then_some(FailingRoute { since, responses }),
        }
    }

    /// Returns the stored outage of a route, if this leader has seen too few requests to end it.
    pub(super) fn undecided(&self, service: &Service, route: &str) -> Option<FailingRoute> {
        stored(service, route).filter(|_| !self.has_evidence).cloned()
    }
}

fn stored<'a>(service: &'a Service, route: &str) -> Option<&'a FailingRoute> {
    service.responses.failing_routes.iter().find(|it| it.responses.route == route)
}

/// Whether users have stopped all services of a route, or scaled them to zero.
pub(super) fn is_switched_off(state: &State, table: &RouteTable, route: &Route) -> bool {
    let members = table.pools.get(&route.pool).into_iter().flat_map(|pool| &pool.members);
    let mut services = members.filter_map(|it| state.service_named(&it.service)).peekable();
    services.peek().is_some()
        && services.all(|service| {
            let replicas = state.current_spec(service).and_then(|spec| service.replicas(spec));
            let is_stopped = || progress(state, service).wanted == 0;
            !service.is_external()
                && (replicas == Some(0) || service.stopped_slots().next().is_some() && is_stopped())
        })
}

pub(crate) fn alarms(state: &State) -> impl Iterator<Item = Alarm> {
    super::watched_services(state).filter_map(|service| {
        let (routes, name) = (&service.responses.failing_routes, &service.name);
        let since = routes.iter().map(|it| it.since).min()?;
        let shares = routes.iter().map(|FailingRoute { responses, .. }| {
            let (count, route) = (responses.count, &responses.route);
            format!(
                "{} % of the requests for {route} ({} of {})",
                count.percent(),
                count.errors,
                count.requests
            )
        });
        let text = format!(
            "{} have failed since {}; {}: see `swarm service logs {name}`",
            Vec::from_iter(shares).join(" and "),
            since.brief(),
            change_before(state, service, since)
        );
        Some(Alarm { name: AlarmName::RouteFailing, subject: name.clone(), text })
    })
}

pub(crate) fn of_alarm<'a>(state: &'a State, alarm: &Alarm) -> Option<&'a FailingRoute> {
    let service =
        state.service_named(&alarm.subject).filter(|_| alarm.name == AlarmName::RouteFailing)?;
    service.responses.failing_routes.iter().min_by_key(|it| it.since)
}

/// Whether an alarm is about a failing route whose service has no running task, which then is the cause.
pub(crate) fn is_for_lack_of_tasks(state: &State, alarm: &Alarm) -> bool {
    alarm.name == AlarmName::RouteFailing
        && state.service_named(&alarm.subject).is_some_and(|it| progress(state, it).running == 0)
}

/// Names the last change before an outage. The first error may have come a little later than `since`.
fn change_before(state: &State, service: &Service, since: Timestamp) -> String {
    let is_before = |at: Timestamp| at <= since.after(RESOLUTION);
    let stack = state.stack_named(state.stack_of_service(service.id));
    let deploy = stack.and_then(|it| it.deploys.iter().rfind(|it| is_before(it.started_at)));
    if let Some(deploy) = deploy {
        let author =
            if deploy.author.is_empty() { String::new() } else { format!(" by {}", deploy.author) };
        let (number, source, at) = (deploy.number, &deploy.source, deploy.started_at.brief());
        return format!("the last deployment before that was {number}{author} ({source}), at {at}");
    }
    match service.update.as_ref().map(|it| it.started_at).filter(|at| is_before(*at)) {
        Some(at) => format!("its last update before that began at {}", at.brief()),
        None => format!("the service was created at {}", service.meta.created_at.brief()),
    }
}
