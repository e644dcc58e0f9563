//! Counts a service's tasks in each topology domain (the nodes with one value of a label, such as a zone), to enforce the
//! limits on its spread.
//!
//! Domains are compared only by the nodes that could run the service: nodes that are down count, but drained or excluded ones do
//! not. In a start-first update, old and new tasks are counted separately, so that the old ones do not block their replacements.

use std::collections::BTreeMap;

use swarm_domain::Node;
use swarm_domain::node::Availability;
use swarm_domain::service::placement::label_value;
use swarm_domain::service::placement::spread::{HOSTNAME_KEY, SpreadLimit, preferred_keys};

use super::filter::NodeRequirements;

/// A service's task counts per topology domain, for each limit on its spread. Empty if the service sets no limit.
#[derive(Clone, Debug, Default)]
pub struct TopologySpread {
    limits: Vec<TopologyDomainTaskCounts>,
}

/// The setting of a service that limits the number of its tasks in a topology domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpreadLimitSource {
    /// The limit is the given maximum skew, which applies to all of the service's spread preferences.
    PreferenceSkew(u64),
    /// The limit comes from the service's topology spread constraint with the given index.
    Constraint(usize),
}

/// A service's task count for each value of one node label (topology key), such as each zone, and the spread limit that
/// applies to those counts.
#[derive(Clone, Debug)]
struct TopologyDomainTaskCounts {
    key: String,
    /// The index of this topology key (node label) in the service's spread preferences ([`NodeRequirements::spread`]), if
    /// it is one of them.
    level: Option<usize>,
    limit: SpreadLimit,
    source: SpreadLimitSource,
    values: BTreeMap<String, u64>,
    /// The lowest number of the service's tasks in any topology domain, such as a zone.
    least: u64,
}

impl TopologySpread {
    /// Counts tasks by the labels of their nodes. Drained nodes, and nodes that the service may not use, are ignored.
    pub fn new(demand: &NodeRequirements, nodes: &[(&Node, u64)]) -> Self {
        let empty = |key: &str, limit, source| TopologyDomainTaskCounts {
            key: key.to_owned(),
            level: demand.spread().position(|it| it == key),
            limit,
            source,
            values: BTreeMap::new(),
            least: 0,
        };
        let mut limits = Vec::new();
        if let Some(skew) = demand.labels.skew {
            let (limit, source) =
                (SpreadLimit::MaxSkew(skew), SpreadLimitSource::PreferenceSkew(skew));
            limits.extend(preferred_keys(&demand.spec).map(|key| empty(key, limit, source)));
        }
        for (index, it) in demand.labels.spread.iter().enumerate() {
            limits.push(empty(&it.key, it.limit, SpreadLimitSource::Constraint(index)));
        }
        let is_counted = |node: &Node| {
            demand.allows(node)
                && demand.runs_on(node)
                && node.spec.availability != Availability::Drain
                && !demand.labels.spread.iter().any(|it| it.excludes(node))
        };
        for counts in &mut limits {
            for (node, tasks) in nodes.iter().filter(|(node, _)| is_counted(node)) {
                counts.add(node, *tasks);
            }
            counts.update_minimum();
        }
        Self { limits }
    }

    /// Adds one task on an eligible node to the service's task counts per topology domain.
    pub fn add(&mut self, node: &Node) {
        for counts in &mut self.limits {
            counts.add(node, 1);
            counts.update_minimum();
        }
    }

    /// Returns the first topology spread limit of the service that one more task on a node would exceed.
    pub fn exceeded_on(&self, node: &Node) -> Option<SpreadLimitSource> {
        let is_full = |counts: &&TopologyDomainTaskCounts| {
            label_value(node, &counts.key).is_some_and(|value| counts.is_full(value))
        };
        self.limits.iter().find(is_full).map(|counts| counts.source)
    }

    /// Whether a topology domain, such as a zone, has reached the service's spread limit and may take no more tasks.
    /// `level` is the index of the domain's label key in the service's spread preferences ([`NodeRequirements::spread`]).
    pub fn is_full(&self, level: usize, value: &str) -> bool {
        self.limits.iter().any(|counts| counts.level == Some(level) && counts.is_full(value))
    }

    /// Whether the service's spread preference at index `level` ([`NodeRequirements::spread`]) treats each node as a
    /// topology domain of its own.
    pub fn is_per_node(&self, level: usize) -> bool {
        self.limits.iter().any(|counts| counts.level == Some(level) && counts.key == HOSTNAME_KEY)
    }

    /// Whether the service has no topology spread limit.
    pub const fn is_empty(&self) -> bool {
        self.limits.is_empty()
    }
}

impl TopologyDomainTaskCounts {
    fn add(&mut self, node: &Node, tasks: u64) {
        let Some(value) = label_value(node, &self.key) else { return };
        match self.values.get_mut(value) {
            Some(count) => *count += tasks,
            None => drop(self.values.insert(value.to_owned(), tasks)),
        }
    }

    fn update_minimum(&mut self) {
        self.least = self.values.values().min().copied().unwrap_or_default();
    }

    fn is_full(&self, value: &str) -> bool {
        self.values.get(value).is_some_and(|count| match self.limit {
            SpreadLimit::MaxSkew(skew) => count - self.least >= skew,
            SpreadLimit::MaxReplicas(most) => !value.is_empty() && *count >= most,
        })
    }
}
