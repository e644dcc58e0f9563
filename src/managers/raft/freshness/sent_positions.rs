//! The log positions that an only manager can have sent to each node. Pure functions.
//!
//! Comparing a node's position with the manager's own proves nothing: a manager that was put back to a snapshot uses the lost
//! terms and indexes again. But nobody else sends assignments, so a node's position cannot grow while this manager does not
//! serve it. A node beyond its limit has seen entries that the manager has lost.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use swarm_domain::{NodeId, Position};

/// The highest position that each node can have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SentPositions {
    /// The limit of the nodes that are not listed: the position at which the record began.
    since: Position,
    nodes: BTreeMap<NodeId, NodeLimit>,
    /// The nodes that were found beyond their limit.
    pub(super) ahead: BTreeSet<NodeId>,
    /// Whether there is a change that must be stored.
    #[serde(skip)]
    is_dirty: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct NodeLimit {
    position: Position,
    delivery: Delivery,
}

/// Whether a node gets assignments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Delivery {
    /// It gets none, so its stored limit holds.
    Closed,
    /// It gets them as soon as this is stored.
    Opening,
    /// Its limit rises, in memory only.
    Open,
}

impl SentPositions {
    pub(super) const fn new(since: Position) -> Self {
        Self { since, nodes: BTreeMap::new(), ahead: BTreeSet::new(), is_dirty: false }
    }

    /// Returns a stored record as of a restart. The nodes that were being served can have anything up to the log's end.
    pub(super) fn restarted(mut self, log_end: Position) -> Self {
        for limit in self.nodes.values_mut().filter(|it| it.delivery != Delivery::Closed) {
            *limit = NodeLimit { position: log_end, delivery: Delivery::Closed };
        }
        self
    }

    /// Records the position with which a node connects, and returns whether the node is ahead.
    pub(super) fn connect(&mut self, node: NodeId, position: Position) -> bool {
        let is_ahead = position > self.nodes.get(&node).map_or(self.since, |it| it.position);
        if is_ahead {
            self.is_dirty |= self.ahead.insert(node);
        } else {
            self.open(node);
        }
        is_ahead
    }

    /// Raises a node's limit to a position. Returns false if the record must be stored first.
    pub(super) fn raise(&mut self, node: NodeId, position: Position) -> bool {
        let limit = self.open(node);
        let is_open = limit.delivery == Delivery::Open;
        if is_open {
            limit.position = limit.position.max(position);
        }
        is_open
    }

    fn open(&mut self, node: NodeId) -> &mut NodeLimit {
        let unlisted = NodeLimit { position: self.since, delivery: Delivery::Closed };
        let limit = self.nodes.entry(node).or_insert(unlisted);
        if limit.delivery == Delivery::Closed {
            (limit.delivery, self.is_dirty) = (Delivery::Opening, true);
        }
        limit
    }

    /// Fixes the limit of a node that is down, so that a restart does not raise it.
    pub(super) fn close(&mut self, node: NodeId) {
        if let Some(limit) = self.nodes.get_mut(&node).filter(|it| it.delivery == Delivery::Open) {
            (limit.delivery, self.is_dirty) = (Delivery::Closed, true);
        }
    }

    /// Whether a node has connected within its limit, since the restart or since it was down.
    pub(super) fn has_connected(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|it| it.delivery != Delivery::Closed)
    }

    /// Has the record stored, unless it lists no node.
    pub(super) fn mark_dirty(&mut self) {
        self.is_dirty |= !self.nodes.is_empty() || !self.ahead.is_empty();
    }

    /// Returns a copy to store, if one is due. Nodes that have left the cluster are dropped.
    pub(super) fn take_unstored(&mut self, is_member: impl Fn(NodeId) -> bool) -> Option<Self> {
        std::mem::take(&mut self.is_dirty).then(|| {
            self.nodes.retain(|node, _| is_member(*node));
            self.clone()
        })
    }

    /// Lets the nodes be served that waited for a copy to be stored.
    pub(super) fn record_stored(&mut self, stored: &Self) {
        for (node, limit) in &mut self.nodes {
            if limit.delivery == Delivery::Opening && stored.has_connected(*node) {
                limit.delivery = Delivery::Open;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_state::fixtures::node_id;

    use super::*;

    const fn at(term: u64, index: u64) -> Position {
        Position { term, index }
    }

    /// Sends a node assignments, and returns what is on the disk then.
    fn serve(record: &mut SentPositions, node: NodeId, position: Position) -> SentPositions {
        assert!(!record.raise(node, position), "nothing is sent before the record is stored");
        let stored = record.take_unstored(|_| true).unwrap();
        record.record_stored(&stored);
        assert!(record.raise(node, position));
        serde_json::from_slice(&serde_json::to_vec(&stored).unwrap()).unwrap()
    }

    #[test]
    fn restarts_neither_hide_a_node_that_is_ahead_nor_accuse_another() {
        let mut disk = serve(&mut SentPositions::new(at(1, 3)), node_id(1), at(1, 10));
        for log_end in [at(1, 10), at(2, 500), at(3, 900)] {
            disk = serve(&mut disk.restarted(log_end), node_id(2), log_end);
        }
        let is_ahead = |node, position| disk.clone().restarted(at(4, 950)).connect(node, position);
        assert!(!is_ahead(node_id(1), at(1, 10)) && !is_ahead(node_id(2), at(4, 950)));
        assert!(!is_ahead(node_id(3), Position::default()), "a new node");
        for lost in [at(1, 11), at(2, 12), at(9, 20)] {
            assert!(is_ahead(node_id(1), lost), "{lost:?}");
        }
    }

    #[test]
    fn snapshot_with_memory_is_detected_before_and_after_a_restart() {
        let mut record = SentPositions::new(at(1, 3));
        serve(&mut record, node_id(1), at(1, 10));
        assert!(record.clone().connect(node_id(1), at(1, 11)));
        record.close(node_id(1));
        let mut restarted = record.take_unstored(|_| true).unwrap().restarted(at(1, 500));
        assert!(restarted.connect(node_id(1), at(1, 11)));
        let again = restarted.take_unstored(|_| true).unwrap().restarted(at(2, 501));
        assert_eq!(again.ahead, BTreeSet::from([node_id(1)]));
    }

    #[test]
    fn node_that_connects_during_a_write_waits_for_the_next() {
        let mut record = SentPositions::new(at(1, 3));
        record.connect(node_id(1), at(1, 3));
        let stored = record.take_unstored(|_| true).unwrap();
        record.connect(node_id(2), at(1, 3));
        record.record_stored(&stored);
        assert!(record.raise(node_id(1), at(1, 4)));
        serve(&mut record, node_id(2), at(1, 4));
    }
}
