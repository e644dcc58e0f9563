//! The state machine that openraft drives: it applies log entries, publishes the resulting cluster state, and writes and
//! installs snapshots.
//!
//! The state lives in memory; a restart rebuilds it from the newest snapshot and the log.
//! `swarm_state::apply` defines the effect of each command.

pub(crate) mod snapshots;

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;
use swarm_domain::{Format, Timestamp};
use swarm_env::{AsyncTaskScope, Env, Failpoint, InjectedBug};
use swarm_state::{CommandSequence, Event, EventKind, Object, State, View};
use tokio::sync::{broadcast, watch};

use self::snapshots::SnapshotStore;
use super::Error;
use super::codec::{self, position};
use super::store::{EVENT_BUFFER_SIZE, EventBacklog};
use super::types::{
    CommandOutcomes, Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig,
};

/// In a large state, more changes are applied on a blocking thread, since they would delay heartbeats.
const MAX_INLINE_CHANGES: usize = 64;

/// The number of changes at which a member that catches up stops adding entries to a group. Each published state makes the next
/// changes copy parts of the tables.
const MAX_GROUP_CHANGES: usize = 10_000;

/// A group's events are sent at once, and must not overflow their buffer.
const MAX_GROUP_ENTRIES: usize = EVENT_BUFFER_SIZE / 16;

/// The replicated state machine, to which Raft applies committed entries. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct StateMachine {
    inner: Arc<StateMachineInner>,
}

#[derive(Debug)]
struct StateMachineInner {
    snapshots: SnapshotStore,
    scope: AsyncTaskScope,
    env: Env,
    /// The last entry of the snapshot that was decoded at startup.
    opened_at: Option<LogId>,
    applied: Mutex<AppliedState>,
    built_snapshots: watch::Sender<u64>,
    views: watch::Sender<View>,
    events: broadcast::Sender<Arc<Vec<Event>>>,
    backlog: Mutex<Option<EventBacklog>>,
}

#[derive(Clone, Debug, Default)]
struct AppliedState {
    state: State,
    last: Option<LogId>,
    membership: StoredMembership,
}

impl StateMachine {
    /// Opens the state machine with the state of the newest snapshot, or with an empty state.
    pub(super) fn open(
        snapshots: SnapshotStore,
        scope: AsyncTaskScope,
        env: Env,
    ) -> Result<Self, Error> {
        let applied = match snapshots.newest()? {
            Some(loaded) => AppliedState {
                state: loaded.state,
                last: loaded.meta.last_log_id,
                membership: loaded.meta.last_membership,
            },
            None => AppliedState::default(),
        };
        let views = watch::Sender::new(View::new(applied.state.clone()));
        let events = broadcast::Sender::new(EVENT_BUFFER_SIZE);
        let backlog = Mutex::new(Some(EventBacklog {
            after: applied.state.clock,
            events: events.subscribe(),
        }));
        let (opened_at, applied) = (applied.last, Mutex::new(applied));
        Ok(Self {
            inner: Arc::new(StateMachineInner {
                snapshots,
                scope,
                env,
                opened_at,
                applied,
                built_snapshots: watch::Sender::default(),
                views,
                events,
                backlog,
            }),
        })
    }

    pub(super) fn views(&self) -> watch::Receiver<View> {
        self.inner.views.subscribe()
    }

    /// The index of the last snapshot that this member has taken since its start.
    pub(super) fn built_snapshots(&self) -> watch::Receiver<u64> {
        self.inner.built_snapshots.subscribe()
    }

    pub(super) fn events(&self) -> broadcast::Receiver<Arc<Vec<Event>>> {
        self.inner.events.subscribe()
    }

    pub(super) fn take_event_backlog(&self) -> Option<EventBacklog> {
        self.inner.backlog.lock().take()
    }

    /// Returns the leader-assigned timestamp of the last applied Raft log entry that contained state machine commands.
    pub(super) fn clock(&self) -> Timestamp {
        self.inner.applied.lock().state.clock
    }

    /// Returns the data format version that the cluster currently uses.
    pub(super) fn format(&self) -> Format {
        self.inner.applied.lock().state.format()
    }

    /// Whether the state is that of a cluster whose format is too old to be written.
    pub(super) fn has_outdated_format(&self) -> bool {
        let applied = self.inner.applied.lock();
        applied.state.cluster.as_ref().is_some_and(|it| it.format.check_supported().is_err())
    }

    /// Returns the ID of the last Raft log entry that was applied to the state machine.
    pub(super) fn last(&self) -> Option<LogId> {
        self.inner.applied.lock().last
    }

    /// Applies consecutive entries, and publishes the state after the last one.
    pub(super) fn apply_entries(&self, mut entries: Vec<Entry>) -> Vec<CommandOutcomes> {
        let env = &self.inner.env;
        let began = env.clock.instant();
        if env.faults.has(InjectedBug::ApplyDiverges) {
            entries.iter_mut().for_each(|entry| set_time(entry, env.clock.now()));
        }
        // Readers of the applied state must not wait for a large entry. Only one writer runs at a time.
        let AppliedState { mut state, mut last, mut membership } =
            self.inner.applied.lock().clone();
        let mut sequence = CommandSequence::new(&mut state);
        let apply = |entry| {
            let id = Entry::log_id(entry);
            let (mut outcomes, mut events) = (CommandOutcomes::default(), Vec::new());
            match &entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(batch) => {
                    for command in batch.commands.iter() {
                        let (outcome, caused) = sequence.apply(command, position(&id));
                        outcomes.0.push(outcome);
                        events.extend(caused);
                    }
                }
                EntryPayload::Membership(members) => {
                    membership = StoredMembership::new(Some(id), members.clone())
                }
            }
            last = Some(id);
            (outcomes, (id.index, events))
        };
        let (outcomes, events) = entries.iter().map(apply).unzip();
        state.position = last.as_ref().map_or(state.position, position);
        *self.inner.applied.lock() = AppliedState { state: state.clone(), last, membership };
        self.publish(View::new(state), events);
        env.metrics.raft_apply.observe(env.clock.instant().since(began));
        outcomes
    }

    /// Publishes the new cluster state and then the events of each log index. In this order, a subscriber that receives an event
    /// always finds the change in the state.
    fn publish(&self, view: View, events: Vec<(u64, Vec<Event>)>) {
        self.inner.views.send_replace(view);
        for (index, events) in events {
            let is_lost =
                self.inner.env.faults.has(InjectedBug::EventLost) && index.is_multiple_of(16);
            if !events.is_empty() && !is_lost {
                self.inner.events.send(Arc::new(events)).ok(); // fails if no reader is subscribed
            }
        }
    }

    async fn save(&self, index: u64, content: Bytes) -> Result<(), io::Error> {
        if self.inner.env.faults.has(InjectedBug::SnapshotNotWritten) {
            return Ok(());
        }
        let snapshots = self.inner.snapshots.clone();
        self.blocking(move || snapshots.write(index, &content)).await
    }

    async fn pass(&self, point: Failpoint) {
        let Env { faults, clock, .. } = &self.inner.env;
        faults.hit_async(point, &**clock).await;
    }

    pub(super) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let done = self.inner.scope.blocking(work).await;
        done.unwrap_or_else(|| Err(io::Error::other("the state machine has panicked")))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for StateMachine {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let applied = self.inner.applied.lock().clone();
        let meta = SnapshotMeta { last_log_id: applied.last, last_membership: applied.membership };
        let (state, head) = (applied.state, meta.clone());
        let content = self
            .blocking(move || codec::encode_snapshot(&head, &state).map_err(io::Error::other))
            .await?;
        self.pass(Failpoint::RaftSnapshot).await;
        let index = meta.last_log_id.map_or(0, |id| id.index);
        self.save(index, content.clone()).await?;
        // The same snapshot again must not wake the compaction, which would ask for another at once.
        self.inner.built_snapshots.send_if_modified(|last| std::mem::replace(last, index) != index);
        Ok(Snapshot { meta, snapshot: content })
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let applied = self.inner.applied.lock();
        Ok((applied.last, applied.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> Result<(), io::Error>
    where
        S: futures::Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>>
            + Unpin
            + OptionalSend,
    {
        let mut entries = entries.fuse();
        loop {
            let (mut group, mut responders, mut changes) = (Vec::new(), Vec::new(), 0);
            while changes < MAX_GROUP_CHANGES
                && group.len() < MAX_GROUP_ENTRIES
                && let Some((entry, responder)) = entries.try_next().await?
            {
                changes += change_count(&entry);
                group.push(entry);
                responders.push(responder);
            }
            if group.is_empty() {
                return Ok(());
            }
            // Large changes of a large state would hold up the thread that also answers heartbeats.
            let outcomes =
                if changes > MAX_INLINE_CHANGES && self.inner.applied.lock().state.is_large() {
                    let machine = self.clone();
                    self.blocking(move || Ok(machine.apply_entries(group))).await?
                } else {
                    self.apply_entries(group)
                };
            for (responder, outcomes) in responders.into_iter().zip(outcomes) {
                if let Some(responder) = responder {
                    responder.send(outcomes);
                }
            }
        }
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Bytes,
    ) -> Result<(), io::Error> {
        let content = snapshot.clone();
        let (found, state) = self
            .blocking(move || codec::decode_snapshot(&content).map_err(io::Error::other))
            .await?;
        if found != *meta {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the snapshot does not match its metadata",
            ));
        }
        self.save(meta.last_log_id.map_or(0, |id| id.index), snapshot).await?;
        self.pass(Failpoint::RaftInstall).await;
        let (view, before) = {
            let mut applied = self.inner.applied.lock();
            let before = std::mem::replace(
                &mut *applied,
                AppliedState {
                    state,
                    last: meta.last_log_id,
                    membership: meta.last_membership.clone(),
                },
            );
            (View::new(applied.state.clone()), before)
        };
        let (after, index) = (view.clone(), view.position.index);
        let events = self.blocking(move || Ok(difference(&before.state, &after))).await?;
        self.publish(view, vec![(index, events)]);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let snapshots = self.inner.snapshots.clone();
        let opened_at = self.inner.opened_at;
        let check = move |bytes: &[u8]| match codec::snapshot_meta(bytes)? {
            meta if meta.last_log_id == opened_at => Ok(meta),
            _ => codec::check_snapshot(bytes),
        };
        let read = move || snapshots.read_newest(&check).map_err(io::Error::other);
        Ok(self.blocking(read).await?.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

fn set_time(entry: &mut Entry, time: Timestamp) {
    if let EntryPayload::Normal(batch) = &mut entry.payload {
        Arc::make_mut(&mut batch.commands).iter_mut().for_each(|it| it.proposed_at = time);
    }
}

fn change_count(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(batch) => batch.commands.iter().map(|it| it.changes.len()).sum(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

/// Returns the differences between two cluster states as events, which subscribers receive when a Raft snapshot is
/// installed instead of individual entries. Several changes of one object become one event.
fn difference(before: &State, after: &State) -> Vec<Event> {
    let event = |kind, object: Object, before: Option<Object>| Event {
        kind,
        before,
        revision: object.meta().map(|meta| meta.revision).unwrap_or_default(),
        object,
        at: after.clock,
    };
    let mut events = Vec::new();
    for object in after.objects() {
        match before.object(&object.key()) {
            None => events.push(event(EventKind::Created, object, None)),
            Some(old) if old != object => {
                events.push(event(EventKind::Updated, object, Some(old)));
            }
            Some(_) => {}
        }
    }
    for object in before.objects() {
        if after.object(&object.key()).is_none() {
            events.push(event(EventKind::Removed, object.clone(), Some(object)));
        }
    }
    events
}
