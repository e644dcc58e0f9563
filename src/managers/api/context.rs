//! The context shared by all handlers: the use cases and the API's own state.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_api_types::accounts::RemoteApiPortStatus;
use swarm_app::App;
use swarm_app::access::accounts::wait_for_remote_api;
use swarm_app::access::audit::AuditDeduplicationCache;
use swarm_app::access::logins::issuers::IssuerCache;
use swarm_app::services::local_images::FailedImageLookups;
use swarm_app::services::one_off::OneOffSessionRegistry;
use swarm_app::volumes::maintenance::VolumeLocks;
use swarm_env::AsyncTaskScope;
use swarm_raft::Store;

use super::error::Error;
use super::{ApiDependencies, NodeControlWithHttp};
use crate::dashboard::download_tickets::DownloadTickets;
use crate::dashboard::view_history::RecentStateSnapshots;
use crate::docker::engine::LocalEngineClient;
use crate::docker::engines::AllNodesEngineClient;
use crate::docker::event_hub::EventHub;
use crate::docker::exec_sessions::ExecSessions;
use crate::extensions::stack_job_runner::StackJobs;
use crate::monitoring::alarms::{self, NodeAlarms};
use crate::outbound::admission_client::HttpAdmissionClient;
use crate::outbound::oidc_client::HttpOidcClient;
use crate::protocol::extract::ApiRequest;
use crate::server::rate_limit::RateLimiters;

pub(super) use crate::protocol::json_response::json;
pub(super) use swarm_app::RequestStateSnapshot;

/// The context that every handler gets. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct HandlerContext(pub(super) Arc<HandlerState>);

impl std::ops::Deref for HandlerContext {
    type Target = HandlerState;

    fn deref(&self) -> &HandlerState {
        &self.0
    }
}

/// The content of a [`HandlerContext`], which the router clones many times for each request.
#[derive(Clone, Debug)]
pub(super) struct HandlerState {
    pub(super) app: App,
    pub(super) deps: Arc<ApiDependencies>,
    pub(super) engine: LocalEngineClient,
    pub(super) engines: Arc<AllNodesEngineClient>,
    pub(super) events: EventHub,
    pub(super) alarms: NodeAlarms,
    pub(super) maps: RecentStateSnapshots,
    pub(super) execs: ExecSessions,
    pub(super) downloads: DownloadTickets,
    pub(super) rate_limiters: RateLimiters,
    /// The lock that is held while an image is built for a deployment from git.
    pub(super) build_lock: Arc<tokio::sync::Mutex<()>>,
    /// The nodes on which the latest image of each stack was tried.
    pub(super) tried_builders: Arc<Mutex<BTreeMap<String, Vec<swarm_domain::NodeId>>>>,
    pub(super) stack_jobs: StackJobs,
    pub(super) scope: AsyncTaskScope,
}

impl HandlerContext {
    /// Creates the context and starts the tasks that publish events and alarms.
    pub(super) fn start(deps: ApiDependencies, scope: AsyncTaskScope) -> Self {
        let engine = LocalEngineClient::new(deps.engine.clone(), deps.env.clone(), scope.clone());
        let events = EventHub::start(&deps, &scope);
        let deps = Arc::new(deps);
        let alarms = NodeAlarms::new(Arc::clone(&deps), events.clone());
        let maps = RecentStateSnapshots::default();
        let engines =
            Arc::new(AllNodesEngineClient { own: engine.clone(), deps: Arc::clone(&deps) });
        let app = App {
            env: deps.env.clone(),
            control: Arc::<dyn NodeControlWithHttp>::clone(&deps.control),
            store: deps.store.clone(),
            dispatcher: deps.dispatcher.clone(),
            engine: Arc::new(engine.clone()),
            images: Arc::<AllNodesEngineClient>::clone(&engines),
            volumes: Arc::<AllNodesEngineClient>::clone(&engines),
            failed_image_lookups: FailedImageLookups::default(),
            oidc_client: Arc::new(HttpOidcClient(Arc::clone(&deps.control))),
            admission_client: Arc::new(HttpAdmissionClient {
                env: deps.env.clone(),
                control: Arc::clone(&deps.control),
            }),
            issuers: IssuerCache::default(),
            recent_audit_events: AuditDeduplicationCache::default(),
            volume_locks: VolumeLocks::default(),
            one_off_sessions: OneOffSessionRegistry::default(),
            quota_lock: Arc::default(),
            dry_run: None,
            scope: scope.clone(),
        };
        let (execs, rate_limiters) =
            (ExecSessions::default(), RateLimiters::new(Arc::clone(&deps.env.clock)));
        let ctx = Self(Arc::new(HandlerState {
            app,
            deps,
            engine,
            engines,
            events,
            alarms,
            maps,
            execs,
            downloads: DownloadTickets::default(),
            rate_limiters,
            build_lock: Arc::default(),
            tried_builders: Arc::default(),
            stack_jobs: StackJobs::default(),
            scope,
        }));
        ctx.scope.spawn("alarms", alarms::run(ctx.clone(), ctx.scope.clone()));
        ctx
    }

    /// Returns the Raft-replicated store of the cluster state. If this node has no store, for example because it is a
    /// worker, returns the error that Docker gives in the same situation.
    pub(super) fn store(&self) -> Result<Store, Error> {
        Ok(self.app.store()?)
    }

    /// Reads a snapshot of the cluster state with the consistency level that the request specifies.
    pub(super) async fn read(&self, req: &ApiRequest) -> Result<RequestStateSnapshot, Error> {
        Ok(self.app.read(req.freshness).await?)
    }

    /// Reads a linearizable snapshot of the cluster state, which includes everything that was committed before the
    /// request. Changes must be computed from such a snapshot.
    pub(super) async fn read_to_change(&self) -> Result<RequestStateSnapshot, Error> {
        Ok(self.app.read_to_change().await?)
    }

    /// Waits until the remote API port reflects the changes so far, so that a client can connect as soon as it has the
    /// response, and returns the state of the port.
    pub(super) async fn remote_api_port_status(&self) -> RemoteApiPortStatus {
        RemoteApiPortStatus { port_error: wait_for_remote_api(&self.app).await }
    }
}

impl AsRef<NodeAlarms> for HandlerContext {
    fn as_ref(&self) -> &NodeAlarms {
        &self.alarms
    }
}
