//! The alarms of this node: checked every few seconds and on request, and reported as events.
//!
//! `health` defines which conditions are alarms. Each daemon checks on its own, so that a node's
//! reports do not depend on a leader.
//!
//! With tens of thousands of tasks, an event can come up to 20 s late. The status and the metrics are current.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_app::Caller;
use swarm_domain::access::STACK;
use swarm_domain::{Labels, ServiceId, Timestamp};
use swarm_env::AsyncTaskScope;
use swarm_health::{AlarmTracker, AlarmTransition, HealthInputs, HealthReport, RaisedAlarm};
use swarm_raft::Store;
use swarm_state::View;

use crate::ApiDependencies;
use crate::docker::convert::event::ApiEventMessage;
use crate::docker::event_hub::EventHub;
use crate::node_control::NodeDiagnostics;

/// The interval between two checks of this node's alarms. It is short enough for users to see alarms promptly, and long
/// enough to use little CPU.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// In a large cluster, the interval is this multiple of the time that a check takes, up to the maximum.
const INTERVAL_PER_CHECK_TIME: u32 = 100;
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(20);
/// The event type under which alarms appear in Docker's event stream.
const KIND: &str = "alarm";

/// The alarms of this node. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct NodeAlarms {
    deps: Arc<ApiDependencies>,
    events: EventHub,
    tracker: Arc<Mutex<AlarmTracker>>,
}

impl NodeAlarms {
    pub(crate) fn new(deps: Arc<ApiDependencies>, events: EventHub) -> Self {
        Self { deps, events, tracker: Arc::default() }
    }
}

/// The result of one alarm check: the raised alarms and the inputs that they were derived from.
#[derive(Clone, Debug)]
pub(crate) struct AlarmCheckResult {
    pub(crate) diagnostics: NodeDiagnostics,
    pub(crate) view: Option<View>,
    pub(crate) raised: Vec<RaisedAlarm>,
    now: Timestamp,
}

impl AlarmCheckResult {
    /// Builds the health report from the result of this alarm check. The report counts all tasks, so it is built only on
    /// request.
    pub(crate) fn report(&self) -> HealthReport {
        swarm_health::report(&self.inputs(), &self.raised)
    }

    /// Removes the alarms that a caller may not see, and builds a health report that covers only the objects that the
    /// caller may see.
    pub(crate) fn restrict_to(&mut self, caller: &Caller) -> HealthReport {
        if caller.sees_everything() {
            return self.report();
        }
        let view = self.view.clone().unwrap_or_default();
        let sees = |service| caller.sees_service(&view, service);
        self.keep_visible_alarms(caller);
        swarm_health::report_on_services(&self.inputs(), &self.raised, &sees)
    }

    /// Removes the alarms that are not about a service, and builds a health report that covers only that service.
    pub(crate) fn restrict_to_service(&mut self, service: ServiceId) -> HealthReport {
        let view = self.view.clone().unwrap_or_default();
        self.raised.retain(|raised| raised.alarm.service(&view) == Some(service));
        swarm_health::report_on_services(&self.inputs(), &self.raised, &|other| other == service)
    }

    /// Removes the alarms that a caller may not see.
    pub(crate) fn keep_visible_alarms(&mut self, caller: &Caller) {
        if !caller.sees_everything() {
            let view = self.view.clone().unwrap_or_default();
            let sees = |service| caller.sees_service(&view, service);
            // A stack whose first commit has failed has no service yet.
            let sees_stack =
                |name: &str| caller.sees(&Labels::from([(STACK.to_owned(), name.to_owned())]));
            self.raised.retain(|RaisedAlarm { alarm, .. }| {
                alarm.service(&view).is_some_and(sees)
                    || alarm.is_about_stack() && sees_stack(&alarm.subject)
            });
        }
    }

    pub(crate) fn inputs(&self) -> HealthInputs<'_> {
        HealthInputs { now: self.now, local: &self.diagnostics.local, state: self.view.as_deref() }
    }
}

/// Checks this node's alarms periodically for as long as the API server runs.
pub(crate) async fn run(
    context: impl AsRef<NodeAlarms> + Clone + Send + 'static,
    scope: AsyncTaskScope,
) {
    let deps = Arc::clone(&context.as_ref().deps);
    loop {
        deps.env.clock.tick(CHECK_INTERVAL).await;
        let is_large = deps.store.borrow().as_ref().is_some_and(|it| it.view().is_large());
        if is_large {
            let (context, began) = (context.clone(), deps.env.clock.instant());
            scope.blocking(move || drop(check(&context))).await;
            let interval = deps.env.clock.instant().since(began) * INTERVAL_PER_CHECK_TIME;
            deps.env
                .clock
                .sleep(interval.min(MAX_CHECK_INTERVAL).saturating_sub(CHECK_INTERVAL))
                .await;
        } else {
            check(&context);
        }
    }
}

/// Checks the alarms now, and publishes changes as events.
pub(crate) fn check(context: &impl AsRef<NodeAlarms>) -> AlarmCheckResult {
    let alarms = context.as_ref();
    let now = alarms.deps.env.clock.now();
    let mut diagnostics = alarms.deps.control.diagnostics();
    let store = alarms.deps.store.borrow().clone();
    if let Some(store) = &store {
        diagnostics.local.has_leader = Some(store.leadership().borrow().leader.is_some());
    }
    let view = store.as_ref().map(Store::view);
    let facts = HealthInputs { now, local: &diagnostics.local, state: view.as_deref() };
    let mut tracker = alarms.tracker.lock();
    let changes = tracker.update(now, swarm_health::alarms(&facts));
    let raised = tracker.raised();
    // Events are published under the lock, so that two simultaneous checks cannot swap theirs.
    changes
        .iter()
        .for_each(|change| alarms.events.publish(Arc::new(event(change, now, view.as_ref()))));
    drop(tracker);
    AlarmCheckResult { diagnostics, view, raised, now }
}

fn event(change: &AlarmTransition, at: Timestamp, view: Option<&View>) -> ApiEventMessage {
    let (action, RaisedAlarm { alarm, since }) = match change {
        AlarmTransition::Raised(raised) => ("raise", raised),
        AlarmTransition::Cleared(raised) => ("clear", raised),
    };
    let id = match alarm.subject.as_str() {
        "" => alarm.name.as_str().to_owned(),
        subject => format!("{}/{subject}", alarm.name.as_str()),
    };
    let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let mut attributes = BTreeMap::from([
        pair("name", alarm.name.as_str()),
        pair("severity", alarm.name.severity().as_str()),
        pair("since", &since.to_string()),
        pair("text", &alarm.text),
    ]);
    if !alarm.subject.is_empty() {
        attributes.extend([pair("subject", &alarm.subject)]);
    }
    let labels = view.and_then(|view| Some(view.labels_of_service(alarm.service(view)?).clone()));
    ApiEventMessage { kind: KIND, action, id, attributes, at, labels: labels.unwrap_or_default() }
}
