//! The use cases: what users do with the cluster, in whatever words they ask for it.
//!
//! A use case gets who asks ([`Requester`]) and types of `domain`, and returns such types or an [`Error`]. It decides by a view
//! that has every earlier change ([`Read`]) and proposes what is to change ([`App::propose`]). That is where the caller's
//! rights are judged by the changes themselves, and where these get their records in the audit log. `api` decodes
//! requests, calls this and encodes the results.

pub(crate) mod accounts;
pub(crate) mod admit;
pub(crate) mod attachments;
pub(crate) mod audit;
pub(crate) mod backups;
mod caller;
pub(crate) mod cluster;
pub(crate) mod credentials;
mod error;
pub(crate) mod full_disks;
mod image_volumes;
pub(crate) mod images;
pub(crate) mod instances;
pub(crate) mod local_images;
pub(crate) mod logins;
pub(crate) mod lookup;
pub(crate) mod names;
pub(crate) mod network_rules;
pub(crate) mod network_wish;
pub(crate) mod networks;
pub(crate) mod node_control;
pub(crate) mod nodes;
pub(crate) mod payloads;
pub(crate) mod places;
pub(crate) mod reach;
pub(crate) mod rebalance;
pub(crate) mod rights;
pub(crate) mod scaling;
pub(crate) mod services;
pub(crate) mod usage;
pub(crate) mod volumes;

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::watch;

use self::audit::Recent;
pub(crate) use self::caller::{Caller, Requester};
pub(crate) use self::error::{Code, Error, Fault};
use self::images::ImageStores;
use self::local_images::UnknownImages;
use self::logins::issuers::{Issuers, ProviderLine};
use self::node_control::{ControlError, NodeControl, Participation};
use self::volumes::maintenance::VolumeLocks;
use crate::dispatcher::{Dispatcher, NodeLines};
use crate::domain::node::Role;
use crate::domain::{RequestId, Revision};
use crate::env::{Env, Scope};
use crate::raft::{Leadership, ProposeError, Store};
use crate::state::{Change, View};

/// The longest wait for a quorum before a read is refused.
const READ_LIMIT: Duration = Duration::from_secs(4);
/// The longest wait for a change to be committed: longer than an election takes.
const PROPOSE_LIMIT: Duration = Duration::from_secs(10);
/// How often a change is tried if other clients change the same object at the same time.
const ATTEMPTS: u32 = 16;

/// Docker's text for a node that is in no cluster.
const NO_SWARM: &str = "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect this node to swarm and try again.";
/// The text for a daemon that has not yet read whether its node is in a cluster.
const STARTING: &str =
    "The swarm daemon of this node has just started and is not ready yet. Try again in a moment.";
const IS_WORKER: &str = "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please run this command on a manager node or promote the current node to a manager.";
/// The text for a change that was on its way when this manager became a worker.
const WAS_DEMOTED: &str = "This node has just been demoted to a worker, and it is not known whether the change was made. Look on a manager, and repeat the command there if it was not.";

/// What use cases ask this node's own container engine.
pub(crate) trait LocalEngine: Send + Sync + Debug {
    /// The name of a network that the engine has; `None` if it has none or does not answer.
    fn network_name<'a>(&'a self, text: &'a str) -> BoxFuture<'a, Option<String>>;

    /// The id of an image that the engine has; `None` as above.
    fn image_id<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Option<String>>;

    /// The paths that an image of the engine declares as `VOLUME`s; `None` as above.
    fn image_volumes<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Option<BTreeSet<String>>>;
}

/// What use cases work with. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct App {
    pub(crate) env: Env,
    pub(crate) control: Arc<dyn NodeControl>,
    /// The replicated state; present while this node is a manager.
    pub(crate) store: watch::Receiver<Option<Store>>,
    /// What leads to all nodes; present while this node is a manager.
    pub(crate) dispatcher: watch::Receiver<Option<Dispatcher>>,
    pub(crate) engine: Arc<dyn LocalEngine>,
    pub(crate) images: Arc<dyn ImageStores>,
    pub(crate) unknown_images: UnknownImages,
    pub(crate) providers: Arc<dyn ProviderLine>,
    pub(crate) issuers: Issuers,
    /// What the audit log does not repeat.
    pub(crate) recent: Recent,
    pub(crate) volume_locks: VolumeLocks,
    pub(crate) scope: Scope,
}

/// Whether an answer may come from stale state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(crate) enum Freshness {
    /// The answer includes everything that was committed before the request.
    #[default]
    Linearizable,
    /// The same, and this manager has made sure of it since the request came: the others are not asked again.
    Confirmed,
    /// The answer comes from the state that this manager has now.
    Stale,
}

/// A view of the replicated state that a request is answered from.
#[derive(Clone, Debug)]
pub(crate) struct Read {
    pub(crate) store: Store,
    pub(crate) view: View,
    pub(crate) freshness: Freshness,
}

impl Read {
    /// The current leader, as far as this manager knows.
    pub(crate) fn leadership(&self) -> Leadership {
        *self.store.leadership().borrow()
    }
}

impl App {
    /// The store, or Docker's text for the reason why this node has none.
    pub(crate) fn store(&self) -> Result<Store, Error> {
        if let Some(store) = self.store.borrow().clone() {
            return Ok(store);
        }
        let state = self.control.state();
        Err(match state.participation {
            Participation::Inactive => Error::unavailable(NO_SWARM),
            Participation::Starting => Error::unavailable(STARTING),
            Participation::Locked => ControlError::Locked.into(),
            Participation::Error => Error::unavailable(state.error),
            Participation::Pending | Participation::Active if state.is_manager => {
                Error::no_leader()
            }
            Participation::Pending | Participation::Active => Error::unavailable(IS_WORKER),
        })
    }

    /// The dispatcher of this manager.
    pub(crate) fn dispatcher(&self) -> Result<Dispatcher, Error> {
        self.dispatcher.borrow().clone().ok_or_else(Error::no_dispatcher)
    }

    /// The lines to the agents and engines of all nodes.
    pub(crate) fn lines(&self) -> Result<NodeLines, Error> {
        Ok(self.dispatcher()?.lines())
    }

    /// Reads a view that is as fresh as the request demands.
    pub(crate) async fn read(&self, freshness: Freshness) -> Result<Read, Error> {
        let store = self.store()?;
        let view = match freshness {
            Freshness::Linearizable => match store.read_index(READ_LIMIT).await {
                Err(_) if self.is_demoted(&store) => return Err(Error::unavailable(IS_WORKER)),
                read => read?,
            },
            Freshness::Confirmed | Freshness::Stale => store.view(),
        };
        Ok(Read { store, view, freshness })
    }

    /// Reads a view with everything that was committed before the request, as changes need it.
    pub(crate) async fn read_to_change(&self) -> Result<Read, Error> {
        self.read(Freshness::Linearizable).await
    }

    /// Proposes changes to the state, which apply all or not at all.
    pub(crate) async fn propose(
        &self,
        store: &Store,
        by: &Requester,
        changes: Vec<Change>,
    ) -> Result<Revision, Error> {
        let view = store.view();
        let mut changes = changes;
        if let Err(refusal) = by.caller.may_make(&view, &changes) {
            let deed = view.deeds(&changes).into_iter().next();
            if let (Some(author), Some(deed)) = (&by.author, deed) {
                self.was_refused(author, deed);
            }
            return Err(refusal);
        }
        if let Some(author) = &by.author {
            changes.extend(self.notes(&view, author, &changes));
        }
        let request = RequestId::from_bytes(self.draw("request", by, store));
        match store.propose(Some(request), changes, PROPOSE_LIMIT).await {
            Err(ProposeError::NoLeader | ProposeError::NotLeader) if self.is_demoted(store) => {
                Err(Error::unavailable(IS_WORKER))
            }
            Err(ProposeError::Unknown | ProposeError::Unavailable(_)) if self.is_demoted(store) => {
                Err(Error::unavailable(WAS_DEMOTED))
            }
            outcome => Ok(outcome?),
        }
    }

    /// Whether this node was demoted a moment ago, so that its store gets no answers any more.
    fn is_demoted(&self, store: &Store) -> bool {
        let view = store.view();
        let own = self.control.state().node.and_then(|node| view.node(node));
        own.is_some_and(|node| node.spec.role == Role::Worker)
    }

    /// Changes the newest state as `decide` says, which is asked again if another client was
    /// faster. No changes are a success.
    pub(crate) async fn change(
        &self,
        by: &Requester,
        mut decide: impl FnMut(&Read) -> Result<Vec<Change>, Error> + Send,
    ) -> Result<(), Error> {
        let mut attempt = 1;
        loop {
            let read = self.read_to_change().await?;
            let changes = decide(&read)?;
            if changes.is_empty() {
                return Ok(());
            }
            match self.propose(&read.store, by, changes).await {
                Err(error) if attempt < ATTEMPTS && error.is_overtaken() => attempt += 1,
                outcome => return outcome.map(|_| ()),
            }
        }
    }

    /// The bytes of a new id: random, or derived from the requester's key, so that a repeated request
    /// finds the object that the first one created.
    pub(crate) fn draw(&self, kind: &str, by: &Requester, store: &Store) -> [u8; 16] {
        let Some(key) = &by.key else { return self.env.entropy.id() };
        let view = store.view();
        let cluster = view.cluster.as_ref().map(|cluster| cluster.id.to_bytes());
        let mut text = [kind.as_bytes(), &cluster.unwrap_or_default(), key.as_bytes()].join(&0);
        if !by.caller.name().is_empty() {
            // Two people may choose one key.
            text.extend([&[0], by.caller.name().as_bytes()].concat());
        }
        let digest = crate::env::seal::digest(&text);
        let mut id = [0; 16];
        id.copy_from_slice(&digest[..16]);
        id
    }
}
