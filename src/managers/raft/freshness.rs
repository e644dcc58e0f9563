//! Detects that the only manager has lost committed entries, as when its machine is put back to a snapshot.
//!
//! Raft cannot notice that without a second member, but the nodes can: each connects with the position of its assignments
//! (`sent_positions`). The finding is kept in a file beside the log (`recorder`), and so lasts until a recovery or a restore
//! starts a new directory.
//!
//! An outdated manager still accepts changes that revoke access or remove a node. The detection has limits. A node knows only
//! the changes that concern its tasks and networks. After a snapshot with the machine's memory, the manager does not wait for
//! its nodes, and the changes that it makes in the first 2 s can hide as many lost ones. On a full disk, a second restart can
//! lose the finding.
//!
//! Planning, the use cases and their controllers then stop. Sessions acknowledge heartbeats but send no assignments, until
//! `node/recover` starts a new epoch.

mod recorder;
mod sent_positions;

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use swarm_domain::{NodeId, Position};
use tokio::sync::{Notify, watch};

pub(super) use self::recorder::FreshnessRecorder;
use self::sent_positions::SentPositions;

/// The error text for a change that is refused because the state is outdated.
pub const STATE_OUTDATED: &str = "the manager's data is out of date, so no change would take effect: run \
                                  `swarm status` there, or accept the old state with `swarm recover --force`";

/// Whether a manager's state has everything that the nodes have seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StateFreshness {
    /// No node is known to be ahead.
    #[default]
    Current,
    /// The only manager has just started, and waits for its nodes to connect.
    Unconfirmed,
    /// A node is ahead. Nothing may act on this state.
    Outdated,
}

/// Compares the positions of connecting nodes with what this manager has sent them. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct FreshnessMonitor {
    /// `None` unless this is the only manager.
    sent: Arc<Mutex<Option<SentPositions>>>,
    freshness: watch::Sender<StateFreshness>,
    wake_recorder: Arc<Notify>,
}

impl FreshnessMonitor {
    fn sent(&self) -> MutexGuard<'_, Option<SentPositions>> {
        self.sent.lock()
    }

    pub fn get(&self) -> StateFreshness {
        *self.freshness.borrow()
    }

    /// Returns a channel that also notifies when [`Self::try_send`] is worth another attempt.
    pub fn watch(&self) -> watch::Receiver<StateFreshness> {
        self.freshness.subscribe()
    }

    /// The nodes that have seen a later state.
    pub fn nodes_ahead(&self) -> BTreeSet<NodeId> {
        self.sent().as_ref().map(|it| it.ahead.clone()).unwrap_or_default()
    }

    /// Records the position with which a node connects, and returns whether the node is ahead of this manager.
    pub fn connect(&self, node: NodeId, position: Position) -> bool {
        let is_ahead = self.sent().as_mut().is_some_and(|it| it.connect(node, position));
        if is_ahead {
            tracing::error!(node.id = %node, ?position, "a node has seen a later state than this manager");
            self.freshness.send_replace(StateFreshness::Outdated);
        }
        self.wake_recorder.notify_one();
        is_ahead
    }

    /// Records that a node is about to get the assignments of a position. Returns false if they must wait for the disk.
    pub fn try_send(&self, node: NodeId, position: Position) -> bool {
        let may_send = self.sent().as_mut().is_none_or(|it| it.raise(node, position));
        if !may_send {
            self.wake_recorder.notify_one();
        }
        may_send
    }

    /// Waits until the state is current or outdated.
    pub async fn decided(&self) {
        drop(self.watch().wait_for(|it| *it != StateFreshness::Unconfirmed).await);
    }

    /// Runs work once the state is current. Cancels it, and returns `None`, if the state turns out to be outdated.
    pub async fn while_current<F: Future>(&self, work: impl FnOnce() -> F) -> Option<F::Output> {
        self.decided().await;
        let mut freshness = self.watch();
        tokio::select! {
            biased;
            () = async { drop(freshness.wait_for(|it| *it == StateFreshness::Outdated).await) } => None,
            output = async { work().await } => Some(output),
        }
    }
}
