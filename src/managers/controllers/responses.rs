//! Fetches the responses of routes from all nodes, and stores what `health/responses` concludes from them.

use std::sync::Arc;
use std::time::Duration;

use swarm_app::App;
use swarm_app::usage::UsageSource;
use swarm_domain::node::usage::{UsageQuery, UsageReportKind};
use swarm_domain::service::responses::ResponseStatus;
use swarm_domain::{Service, ServiceId};
use swarm_health::responses::{ResponseTracker, has_work};
use swarm_raft::Store;
use swarm_state::{Change, Object, Precondition, View};

use crate::periodic::run_while_leading;

/// The least time between two looks at the state.
const STATE_INTERVAL: Duration = Duration::from_millis(50);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn run(app: App, usage: Arc<dyn UsageSource>) {
    run_while_leading(&app, |store| track_in_term(&app, &*usage, store)).await;
}

async fn track_in_term(app: &App, usage: &dyn UsageSource, store: Store) {
    let (clock, mut views) = (&app.env.clock, store.watch());
    let mut last_entry = (store.view().clock, clock.instant());
    // A leader whose clock is behind continues from the time of the last entry, as the planner does.
    let mut cluster_time = |view: &View| {
        let continued = last_entry.0.after(clock.instant().since(last_entry.1));
        if view.clock > continued || view.clock < last_entry.0 {
            last_entry = (view.clock, clock.instant());
            return clock.now().max(view.clock);
        }
        clock.now().max(continued)
    };
    let mut tracker = ResponseTracker::new(cluster_time(&store.view()));
    loop {
        clock.sleep(STATE_INTERVAL).await;
        let Ok(view) = views.wait_for(|view| has_work(view)).await.map(|it| it.clone()) else {
            return;
        };
        let pause = tracker.time_to_poll(&view, cluster_time(&view));
        if clock.timeout(pause, views.changed()).await.is_ok() && !pause.is_zero() {
            continue;
        }
        let query = UsageQuery { about: UsageReportKind::Responses, ..UsageQuery::default() };
        let readings = usage.usage(&query).await;
        let responses = Vec::from_iter(readings.into_iter().flat_map(|it| it.responses));
        let view = store.view();
        let changed = tracker.update(&view, &responses, cluster_time(&view));
        let writes = changed.into_iter().map(|(id, status)| write(&store, &view, id, status));
        futures::future::join_all(writes).await;
    }
}

/// A write that conflicts with another is decided again after the next poll.
async fn write(store: &Store, view: &View, id: ServiceId, responses: ResponseStatus) {
    let Some(service) = view.service(id) else { return };
    let object = Object::Service(Arc::new(Service { responses, ..Service::clone(service) }));
    let change = Change::Put { object, expect: Precondition::At(service.meta.revision) };
    if let Err(error) = store.propose(None, vec![change], PROPOSE_TIMEOUT).await {
        tracing::debug!(service.id = %id, %error, "cannot store the responses of a service");
    }
}
