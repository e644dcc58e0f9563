//! Judges services by the responses that the clients of their routes get.
//!
//! ```text
//!   proxy ─▶ agent ─▶ leader's memory (`window`) ─┬▶ `check`: does a new version fail? ──▶ planner, verdict
//!                                                 └▶ `outage`: does a site fail? ────────▶ alarm
//! ```
//!
//! Only the conclusions are replicated, in `Service.responses`. A new leader keeps them until it has responses of its own.

pub(crate) mod check;
pub(crate) mod outage;
mod window;

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_domain::collections::CollectMap as _;
use swarm_domain::route::Route;
use swarm_domain::route::responses::{RouteResponses, is_monitored};
use swarm_domain::service::responses::ResponseStatus;
use swarm_domain::{Format, Service, ServiceId, Timestamp};
use swarm_state::State;
use swarm_state::spec_index::SpecFeature;

use self::check::CheckTracker;
use self::outage::OutageTracker;
use self::window::Batch;

/// How often the nodes are asked while a new version is monitored, while a site begins or ceases to fail, and otherwise.
/// The first is what the check adds to a deployment.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const OUTAGE_INTERVAL: Duration = Duration::from_secs(2);
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// The least intervals for each node, which keep the queries of a large cluster below the number of its heartbeats.
const BUSY_INTERVAL_PER_NODE: Duration = Duration::from_millis(1);
const IDLE_INTERVAL_PER_NODE: Duration = Duration::from_millis(4);

/// The recent responses of all routes. Only the leader has one.
#[derive(Debug)]
pub struct ResponseTracker {
    started_at: Timestamp,
    last_poll: Timestamp,
    checks: BTreeMap<ServiceId, CheckTracker>,
    /// By the name of the route.
    outages: BTreeMap<String, OutageTracker>,
}

/// Whether a cluster has any route, and can store conclusions about it.
pub fn has_work(state: &State) -> bool {
    state.format().has(Format::VERDICTS) && watched_services(state).next().is_some()
}

fn watched_services(state: &State) -> impl Iterator<Item = &Service> {
    state.services_with(SpecFeature::Routes).map(|it| &**it.0).filter(|it| !it.removing)
}

impl ResponseTracker {
    pub fn new(now: Timestamp) -> Self {
        Self { started_at: now, last_poll: now, checks: BTreeMap::new(), outages: BTreeMap::new() }
    }

    /// Returns the time until the nodes must be asked again. A change of the state may shorten it.
    pub fn time_to_poll(&self, state: &State, now: Timestamp) -> Duration {
        let nodes = u32::try_from(state.nodes.len()).unwrap_or(u32::MAX);
        let interval = if watched_services(state).any(|it| check::is_urgent(state, it, now)) {
            CHECK_INTERVAL.max(BUSY_INTERVAL_PER_NODE * nodes)
        } else if self.outages.values().any(OutageTracker::has_errors) {
            OUTAGE_INTERVAL.max(BUSY_INTERVAL_PER_NODE * nodes)
        } else {
            IDLE_INTERVAL.max(IDLE_INTERVAL_PER_NODE * nodes)
        };
        // The clock may have been set back.
        if now < self.last_poll {
            Duration::ZERO
        } else {
            self.last_poll.after(interval).since(now)
        }
    }

    /// Takes the responses since the last call, and returns the services whose stored conclusions must change.
    pub fn update(
        &mut self,
        state: &State,
        responses: &[RouteResponses],
        now: Timestamp,
    ) -> Vec<(ServiceId, ResponseStatus)> {
        if now < self.last_poll {
            *self = Self::new(now);
        }
        let table = state.routes();
        // The clients that a paused site admits test it during its maintenance.
        let routes = table.routes.iter().filter(|route| route.paused.is_empty());
        let routes = routes.filter_map(|route| {
            let owner = state.service_named(&route.service)?;
            is_monitored(state.labels_of_service(owner.id))
                .then_some((&*route.name, (route, owner.id)))
        });
        let routes: BTreeMap<&str, (&Route, ServiceId)> = routes.collect_map();
        self.record(state, &routes, responses, now);

        let mut routes_by_owner: BTreeMap<ServiceId, Vec<&str>> = BTreeMap::new();
        for (name, (route, owner)) in &routes {
            if !outage::is_switched_off(state, &table, route) {
                routes_by_owner.entry(*owner).or_default().push(name);
            }
        }
        let backends = check::routed_services(&table);
        let mut changed = Vec::new();
        for service in watched_services(state) {
            let is_checked = backends.contains(service.name.as_str());
            let check = check::next(state, service, &mut self.checks, self.started_at, now);
            let check = check.filter(|_| is_checked);
            let own_routes = routes_by_owner.remove(&service.id).unwrap_or_default();
            let is_new_leader = now.since(self.started_at) < window::RETENTION;
            let failing_routes = own_routes.into_iter().filter_map(|route| {
                let tracker = self.outages.entry(route.to_owned()).or_default();
                tracker
                    .evaluate(service, check.as_ref(), route, now)
                    .or_else(|| tracker.undecided(service, route).filter(|_| is_new_leader))
            });
            let failing_routes = failing_routes.take(outage::MAX_STORED_ROUTES).collect();
            let status = ResponseStatus { check, failing_routes };
            if status != service.responses {
                changed.push((service.id, status));
            }
        }
        changed
    }

    fn record(
        &mut self,
        state: &State,
        routes: &BTreeMap<&str, (&Route, ServiceId)>,
        responses: &[RouteResponses],
        now: Timestamp,
    ) {
        self.last_poll = now;
        self.outages.retain(|route, _| routes.contains_key(route.as_str()));
        self.checks.retain(|id, _| state.service(*id).is_some());
        for reported in responses {
            let Some((_, owner)) = routes.get(reported.route.as_str()) else { continue };
            let task = reported.task.and_then(|id| state.task(id));
            if let Some(task) = task {
                let batch = Batch::new(reported, Some(task.id), task.spec, now);
                self.checks.entry(task.service).or_default().record(batch);
            }
            // A message about the route quotes the task's output, which another stack must not get.
            let stack = state.stack_of_service(*owner);
            let task = task.filter(|it| state.stack_of_service(it.service) == stack);
            let batch = Batch::new(reported, task.map(|it| it.id), 0, now);
            self.outages.entry(reported.route.clone()).or_default().record(batch);
        }
    }
}
