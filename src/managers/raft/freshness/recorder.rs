//! Keeps the record of sent positions while this is the only manager, and stores it in a file.
//!
//! A missing record only weakens the detection, whereas a stale one would accuse a node. So a file that cannot be written is
//! removed.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use swarm_domain::node::Reachability;
use swarm_domain::{NodeId, Position};
use swarm_env::{AsyncTaskScope, Env, Instant};
use swarm_state::State;
use tokio::sync::watch;

use super::{FreshnessMonitor, SentPositions, StateFreshness};
use crate::{RaftMembershipStatus, Store};

const FILE_NAME: &str = "sent-positions.json";
/// How long the only manager waits for its nodes after a start. They try to connect once a second.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The async task behind a [`FreshnessMonitor`].
pub(crate) struct FreshnessRecorder {
    monitor: FreshnessMonitor,
    env: Env,
    scope: AsyncTaskScope,
    path: PathBuf,
    /// The end of the log at the start. Earlier views are those of the replay.
    log_end: Position,
    /// Whether the file may exist. A manager that has never been alone touches none.
    has_file: bool,
    down: BTreeSet<NodeId>,
}

impl FreshnessRecorder {
    /// Reads the record, and stores the limits of this start. Nothing may be appended to the log before.
    pub(crate) async fn open(
        dir: &Path,
        log_end: Position,
        env: &Env,
        scope: &AsyncTaskScope,
    ) -> io::Result<Self> {
        let path = dir.join(FILE_NAME);
        let bytes = env.device.read(&path)?;
        let recorder = Self {
            monitor: FreshnessMonitor::default(),
            env: env.clone(),
            scope: scope.clone(),
            path,
            log_end,
            has_file: bytes.is_some(),
            down: BTreeSet::new(),
        };
        let stored = bytes.and_then(|it| serde_json::from_slice::<SentPositions>(&it).ok());
        let record = stored.map(|it| it.restarted(log_end));
        recorder.store(record.as_ref()).await?;
        *recorder.monitor.sent() = record;
        Ok(recorder)
    }

    /// Returns the monitor for a manager that starts in a Raft group with a number of members.
    pub(crate) async fn monitor(&self, members: usize) -> io::Result<FreshnessMonitor> {
        if members == 1 {
            self.monitor.sent().get_or_insert_with(|| SentPositions::new(self.log_end));
            let is_outdated = !self.monitor.nodes_ahead().is_empty();
            let freshness =
                if is_outdated { StateFreshness::Outdated } else { StateFreshness::Unconfirmed };
            self.monitor.freshness.send_replace(freshness);
        } else {
            self.discard().await?;
        }
        Ok(self.monitor.clone())
    }

    pub(crate) async fn run(
        mut self,
        store: Store,
        mut members: watch::Receiver<RaftMembershipStatus>,
    ) {
        let (mut views, mut leadership) = (store.watch(), store.leadership());
        let mut deadline: Option<Instant> = None;
        loop {
            let now = self.env.clock.instant();
            if leadership.borrow_and_update().is_self {
                let until = *deadline.get_or_insert_with(|| now.after(CONFIRMATION_TIMEOUT));
                if members.borrow().addrs.len() == 1 {
                    self.begin_if_alone(&store);
                }
                if self.is_unconfirmed() && (now >= until || self.have_all_connected(&store.view()))
                {
                    self.confirm();
                }
            }
            if let Err(error) = self.update(&store).await {
                tracing::warn!(%error, "cannot update the record of sent positions: will retry");
                self.monitor.sent().iter_mut().for_each(SentPositions::mark_dirty);
                self.env.clock.sleep(self.env.entropy.jitter(RETRY_DELAY)).await;
                continue;
            }
            let until = deadline.filter(|it| *it > now && self.is_unconfirmed());
            let pause = until.unwrap_or(now).since(self.env.clock.instant());
            // A view may change the nodes or the number of managers, the leadership starts the deadline, and the members tell
            // whether this manager is alone. A session wakes the recorder when its node has connected or needs a higher limit.
            let changed = tokio::select! {
                biased;
                changed = views.changed() => changed,
                changed = leadership.changed() => changed,
                changed = members.changed() => changed,
                () = self.monitor.wake_recorder.notified() => Ok(()),
                () = self.env.clock.sleep(pause), if until.is_some() => Ok(()),
            };
            if changed.is_err() {
                return;
            }
        }
    }

    fn begin_if_alone(&self, store: &Store) {
        // The view is read under the lock, so that no session has sent a later one.
        let mut sent = self.monitor.sent();
        let view = store.view();
        if sent.is_none() && view.managers().count() == 1 {
            *sent = Some(SentPositions::new(view.position));
        }
    }

    fn is_unconfirmed(&self) -> bool {
        self.monitor.get() == StateFreshness::Unconfirmed
    }

    fn have_all_connected(&self, state: &State) -> bool {
        let mut up = nodes_with(state, Reachability::Reachable);
        self.monitor.sent().as_ref().is_none_or(|sent| up.all(|node| sent.has_connected(node)))
    }

    fn confirm(&self) {
        self.monitor.freshness.send_modify(|it| {
            if *it == StateFreshness::Unconfirmed {
                *it = StateFreshness::Current;
            }
        });
    }

    /// Brings the record and its file up to date.
    async fn update(&mut self, store: &Store) -> io::Result<()> {
        let view = store.view();
        if view.position < self.log_end || self.monitor.sent().is_none() {
            return Ok(());
        }
        if view.managers().count() > 1 && self.monitor.get() != StateFreshness::Outdated {
            return self.discard().await;
        }
        let Some(record) = self.take_unstored(store) else { return Ok(()) };
        self.store(Some(&record)).await?;
        if let Some(sent) = self.monitor.sent().as_mut() {
            sent.record_stored(&record);
        }
        // Wakes the sessions that wait for their limit to be on disk.
        self.monitor.freshness.send_modify(|_| ());
        Ok(())
    }

    fn take_unstored(&mut self, store: &Store) -> Option<SentPositions> {
        // The view is read under the lock, so that it has every node that a session has served.
        let mut sent = self.monitor.sent();
        let (sent, view) = (sent.as_mut()?, store.view());
        let down: BTreeSet<_> = nodes_with(&view, Reachability::Unreachable).collect();
        down.difference(&self.down).for_each(|node| sent.close(*node));
        self.down = down;
        if !self.has_file && view.cluster.is_some() {
            self.has_file = true;
            sent.mark_dirty();
        }
        sent.take_unstored(|node| view.node(node).is_some())
    }

    /// Ends the record, because other managers send assignments too.
    async fn discard(&self) -> io::Result<()> {
        self.store(None).await?;
        *self.monitor.sent() = None;
        self.monitor.freshness.send_replace(StateFreshness::Current);
        Ok(())
    }

    /// Replaces the file with a record, or removes it.
    async fn store(&self, record: Option<&SentPositions>) -> io::Result<()> {
        if !self.has_file {
            return Ok(());
        }
        let bytes = record.map(serde_json::to_vec).transpose()?;
        let (env, path) = (self.env.clone(), self.path.clone());
        let stored = self.scope.blocking(move || {
            let Some(bytes) = bytes else { return env.device.remove(&path) };
            env.device.replace(&path, &mut |out| out.write_all(&bytes)).or_else(|error| {
                tracing::warn!(%error, "cannot write the record of sent positions: removing it");
                env.device.remove(&path)
            })
        });
        stored.await.unwrap_or_else(|| Err(io::Error::other("writing the file panicked")))
    }
}

fn nodes_with(state: &State, reachability: Reachability) -> impl Iterator<Item = NodeId> {
    state.nodes.values().filter(move |it| it.status.reachability == reachability).map(|it| it.id)
}
