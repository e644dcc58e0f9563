//! Tells from the outcomes of recent updates whether a standby node is unfit, so that another node is tried.
//!
//! The other node takes over only with a complete and newer copy. An error that all nodes share, such as one of the source,
//! therefore moves nothing, and the delay between two trials doubles.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_domain::volume::failover::FailoverPolicy;
use swarm_domain::{NodeId, Timestamp};

/// The shortest time for which updates must fail before another node is tried, unless their interval is longer.
const MIN_TRIAL_DELAY: Duration = Duration::from_secs(30);
/// How often the delay between two trials doubles at most.
const MAX_DOUBLINGS: u32 = 7;

/// The outcomes of the updates of one group's standby copies. Only the leader keeps them: losing them delays a replacement.
#[derive(Clone, Debug, Default)]
pub struct StandbyAttempts {
    /// The node of the last update, and how it has done.
    standby: Option<(NodeId, StandbyNodeRecord)>,
    /// When a transfer to each node last failed.
    failures: BTreeMap<NodeId, Timestamp>,
}

#[derive(Clone, Copy, Debug, Default)]
struct StandbyNodeRecord {
    has_images: bool,
    /// The time from which a further failure makes the node unfit; `None` while it has the images and its updates succeed.
    deadline: Option<Timestamp>,
    /// How many deadlines in a row the node has missed.
    missed_deadlines: u32,
    /// Whether the last attempt has missed a deadline.
    is_unfit: bool,
}

/// An attempt to bring the standby copies on a node up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StandbyUpdate {
    /// The node that gets the copies.
    pub to: NodeId,
    /// Whether the node first pulls the services' images.
    pub pulls_images: bool,
    /// The standby node, if it is unfit and `to` takes its place once the copies are complete.
    pub replaces: Option<NodeId>,
}

impl StandbyAttempts {
    fn record_of(&self, node: NodeId) -> StandbyNodeRecord {
        self.standby.filter(|(id, _)| *id == node).map(|(_, it)| it).unwrap_or_default()
    }

    /// Returns the next update of the standby node. An image that cannot be pulled must not keep the data from being copied,
    /// so after a failure the updates go without images until the deadline.
    pub(super) fn update_of(&self, to: NodeId, now: Timestamp) -> StandbyUpdate {
        let record = self.record_of(to);
        let pulls_images = !record.has_images && record.deadline.is_none_or(|at| at <= now);
        StandbyUpdate { to, pulls_images, replaces: None }
    }

    pub(super) fn is_unfit(&self, node: NodeId) -> bool {
        self.record_of(node).is_unfit
    }

    pub(super) fn last_failure(&self, node: NodeId) -> Option<Timestamp> {
        self.failures.get(&node).copied()
    }

    pub fn succeeded(&mut self, update: StandbyUpdate) {
        let mut record = StandbyNodeRecord { is_unfit: false, ..self.record_of(update.to) };
        if record.has_images || update.pulls_images {
            record = StandbyNodeRecord { has_images: true, ..StandbyNodeRecord::default() };
            self.failures.remove(&update.to);
        }
        self.standby = Some((update.to, record));
    }

    pub fn failed(&mut self, update: StandbyUpdate, policy: FailoverPolicy, now: Timestamp) {
        self.failures.insert(update.to, now);
        let node = update.replaces.unwrap_or(update.to);
        let mut record = self.record_of(node);
        let is_conclusive = update.replaces.is_none() && (record.has_images || update.pulls_images);
        record.is_unfit = is_conclusive && record.deadline.is_some_and(|at| at <= now);
        record.missed_deadlines =
            MAX_DOUBLINGS.min(record.missed_deadlines + u32::from(record.is_unfit));
        if record.deadline.is_none() || record.is_unfit || update.replaces.is_some() {
            let delay = MIN_TRIAL_DELAY.saturating_mul(1 << record.missed_deadlines);
            record.deadline = Some(now.after(delay.max(policy.every)));
        }
        self.standby = Some((node, record));
    }
}
