//! The application layer: the use cases of the cluster, independent of the API through which they are requested.
//!
//! A use case takes a [`ChangeOrigin`] and `domain` types, and returns such types or an [`Error`]. It decides based on a
//! snapshot of the cluster state that includes every earlier change ([`RequestStateSnapshot`]), and proposes its changes
//! ([`App::propose`]). The proposal is where the changes are authorized against the caller's permissions, reviewed by
//! the admission webhooks and recorded in the audit log. `api` decodes requests, calls the use cases and encodes the
//! results.
//!
//! A use case that acts on nodes, or continues under the daemon's identity, checks the caller's permission before it starts.
//!
//! Invariants, with their tests:
//!
//! - No request stores a service spec that the admission webhooks have not reviewed
//!   (`no_command_stores_a_spec_that_the_webhooks_have_not_admitted`).
//! - A new spec is refused if no node can start it, and managers and agents expand templates with the same code
//!   (`a_spec_is_accepted_exactly_if_the_engine_starts_it`).
//! - A plan has the warnings of its deployment (`api/tests/plan_warnings.rs`).
//! - No sequence of a deployer's commands breaks a promise of the manual (`tests/operator/deployers/sequences.rs`).
//! - No volume command changes a spec (`no_sequence_of_ordinary_commands_loses_data`).
//! - A restore that has begun is carried out once (`whenever_its_manager_crashes_a_restore_that_has_begun_is_carried_out_once`).
//! - An update of the cluster keeps the settings that it omits (`an_update_keeps_every_setting_that_it_omits`).

pub mod access;
pub mod admission_webhooks;
pub mod alerts;
pub mod cluster;
pub mod cluster_images;
pub mod cluster_volumes;
mod dry_run;
mod error;
#[cfg(any(test, feature = "test-util"))]
pub mod fixtures;
mod freshness;
pub mod images;
pub mod lookup;
pub mod networks;
pub mod node_control;
pub mod nodes;
pub mod routes;
pub mod secrets_and_configs;
pub mod services;
pub mod stacks;
pub mod usage;
pub mod volumes;

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use services::time_zones;
use tokio::sync::watch;

use self::admission_webhooks::{AdmissionWebhookClient, SpecAdmission};
use self::dry_run::DryRunState;
pub use self::error::{Error, ErrorKind, GrpcStatusCode};
use access::audit::AuditDeduplicationCache;
pub use access::caller::{Caller, ChangeOrigin};
use swarm_dispatcher::{Dispatcher, NodeTunnels};
use swarm_domain::node::Role;
use swarm_domain::{RequestId, Revision};
use swarm_env::{AsyncTaskScope, Env};
use swarm_raft::{Leadership, ProposeError, Store};
use swarm_state::{Change, View};

use self::images::NodeImageStores;
use self::node_control::{LocalNodeState, NodeControl, NodeControlError};
use self::usage::UsageSource;
use self::volumes::maintenance::VolumeLocks;
use access::logins::issuers::{IssuerCache, OidcClient};
use services::local_images::FailedImageLookups;
use services::one_off::OneOffSessionRegistry;

/// How long a read waits for a quorum before it fails.
const READ_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a change waits to be committed; longer than an election takes.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of attempts at a change that conflicts with concurrent changes to the same object.
const MAX_ATTEMPTS: u32 = 16;

/// Docker's error message for a node that is not in a cluster.
const NO_SWARM: &str = "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect this node to swarm and try again.";
/// The error message for a daemon that has not yet read whether its node is in a cluster.
const STARTING: &str =
    "The swarm daemon of this node has just started and is not ready yet. Try again in a moment.";
const IS_WORKER: &str = "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please run this command on a manager node or promote the current node to a manager.";
/// The error message for a change that was in flight when this manager was demoted.
const WAS_DEMOTED: &str = "This node has just been demoted to a worker, and it is not known whether the change was \
     made. Check on a manager, and repeat the command there if it was not.";

/// The queries that use cases make to this node's own container engine.
pub trait LocalEngine: Send + Sync + Debug {
    /// Returns the name of an engine network; `None` if it does not exist or the engine does not respond.
    fn network_name<'a>(&'a self, text: &'a str) -> BoxFuture<'a, Option<String>>;

    /// Returns the ID of a local image; `None` if it does not exist or the engine does not respond.
    fn image_id<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Option<String>>;

    /// Returns the paths that a local image declares as `VOLUME`s; `None` if it does not exist or the engine does not
    /// respond.
    fn image_volumes<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Option<BTreeSet<String>>>;
}

/// The dependencies and shared state of all use cases. Cheap to clone.
#[derive(Clone, Debug)]
pub struct App {
    pub env: Env,
    pub control: Arc<dyn NodeControl>,
    /// The replicated state; present while this node is a manager.
    pub store: watch::Receiver<Option<Store>>,
    /// The dispatcher, which holds the connections to all nodes; present while this node is a manager.
    pub dispatcher: watch::Receiver<Option<Dispatcher>>,
    pub engine: Arc<dyn LocalEngine>,
    pub images: Arc<dyn NodeImageStores>,
    pub volumes: Arc<dyn volumes::creation::NodeVolumeCreator>,
    pub failed_image_lookups: FailedImageLookups,
    pub oidc_client: Arc<dyn OidcClient>,
    pub admission_client: Arc<dyn AdmissionWebhookClient>,
    pub issuers: IssuerCache,
    pub recent_audit_events: AuditDeduplicationCache,
    pub volume_locks: VolumeLocks,
    pub one_off_sessions: OneOffSessionRegistry,
    /// The lock that is held while a change to a stack with a resource quota is checked and committed, so that concurrent
    /// requests to this manager cannot together exceed the quota.
    pub quota_lock: Arc<tokio::sync::Mutex<()>>,
    /// In a dry run, the copy of the cluster state that is read and changed instead of the replicated store.
    pub dry_run: Option<DryRunState>,
    pub scope: AsyncTaskScope,
}

/// The application layer (the use cases that API handlers call), together with the dependencies of its background async
/// tasks. The `controllers` crate starts those tasks.
#[derive(Clone, Debug)]
pub struct UseCases {
    pub app: App,
    pub usage: Arc<dyn UsageSource>,
}

/// The consistency level of a read: whether the response may come from stale state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum ReadConsistency {
    /// The response includes everything that was committed before the request.
    #[default]
    Linearizable,
    /// A linearizable read for which this manager has already confirmed, during the same request, that its cluster state
    /// is current. The other managers are therefore not contacted again.
    Confirmed,
    /// The response comes from this manager's local state, which may be stale.
    Stale,
}

/// The snapshot of the replicated cluster state from which a request is served, with the store that it was read from and
/// its consistency level.
#[derive(Clone, Debug)]
pub struct RequestStateSnapshot {
    pub store: Store,
    pub view: View,
    pub freshness: ReadConsistency,
}

impl RequestStateSnapshot {
    /// Returns the current Raft leader according to this manager's local information.
    pub fn leadership(&self) -> Leadership {
        *self.store.leadership().borrow()
    }
}

impl App {
    /// Returns the Raft-replicated store of the cluster state. If this node has no store, for example because it is a
    /// worker, returns the error that Docker gives in the same situation.
    pub fn store(&self) -> Result<Store, Error> {
        if let Some(store) = self.store.borrow().clone() {
            return Ok(store);
        }
        let state = self.control.state();
        Err(match state.participation {
            LocalNodeState::Inactive => Error::unavailable(NO_SWARM),
            LocalNodeState::Starting => Error::unavailable(STARTING),
            LocalNodeState::Locked => NodeControlError::Locked.into(),
            LocalNodeState::Error => Error::unavailable(state.error),
            LocalNodeState::Pending | LocalNodeState::Active if state.is_manager => {
                Error::no_leader()
            }
            LocalNodeState::Pending | LocalNodeState::Active => Error::unavailable(IS_WORKER),
        })
    }

    /// Returns this manager's dispatcher, which holds the connections to the agents of all nodes.
    pub fn dispatcher(&self) -> Result<Dispatcher, Error> {
        self.dispatcher.borrow().clone().ok_or_else(Error::no_dispatcher)
    }

    pub fn tunnels(&self) -> Result<NodeTunnels, Error> {
        Ok(self.dispatcher()?.tunnels())
    }

    pub async fn read(&self, freshness: ReadConsistency) -> Result<RequestStateSnapshot, Error> {
        let store = self.store()?;
        if let Some(dry_run) = &self.dry_run {
            return Ok(RequestStateSnapshot { store, view: dry_run.view(), freshness });
        }
        let view = match freshness {
            ReadConsistency::Linearizable => match store.read_index(READ_TIMEOUT).await {
                Err(_) if self.is_demoted(&store) => return Err(Error::unavailable(IS_WORKER)),
                read => read?,
            },
            ReadConsistency::Confirmed | ReadConsistency::Stale => store.view(),
        };
        Ok(RequestStateSnapshot { store, view, freshness })
    }

    /// The present time on the clock that dates the state. On a leader whose own clock has jumped ahead, that is the earlier one.
    pub fn cluster_time(&self) -> swarm_domain::Timestamp {
        let lag = self.store.borrow().as_ref().map(Store::clock_lag).unwrap_or_default();
        self.env.clock.now().before(lag)
    }

    /// Reads a linearizable snapshot of the cluster state, which includes everything that was committed before the
    /// request. Changes must be computed from such a snapshot.
    pub async fn read_to_change(&self) -> Result<RequestStateSnapshot, Error> {
        self.read(ReadConsistency::Linearizable).await
    }

    /// Authorizes changes to the cluster state, has the admission webhooks review their service specs, checks them against
    /// the quotas, and proposes them through Raft. The changes are applied atomically.
    pub async fn propose(
        &self,
        store: &Store,
        by: &ChangeOrigin,
        changes: Vec<Change>,
    ) -> Result<Revision, Error> {
        self.propose_with_admission(store, by, changes, &mut SpecAdmission::new(by)).await
    }

    /// Proposes changes like [`Self::propose`], and continues a review by the admission webhooks that the use case has begun.
    async fn propose_with_admission(
        &self,
        store: &Store,
        by: &ChangeOrigin,
        mut changes: Vec<Change>,
        admission: &mut SpecAdmission<'_>,
    ) -> Result<Revision, Error> {
        if self.dry_run.is_none() {
            self.check_freshness(store, &changes).await?;
        }
        // The webhooks are called before the quota lock is taken, so that a slow one does not delay other requests.
        if SpecAdmission::is_needed(&self.proposal_view(store), &changes) {
            let view = self.proposal_view(store);
            self.authorize_proposal(&view, by, &changes)?;
            Box::pin(admission.validate(self, &view, &changes)).await?;
        }
        let has_quota = self.dry_run.is_none() && store.view().changes_stack_with_quota(&changes);
        let _quota_lock = if has_quota { Some(self.quota_lock.lock().await) } else { None };
        let view = self.proposal_view(store);
        self.authorize_proposal(&view, by, &changes)?;
        view.check_unconfirmed_values(&changes).map_err(Error::conflict)?;
        view.record_authorship(by.caller.author(), &mut changes).map_err(Error::conflict)?;
        view.record_restricted_images(by.caller.image_access(), &mut changes);
        view.record_route_claims(&mut changes, |spec| by.caller.route_author(spec));
        view.record_denied_rollbacks(by.caller.account(), &mut changes);
        view.record_unmounted_data(&mut changes);
        time_zones::check_time_zones(&view, &changes, &self.env.time_zones.database())?;
        view.check_one_off_conflicts(&changes)
            .map_err(|text| Error::control(GrpcStatusCode::FailedPrecondition, text))?;
        view.check_quotas(&changes).map_err(Error::forbidden)?;
        view.check_network_sizes(&changes)
            .map_err(|text| Error::control(GrpcStatusCode::FailedPrecondition, text))?;
        if let Some(dry_run) = &self.dry_run {
            return dry_run.apply(&view.with_admin_ownership(by.caller.author(), changes));
        }
        if let Some(actor) = &by.actor {
            changes.extend(self.audit_records(&view, actor, &changes));
        }
        if let Some(actor) = &admission.by.actor {
            let events = std::mem::take(&mut admission.audit_events);
            changes.extend(self.records_of_events(&view, actor, events));
        }
        // The records are in objects that other requests write too, which is no reason to fail this one.
        let (mut view, mut attempt) = (view, 1);
        loop {
            let all = view.with_admin_ownership(by.caller.author(), changes.clone());
            let may_retry = all.len() > changes.len() && attempt < MAX_ATTEMPTS;
            match self.commit(store, by, all).await {
                Err(error) if may_retry && error.is_write_conflict() => attempt += 1,
                outcome => return outcome,
            }
            view = self.read_to_change().await?.view;
        }
    }

    async fn commit(
        &self,
        store: &Store,
        by: &ChangeOrigin,
        changes: Vec<Change>,
    ) -> Result<Revision, Error> {
        let request = RequestId::from_bytes(self.generate_id("request", by, store));
        match store.propose(Some(request), changes, PROPOSE_TIMEOUT).await {
            Err(ProposeError::NoLeader | ProposeError::NotLeader) if self.is_demoted(store) => {
                Err(Error::unavailable(IS_WORKER))
            }
            Err(ProposeError::Unknown | ProposeError::Unavailable(_)) if self.is_demoted(store) => {
                Err(Error::unavailable(WAS_DEMOTED))
            }
            outcome => Ok(outcome?),
        }
    }

    /// Returns the state against which a proposal is checked: the copy of a dry run, or else this manager's own.
    fn proposal_view(&self, store: &Store) -> View {
        self.dry_run.as_ref().map_or_else(|| store.view(), DryRunState::view)
    }

    /// Checks that the caller may make some changes, and records a denial in the audit log.
    fn authorize_proposal(
        &self,
        view: &View,
        by: &ChangeOrigin,
        changes: &[Change],
    ) -> Result<(), Error> {
        by.caller.authorize_changes(view, changes).inspect_err(|_| {
            let event = view.audit_events(changes).into_iter().next();
            if let (Some(actor), Some(event)) = (&by.actor, event) {
                self.audit_denied(actor, event);
            }
        })
    }

    /// Whether this node has just been demoted from manager to worker, so that the other managers no longer respond to
    /// its Raft requests.
    fn is_demoted(&self, store: &Store) -> bool {
        let view = store.view();
        let own = self.control.state().node.and_then(|node| view.node(node));
        own.is_some_and(|node| node.spec.role == Role::Worker)
    }

    /// Proposes through Raft the changes that the closure `decide` computes from the latest cluster state. After a write
    /// conflict, `decide` is called again. An empty list of changes is a success.
    pub async fn change(
        &self,
        by: &ChangeOrigin,
        mut decide: impl FnMut(&RequestStateSnapshot) -> Result<Vec<Change>, Error> + Send,
    ) -> Result<(), Error> {
        let mut attempt = 1;
        loop {
            let read = self.read_to_change().await?;
            let changes = decide(&read)?;
            if changes.is_empty() {
                return Ok(());
            }
            match self.propose(&read.store, by, changes).await {
                Err(error) if attempt < MAX_ATTEMPTS && error.is_write_conflict() => attempt += 1,
                outcome => return outcome.map(|_| ()),
            }
        }
    }

    /// Generates the bytes of a new ID: random, or derived from the requester's idempotency key, so that a retried
    /// request finds the object that the first attempt created.
    pub(crate) fn generate_id(&self, kind: &str, by: &ChangeOrigin, store: &Store) -> [u8; 16] {
        let Some(key) = &by.key else { return self.env.entropy.id() };
        let view = store.view();
        let cluster = view.cluster.as_ref().map(|cluster| cluster.id.low_bytes());
        let mut text = [kind.as_bytes(), &cluster.unwrap_or_default(), key.as_bytes()].join(&0);
        if !by.caller.name().is_empty() {
            // Two accounts may choose the same idempotency key.
            text.extend([&[0], by.caller.name().as_bytes()].concat());
        }
        let digest = swarm_env::crypto::digest(&text);
        let mut id = [0; 16];
        id.copy_from_slice(&digest[..16]);
        id
    }
}

/// Runs a use case that reads the state and proposes a change, and runs it again after a write conflict. Unlike with
/// [`App::change`], the use case may wait between the two, for example for an admission webhook.
async fn retry_write_conflicts<T, F>(use_case: impl Fn() -> F + Send) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>> + Send,
{
    let mut attempt = 1;
    loop {
        let running = Box::pin(use_case());
        match running.await {
            Err(error) if attempt < MAX_ATTEMPTS && error.is_write_conflict() => attempt += 1,
            outcome => return outcome,
        }
    }
}
