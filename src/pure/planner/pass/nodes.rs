//! The nodes as a planning pass sees them.
//!
//! Several steps examine every node in every pass. They read a compact summary of each, which is cached between passes,
//! because the node objects of a large cluster do not fit into the processor's cache.

use std::borrow::Cow;
use std::sync::Arc;

use swarm_domain::node::degradation::DegradationKind;
use swarm_domain::node::{Availability, Reachability};
use swarm_domain::{Node, NodeId, Table, Timestamp};
use swarm_state::View;

/// The properties of a node that planning passes read for all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NodeSummary {
    pub(crate) reachability: Reachability,
    /// The time since which the node has this reachability.
    pub(crate) since: Timestamp,
    pub(crate) created_at: Timestamp,
    pub(crate) availability: Availability,
    /// Whether the node has a manager status, even that of a removed manager.
    pub(crate) has_manager_status: bool,
    pub(crate) takes_tasks: bool,
    pub(crate) degradation: Option<DegradationKind>,
    pub(crate) is_tainted: bool,
    /// The number of silent nodes' gateways that respond to this node's probes; `None` if it reports no probes.
    pub(crate) responding_probes: Option<u16>,
    /// The node's CPUs in billionths, and its memory in bytes; `None` until the node has reported them.
    pub(crate) capacity: Option<(i64, i64)>,
}

impl NodeSummary {
    pub(crate) fn has_shortage(&self) -> bool {
        self.degradation == Some(DegradationKind::Shortage)
    }

    fn of(node: &Node) -> Self {
        let probes = node.silent_node_probes();
        let resources = node.description.as_ref().map(|it| &it.resources);
        Self {
            reachability: node.status.reachability,
            since: node.status.since,
            created_at: node.meta.created_at,
            availability: node.spec.availability,
            has_manager_status: node.manager.is_some(),
            takes_tasks: node.takes_tasks(),
            degradation: node.degradation(),
            is_tainted: node.spec.taints().next().is_some(),
            responding_probes: (!probes.is_empty())
                .then(|| probes.iter().map(|it| u16::from(it.responds)).sum()),
            capacity: resources.map(|it| (it.nano_cpus, it.memory_bytes)),
        }
    }
}

/// The IDs and summaries of the stored nodes, in the order of the IDs. A pass copies them only if it changes a node.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeSummaryCache {
    /// The table from which the summaries were computed.
    nodes: Table<NodeId, Node>,
    ids: Arc<Vec<NodeId>>,
    summaries: Arc<Vec<NodeSummary>>,
}

impl NodeSummaryCache {
    fn update(&mut self, nodes: &Table<NodeId, Node>) {
        let before = std::mem::replace(&mut self.nodes, nodes.clone());
        if before.is_empty() {
            return self.rebuild();
        }
        for id in nodes.differences(&before) {
            let (Ok(index), Some(node)) = (self.ids.binary_search(id), nodes.get(id)) else {
                return self.rebuild();
            };
            Arc::make_mut(&mut self.summaries)[index] = NodeSummary::of(node);
        }
    }

    fn rebuild(&mut self) {
        let count = self.nodes.len();
        let mut columns = (Vec::with_capacity(count), Vec::with_capacity(count));
        columns.extend(self.nodes.iter().map(|(id, node)| (*id, NodeSummary::of(node))));
        (self.ids, self.summaries) = (Arc::new(columns.0), Arc::new(columns.1));
    }
}

/// All nodes in the order of their IDs, including the changes of the current planning pass.
#[derive(Debug)]
pub(crate) struct PlannerNodeTable<'a> {
    /// The node IDs, stored apart from the node objects so that a search by ID does not have to read those objects.
    ids: Arc<Vec<NodeId>>,
    summaries: Arc<Vec<NodeSummary>>,
    /// The nodes. Those that the planning pass has changed are `Cow::Owned`.
    rows: Vec<Cow<'a, Arc<Node>>>,
}

impl<'a> PlannerNodeTable<'a> {
    pub(super) fn new(view: &'a View, cache: &mut NodeSummaryCache) -> Self {
        cache.update(&view.nodes);
        let mut rows = Vec::with_capacity(view.nodes.len());
        rows.extend(view.nodes.values().map(Cow::Borrowed));
        Self { ids: Arc::clone(&cache.ids), summaries: Arc::clone(&cache.summaries), rows }
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn at(&self, index: usize) -> &Arc<Node> {
        &self.rows[index]
    }

    pub(crate) fn id(&self, index: usize) -> NodeId {
        self.ids[index]
    }

    pub(crate) fn index_of(&self, id: NodeId) -> Option<usize> {
        self.ids.binary_search(&id).ok()
    }

    pub(crate) fn get(&self, id: NodeId) -> Option<&Arc<Node>> {
        self.index_of(id).map(|index| self.at(index))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.rows.iter().map(|row| &**row)
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.ids.iter().copied()
    }

    /// The summaries of all nodes, by index.
    pub(crate) fn summaries(&self) -> &[NodeSummary] {
        &self.summaries
    }

    pub(crate) fn summaries_by_id(&self) -> impl Iterator<Item = (&NodeId, &NodeSummary)> {
        self.ids.iter().zip(self.summaries.iter())
    }

    pub(crate) fn summary(&self, id: NodeId) -> Option<&NodeSummary> {
        self.index_of(id).map(|index| &self.summaries[index])
    }

    /// The nodes whose summaries meet a condition.
    pub(crate) fn matching(
        &self,
        condition: impl Fn(&NodeSummary) -> bool,
    ) -> impl Iterator<Item = &Arc<Node>> {
        let rows = self.summaries.iter().zip(&self.rows);
        rows.filter(move |(summary, _)| condition(summary)).map(|(_, row)| &**row)
    }

    pub(crate) fn managers(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.matching(|node| node.has_manager_status)
    }

    /// The nodes that this planning pass has changed.
    pub(crate) fn edited(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.rows.iter().filter(|row| matches!(row, Cow::Owned(_))).map(|row| &**row)
    }

    /// Modifies a node in the planner's working copy of the node table.
    pub(crate) fn edit(&mut self, index: usize, change: impl FnOnce(&mut Node)) {
        let node = Arc::make_mut(self.rows[index].to_mut());
        change(node);
        Arc::make_mut(&mut self.summaries)[index] = NodeSummary::of(node);
    }

    pub(super) fn remove(&mut self, id: NodeId) -> Option<Arc<Node>> {
        let index = self.index_of(id)?;
        Arc::make_mut(&mut self.ids).remove(index);
        Arc::make_mut(&mut self.summaries).remove(index);
        Some(self.rows.remove(index).into_owned())
    }

    /// Whether a node exists and is reachable.
    pub(crate) fn is_reachable(&self, id: NodeId) -> bool {
        self.summary(id).is_some_and(|node| node.reachability == Reachability::Reachable)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use swarm_state::State;
    use swarm_state::fixtures::node;

    use super::*;

    fn is_consistent(table: &PlannerNodeTable<'_>) -> bool {
        let expected = table.iter().map(|node| (node.id, NodeSummary::of(node)));
        table.ids().zip(table.summaries().iter().copied()).eq(expected)
            && table.ids.len() == table.summaries.len()
    }

    proptest! {
        #[test]
        fn summaries_follow_the_state_and_forget_the_changes_of_a_pass(
            steps in prop::collection::vec(prop::collection::vec((1..6_u8, 0..4_u64), 0..4), 1..12),
        ) {
            let (mut state, mut cache) = (State::default(), NodeSummaryCache::default());
            for changes in steps {
                for (number, since) in changes {
                    let mut node = node(number);
                    node.status.since = Timestamp(since);
                    state.nodes.set(node.id, (since > 0).then_some(node));
                }
                let view = View::new(state.clone());
                let mut table = PlannerNodeTable::new(&view, &mut cache);
                prop_assert!(is_consistent(&table));
                table.remove(node(2).id);
                if table.len() > 0 {
                    table.edit(0, |node| node.status.since = Timestamp(9));
                }
                prop_assert!(is_consistent(&table));
            }
        }
    }
}
