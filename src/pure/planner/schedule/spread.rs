//! Chooses the best of the suitable nodes: evenly over the values of the spread preference labels, level by level; then
//! by their scores, then the smallest id. A label value with only nodes on which the task is likely to fail comes last.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

use swarm_domain::Node;
use swarm_domain::service::placement::label_value;
use swarm_state::scheduling::topology::TopologySpread;

use super::score::{RISK_LEVELS, Scores};

/// The rank of a node; smaller is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NodeRank {
    pub(super) scores: Scores,
    /// The node's index in the node table, which is in the order of ids.
    pub(super) index: usize,
}

impl NodeRank {
    /// How likely the task is to fail on the node, below [`RISK_LEVELS`].
    pub(super) const fn risk(&self) -> usize {
        self.scores[0] as usize
    }
}

/// The candidate nodes, grouped by the values of the spread preference labels.
#[derive(Debug, Default)]
pub(super) struct SpreadTree {
    /// The number of the service's tasks on the nodes in this subtree of the spread preference tree.
    tasks: u32,
    /// The number of nodes in this subtree of the spread preference tree that can take one more task, by their risk.
    open: [usize; RISK_LEVELS],
    branches: BTreeMap<String, Self>,
    nodes: NodeRankQueue,
}

/// A priority queue of nodes, the best first. In an even spread, a node that just took a task ranks last: such nodes go
/// to a FIFO queue, which costs less than a heap.
#[derive(Debug, Default)]
struct NodeRankQueue {
    /// The FIFO part of the scheduler's priority queue: the nodes that were pushed in ascending order of rank and so need
    /// no heap.
    sorted: VecDeque<NodeRank>,
    others: BinaryHeap<Reverse<NodeRank>>,
}

impl NodeRankQueue {
    fn push(&mut self, rank: NodeRank) {
        match self.sorted.back() {
            Some(last) if rank < *last => self.others.push(Reverse(rank)),
            Some(_) | None => self.sorted.push_back(rank),
        }
    }

    fn peek(&self) -> Option<NodeRank> {
        let other = self.others.peek().map(|Reverse(rank)| rank);
        self.sorted.front().into_iter().chain(other).min().copied()
    }

    fn pop(&mut self) -> Option<NodeRank> {
        match (self.sorted.front(), self.others.peek()) {
            (Some(first), Some(Reverse(other))) if first < other => self.sorted.pop_front(),
            (_, Some(_)) => self.others.pop().map(|Reverse(rank)| rank),
            (_, None) => self.sorted.pop_front(),
        }
    }
}

impl SpreadTree {
    /// Adds a candidate node to the spread preference tree, with the number of the service's tasks on that node. `rank`
    /// is `None` if the node can take no more tasks.
    pub(super) fn insert<'l>(
        &mut self,
        mut labels: impl Iterator<Item = &'l str>,
        node: &Node,
        tasks: u32,
        rank: Option<NodeRank>,
    ) {
        self.tasks += tasks;
        if let Some(rank) = rank {
            self.open[rank.risk()] += 1;
        }
        let value = labels.by_ref().find_map(|label| label_value(node, label));
        match (value, rank) {
            (Some(value), _) => {
                let labels: &mut dyn Iterator<Item = &'l str> = &mut labels;
                self.branches
                    .entry(value.to_owned())
                    .or_default()
                    .insert(labels, node, tasks, rank);
            }
            (None, Some(rank)) => self.nodes.push(rank),
            (None, None) => {}
        }
    }

    /// Passes the best node to `assign`, which returns the node's new rank if the node can take yet another task. Does
    /// nothing if no node can take a task within the limits of the topology spread (`zones`).
    pub(super) fn take(
        &mut self,
        zones: &TopologySpread,
        assign: &mut dyn FnMut(NodeRank) -> Option<NodeRank>,
    ) {
        if self.is_open(zones, 0) {
            self.take_below(zones, 0, assign);
        }
    }

    fn take_below(
        &mut self,
        zones: &TopologySpread,
        level: usize,
        assign: &mut dyn FnMut(NodeRank) -> Option<NodeRank>,
    ) {
        let branches = self.branches.iter_mut().filter(|(value, branch)| {
            !zones.is_full(level, value) && branch.is_open(zones, level + 1)
        });
        // Among single nodes with equally many tasks, the scores decide rather than the host names.
        let is_per_node = zones.is_per_node(level);
        let order = |branch: &Self| {
            (branch.least_risk(), branch.tasks, branch.nodes.peek().filter(|_| is_per_node))
        };
        let best = branches.min_by(|a, b| (order(a.1), a.0).cmp(&(order(b.1), b.0)));
        if let Some((_, branch)) = best {
            let open = branch.open;
            branch.take_below(zones, level + 1, assign);
            for (risk, before) in open.into_iter().enumerate() {
                self.open[risk] -= before - branch.open[risk];
            }
        } else if let Some(best) = self.nodes.pop() {
            match assign(best) {
                Some(rank) => self.nodes.push(rank),
                None => self.open[best.risk()] -= 1,
            }
        }
        self.tasks += 1;
    }

    /// The least risk among the nodes of this subtree that can take one more task.
    fn least_risk(&self) -> Option<usize> {
        self.open.iter().position(|count| *count > 0)
    }

    /// Whether a node in this subtree can take one more task within the limits of the topology spread (`zones`).
    fn is_open(&self, zones: &TopologySpread, level: usize) -> bool {
        let permits = |(value, branch): (&String, &Self)| {
            !zones.is_full(level, value) && branch.is_open(zones, level + 1)
        };
        self.least_risk().is_some()
            && (zones.is_empty() || self.branches.is_empty() || self.branches.iter().any(permits))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_best_node_comes_first(steps in prop::collection::vec(any::<Option<u8>>(), 0..200)) {
            let (mut queue, mut heap) = (NodeRankQueue::default(), BinaryHeap::new());
            for (index, step) in steps.into_iter().enumerate() {
                if let Some(score) = step {
                    let rank = NodeRank { scores: [score.into(); 5], index };
                    queue.push(rank);
                    heap.push(Reverse(rank));
                } else {
                    prop_assert_eq!(queue.pop().map(Reverse), heap.pop());
                }
            }
        }
    }
}
