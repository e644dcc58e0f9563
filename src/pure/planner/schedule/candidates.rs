//! Uses indexes to find the nodes that constraints such as `node.labels.rack==7` allow, without scanning all nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_domain::service::placement::Constraint;
use swarm_state::scheduling::filter::NodeRequirements;

use crate::pass::PlanningPass;

/// Indexes of nodes by attribute value, for each constraint key that more than one service uses.
#[derive(Debug, Default)]
pub(super) struct ConstraintIndex {
    keys: BTreeMap<String, NodesByConstraintValue>,
}

#[derive(Debug, Default)]
struct NodesByConstraintValue {
    searches: u32,
    /// For each value of one node attribute, the node table indexes of the nodes that have that value.
    nodes: BTreeMap<String, Arc<Vec<usize>>>,
}

/// The nodes that may satisfy a service's placement constraints.
#[derive(Debug)]
pub(super) struct CandidateNodes {
    /// The node table indexes of the nodes that may satisfy the placement constraints, in ascending order.
    pub(super) indexes: Vec<usize>,
    /// Whether the candidate nodes are known to satisfy all placement constraints, so that the constraints need not be
    /// checked again.
    pub(super) is_fully_checked: bool,
}

impl ConstraintIndex {
    /// Returns the nodes that the constraints allow; `None` if the indexes cannot narrow them down.
    pub(super) fn find(
        &mut self,
        pass: &PlanningPass<'_>,
        demand: &NodeRequirements,
    ) -> Option<CandidateNodes> {
        let (mut wanted, mut unwanted, mut is_fully_checked) = (Vec::new(), Vec::new(), true);
        for constraint in demand.node_constraints() {
            match self.nodes(pass, constraint) {
                Some((nodes, true)) => wanted.push(nodes),
                Some((nodes, false)) => unwanted.push(nodes),
                None => is_fully_checked = false,
            }
        }
        wanted.sort_by_key(|nodes| nodes.len());
        let (least, others) = wanted.split_first()?;
        let has =
            |nodes: &Arc<Vec<usize>>, node_index: &usize| nodes.binary_search(node_index).is_ok();
        let is_allowed = |node_index: &&usize| {
            others.iter().all(|nodes| has(nodes, node_index))
                && !unwanted.iter().any(|nodes| has(nodes, node_index))
        };
        Some(CandidateNodes {
            indexes: least.iter().filter(is_allowed).copied().collect(),
            is_fully_checked,
        })
    }

    /// Returns the nodes whose attribute has the value that a placement constraint names, and whether the constraint
    /// requires (`==`) or excludes (`!=`) those nodes; `None` if the attribute is not indexed.
    fn nodes(
        &mut self,
        pass: &PlanningPass<'_>,
        it: &Constraint,
    ) -> Option<(Arc<Vec<usize>>, bool)> {
        let (key, value, is_wanted) = it.exact()?;
        if !self.keys.contains_key(key) {
            self.keys.insert(key.to_owned(), NodesByConstraintValue::default());
        }
        let index = self.keys.get_mut(key)?;
        index.searches += 1;
        // For one service, an index would cost more than it saves.
        if index.searches == 1 {
            return None;
        }
        if index.searches == 2 {
            for (node_index, node) in pass.nodes.iter().enumerate() {
                let nodes = index.nodes.entry(it.value_of(node)).or_default();
                Arc::make_mut(nodes).push(node_index);
            }
        }
        Some((index.nodes.get(&value).map(Arc::clone).unwrap_or_default(), is_wanted))
    }
}
