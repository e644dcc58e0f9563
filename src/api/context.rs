//! The context shared by all handlers (the use cases and the API's own state), and the encoding of JSON responses.

use std::sync::Arc;

use axum::response::{IntoResponse, Response};
use http::{HeaderValue, StatusCode, header};
use serde_json::Value;

use super::access::{HttpOidcClient, RateLimiters};
use super::alarms::{self, Alarms};
use super::engine::Engine;
use super::engines::Engines;
use super::error::Error;
use super::events::EventHub;
use super::exec_sessions::ExecSessions;
use super::extract::ApiRequest;
use super::{ApiControl, ApiDeps, map};
use crate::app::audit::RecentAuditEvents;
use crate::app::local_images::FailedImageLookups;
use crate::app::logins::issuers::IssuerCache;
use crate::app::volumes::{self, maintenance::VolumeLocks};
use crate::app::{App, ReadConsistency, full_disks, rebalance};
use crate::env::Scope;
use crate::raft::Store;

pub(super) use crate::app::Read;

/// The context that every handler gets. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Ctx {
    pub(super) app: App,
    pub(super) deps: Arc<ApiDeps>,
    pub(super) engine: Engine,
    pub(super) engines: Arc<Engines>,
    pub(super) events: EventHub,
    pub(super) alarms: Alarms,
    pub(super) maps: map::ViewHistory,
    pub(super) execs: ExecSessions,
    pub(super) rate_limiters: RateLimiters,
    pub(super) scope: Scope,
}

impl Ctx {
    /// Creates the context and starts its background tasks.
    pub(super) fn start(deps: ApiDeps, scope: Scope) -> Self {
        let engine = Engine::new(deps.engine.clone(), deps.env.clone(), scope.clone());
        let events = EventHub::start(&deps, &scope);
        let (alarms, maps) = (Alarms::default(), map::ViewHistory::default());
        let deps = Arc::new(deps);
        let engines = Arc::new(Engines { own: engine.clone(), deps: Arc::clone(&deps) });
        let app = App {
            env: deps.env.clone(),
            control: Arc::<dyn ApiControl>::clone(&deps.control),
            store: deps.store.clone(),
            dispatcher: deps.dispatcher.clone(),
            engine: Arc::new(engine.clone()),
            images: Arc::<Engines>::clone(&engines),
            failed_image_lookups: FailedImageLookups::default(),
            oidc_client: Arc::new(HttpOidcClient(Arc::clone(&deps.control))),
            issuers: IssuerCache::default(),
            recent_audit_events: RecentAuditEvents::default(),
            volume_locks: VolumeLocks::default(),
            scope: scope.clone(),
        };
        let (execs, rate_limiters) = (ExecSessions::default(), RateLimiters::default());
        let ctx =
            Self { app, deps, engine, engines, events, alarms, maps, execs, rate_limiters, scope };
        ctx.scope.spawn("alarms", alarms::run(ctx.clone()));
        volumes::spawn_background_tasks(&ctx.app);
        ctx.scope.spawn("rebalance", rebalance::run(ctx.app.clone()));
        ctx.scope.spawn(
            "full-disks",
            full_disks::collect_garbage(ctx.app.clone(), Arc::clone(&ctx.deps.usage)),
        );
        ctx
    }

    /// Returns the store, or Docker's error for the reason why this node has none.
    pub(super) fn store(&self) -> Result<Store, Error> {
        Ok(self.app.store()?)
    }

    /// Reads a snapshot of the cluster state with the consistency level that the request specifies.
    pub(super) async fn read(&self, req: &ApiRequest) -> Result<Read, Error> {
        Ok(self.app.read(req.freshness).await?)
    }

    /// Reads a linearizable snapshot of the cluster state, which includes everything that was committed before the
    /// request. Changes must be computed from such a snapshot.
    pub(super) async fn read_to_change(&self) -> Result<Read, Error> {
        Ok(self.app.read_to_change().await?)
    }
}

impl Read {
    /// Returns a 200 response with a JSON body; a header marks a response that may be stale.
    pub(super) fn json(&self, value: &Value) -> Response {
        let mut response = json(StatusCode::OK, value);
        let revision = HeaderValue::from(self.view.position.index);
        response.headers_mut().insert("x-swarm-revision", revision);
        if self.freshness == ReadConsistency::Stale {
            response.headers_mut().insert("x-swarm-stale", HeaderValue::from_static("true"));
        }
        response
    }
}

/// Returns a JSON response as Docker writes it, with a trailing newline.
pub(super) fn json(status: StatusCode, value: &Value) -> Response {
    let body = format!("{value}\n");
    (status, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}
