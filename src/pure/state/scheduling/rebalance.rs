//! Computes task moves that even out the cluster (`swarm rebalance`). Tasks do not move on their own once placed, so a
//! node that returns stays empty until a rebalance is requested.

mod staying;

use std::collections::{BTreeMap, BTreeSet};

pub use staying::{RebalanceObstacle, UnmovedTasks};

use swarm_domain::service::UpdateState;
use swarm_domain::service::placement::label_value;
use swarm_domain::service::placement::labels::PlacementStrategy;
use swarm_domain::service::placement::spread::{self, SpreadConstraint};
use swarm_domain::service::policy::RestartCondition;
use swarm_domain::task::Slot;
use swarm_domain::volume::mount::VolumeAffinity;
use swarm_domain::{Node, NodeId, Service, ServiceId, ServiceSpec};

use super::fit::CapacityEstimator;
use crate::State;

/// A proposed move of a task to another node, to balance the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TaskMove {
    pub service: ServiceId,
    pub slot: Slot,
    /// The node that the task moves from, and the number of the service's tasks on that node.
    pub from: (NodeId, u64),
    /// The target node, and the number of the service's tasks on it.
    pub to: (NodeId, u64),
}

struct TaskDistribution<'a> {
    service: &'a Service,
    fit: CapacityEstimator<'a>,
    rows: Vec<NodeTaskLoad<'a>>,
}

struct NodeTaskLoad<'a> {
    node: &'a Node,
    /// The node's position in the spread hierarchy: its value for each of the service's spread preference labels,
    /// followed by its node ID.
    path: Vec<String>,
    own: u64,
    /// The number of tasks of all services on the node. It is only computed when rebalancing needs it.
    all: u64,
    /// How many more tasks the node can run, once that is known.
    more: Option<u64>,
    /// The slots whose tasks are on the node, oldest first.
    slots: Vec<Slot>,
}

/// A service's tasks in one spread domain: the nodes with one value of a spread label, or a single node.
#[derive(Default)]
struct SpreadDomain {
    tasks: u64,
    /// The node in this spread domain (such as a zone) that has the most tasks, with its number of this service's tasks
    /// and its total number of tasks.
    used: Option<((u64, u64), usize)>,
    /// The node in this spread domain (such as a zone) that has the fewest tasks among those that can run one more.
    free: Option<(u64, usize)>,
}

impl<'a> TaskDistribution<'a> {
    fn new(state: &'a State, service: &'a Service, tasks: &BTreeMap<NodeId, u64>) -> Option<Self> {
        let (spec, fit) = (state.current_spec(service)?, CapacityEstimator::new(state, service)?);
        let mut slots: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
        for task in state.tasks_of(service.id).filter(|task| task.is_live()) {
            let Some(node) = task.node else { continue };
            slots.entry(node).or_default().push((task.meta.created_at, task.slot));
        }
        let levels = spread_levels(spec);
        let rows = state.nodes.values().map(|node| {
            let mut slots = slots.remove(&node.id).unwrap_or_default();
            slots.sort_unstable();
            let values = levels.iter().filter_map(|key| label_value(node, key));
            let path = values.map(str::to_owned).chain([node.id.to_string()]);
            let slots: Vec<Slot> = slots.into_iter().map(|(_, slot)| slot).collect();
            let own = u64::try_from(slots.len()).unwrap_or(u64::MAX);
            let all = tasks.get(&node.id).copied().unwrap_or_default();
            NodeTaskLoad { node, path: path.collect(), own, all, more: None, slots }
        });
        Some(Self { service, fit, rows: rows.collect() })
    }

    /// How many more tasks may move to a node.
    fn free_capacity(&mut self, row: usize) -> u64 {
        let row = &mut self.rows[row];
        *row.more.get_or_insert_with(|| {
            if row.node.has_shortage() { 0 } else { self.fit.on(row.node).more }
        })
    }

    /// Plans the move of the service's newest task on one node to another node.
    fn move_task(&mut self, from: usize, to: usize) -> Option<TaskMove> {
        let slot = self.rows[from].slots.pop()?;
        let node_and_count = |row: &NodeTaskLoad<'_>| (row.node.id, row.own);
        let (service, source, target) =
            (self.service.id, node_and_count(&self.rows[from]), node_and_count(&self.rows[to]));
        self.rows[from].own -= 1;
        self.rows[to].own += 1;
        if let Some(more) = &mut self.rows[to].more {
            *more = more.saturating_sub(1);
        }
        Some(TaskMove { service, slot, from: source, to: target })
    }

    /// The next task whose move makes the service's spread more even.
    fn spread(&mut self) -> Option<TaskMove> {
        let counts = || self.rows.iter().map(|row| row.own);
        let prefers = self.rows.first().is_some_and(|row| row.path.len() > 1);
        if !prefers && counts().max() <= counts().min().map(|least| least + 1) {
            return None;
        }
        for row in 0..self.rows.len() {
            self.free_capacity(row);
        }
        let mut shares: BTreeMap<&[String], SpreadDomain> = BTreeMap::new();
        for (index, row) in self.rows.iter().enumerate() {
            for length in 1..=row.path.len() {
                let share = shares.entry(&row.path[..length]).or_default();
                share.tasks += row.own;
                let used = (row.own, row.all);
                if !row.slots.is_empty() && share.used.is_none_or(|(most, _)| used > most) {
                    share.used = Some((used, index));
                }
                let has_room = row.more.is_some_and(|more| more > 0);
                if has_room && share.free.is_none_or(|(least, _)| row.own < least) {
                    share.free = Some((row.own, index));
                }
            }
        }
        // Sibling domains are compared, and a move must reduce the imbalance.
        let mut parts: BTreeMap<&[String], Vec<&SpreadDomain>> = BTreeMap::new();
        for (path, share) in &shares {
            parts.entry(&path[..path.len() - 1]).or_default().push(share);
        }
        let found = parts.values().find_map(|parts| {
            let most = parts.iter().max_by_key(|share| (share.tasks, share.used))?;
            let free = parts.iter().filter(|share| share.free.is_some());
            let least = free.min_by_key(|share| share.tasks)?;
            (most.tasks > least.tasks + 1).then_some((most.used?.1, least.free?.1))
        });
        let (from, to) = found?;
        self.move_task(from, to)
    }

    /// Whether moving one of the service's tasks between two nodes leaves the service's spread at least as even.
    fn keeps_spread(&self, from: usize, to: usize) -> bool {
        let depth = self.rows[from].path.len();
        let tasks = |path: &[String]| -> u64 {
            self.rows.iter().filter(|row| row.path.starts_with(path)).map(|row| row.own).sum()
        };
        (1..=depth).all(|length| {
            let (from, to) = (&self.rows[from].path[..length], &self.rows[to].path[..length]);
            from == to || tasks(from) > tasks(to)
        })
    }

    /// Moves one of the service's tasks from one node to another, unless that makes the service's spread less even.
    fn relieve(&mut self, from: usize, to: usize) -> Option<TaskMove> {
        (self.keeps_spread(from, to)
            && !self.rows[from].slots.is_empty()
            && self.free_capacity(to) > 0)
            .then(|| self.move_task(from, to))?
    }
}

/// The node labels by which a service's tasks are spread, outermost first.
fn spread_levels(spec: &ServiceSpec) -> Vec<String> {
    spread::levels(spec, &SpreadConstraint::all_of(spec).unwrap_or_default())
}

struct RebalancePlan<'a> {
    moves: Vec<TaskMove>,
    /// For each service that can be rebalanced, the distribution of its tasks across nodes after the planned moves.
    distributions: Vec<TaskDistribution<'a>>,
    /// For each node that accepts tasks, its number of tasks after the planned moves and its index, least loaded first.
    /// The list is filled only if some node had less than half as many tasks as another.
    loads: Vec<(u64, usize)>,
}

impl State {
    /// The first move that would make a service's spread more even.
    pub fn first_rebalancing_move(&self, service: &Service) -> Option<TaskMove> {
        if self.rebalance_obstacle(service).is_some() || self.has_at_most_one_task_per_node(service)
        {
            return None;
        }
        TaskDistribution::new(self, service, &BTreeMap::new())?.spread()
    }

    /// Whether a service is spread over single nodes, of which none has two of its tasks. No move can improve that, and
    /// finding it out takes no look at the other nodes.
    fn has_at_most_one_task_per_node(&self, service: &Service) -> bool {
        let Some(spec) = self.current_spec(service) else { return false };
        let mut used = BTreeSet::new();
        let mut nodes =
            self.tasks_of(service.id).filter(|it| it.is_live()).filter_map(|it| it.node);
        spread_levels(spec).is_empty() && nodes.all(|node| used.insert(node))
    }

    /// All moves that balance the cluster: first those that even out each service's spread, then those that fill nodes
    /// with less than half the tasks of others.
    pub fn rebalancing_moves(&self) -> Vec<TaskMove> {
        self.plan_rebalance().moves
    }

    fn plan_rebalance(&self) -> RebalancePlan<'_> {
        let live = |node: &Node| self.tasks_on(node.id).filter(|task| task.is_live()).count();
        let live = self.nodes.values().map(|node| (node.id, live(node).try_into().unwrap_or(0)));
        let live: BTreeMap<NodeId, u64> = live.collect();
        let movable =
            self.services.values().filter(|service| self.rebalance_obstacle(service).is_none());
        let mut all: Vec<TaskDistribution<'_>> =
            movable.filter_map(|service| TaskDistribution::new(self, service, &live)).collect();
        let mut shifts = Vec::new();
        for shares in &mut all {
            while let Some(shift) = shares.spread() {
                shifts.push(shift);
            }
        }
        // Nodes have the same index in every distribution.
        let mut tasks: Vec<(u64, usize)> = Vec::new();
        for (index, node) in self.nodes.values().enumerate() {
            let came = shifts.iter().filter(|shift| shift.to.0 == node.id).count();
            let left = shifts.iter().filter(|shift| shift.from.0 == node.id).count();
            let count = live.get(&node.id).map_or(0, |live| usize::try_from(*live).unwrap_or(0));
            if node.takes_tasks_without_shortage() {
                let count = (count + came).saturating_sub(left);
                tasks.push((u64::try_from(count).unwrap_or(u64::MAX), index));
            }
        }
        let most = tasks.iter().max().map_or(0, |(most, _)| *most);
        if tasks.iter().min().is_none_or(|(least, _)| least * 2 >= most) {
            return RebalancePlan { moves: shifts, distributions: all, loads: Vec::new() };
        }
        loop {
            tasks.sort_unstable();
            let Some((least, to)) = tasks.first().copied() else { break };
            let fuller = tasks.iter().rposition(|(count, from)| {
                let shift = (*count > least + 1)
                    .then(|| all.iter_mut().find_map(|shares| shares.relieve(*from, to)));
                shift.flatten().map(|shift| shifts.push(shift)).is_some()
            });
            let Some(fuller) = fuller else { break };
            tasks[fuller].0 -= 1;
            tasks[0].0 += 1;
        }
        RebalancePlan { moves: shifts, distributions: all, loads: tasks }
    }

    /// Returns why rebalancing cannot move any of a service's tasks; `None` if it can. A move requires that the
    /// replacement task starts before the old one stops.
    fn rebalance_obstacle(&self, service: &Service) -> Option<RebalanceObstacle> {
        let spec = self.current_spec(service).filter(|_| !service.removing);
        let Some(spec) = spec.filter(|it| !it.is_attachment() && !it.mode.is_per_node()) else {
            return Some(RebalanceObstacle::NoReplicas);
        };
        let cluster = self.cluster.as_ref().map(|it| PlacementStrategy::of_cluster(&it.spec));
        let strategy =
            PlacementStrategy::read(&spec.labels).ok().flatten().or(cluster).unwrap_or_default();
        let is_updating = service.update.as_ref().is_some_and(|it| {
            matches!(it.state, UpdateState::Updating | UpdateState::RollbackStarted)
        });
        let mut mounts = spec.task_template.containers().flat_map(|it| &it.mounts);
        let local = mounts.find(|it| VolumeAffinity::of(it, &spec.labels) != VolumeAffinity::Free);
        // Lasting obstacles come before those that pass.
        if let Some(mount) = local {
            Some(RebalanceObstacle::LocalVolume(mount.source.clone()))
        } else if spec.replicas().is_none() {
            Some(RebalanceObstacle::Job)
        } else if spec.is_once() {
            Some(RebalanceObstacle::AtMostOnce)
        } else if spec.restart_policy().condition == Some(RestartCondition::None) {
            Some(RebalanceObstacle::NeverRestarted)
        } else if strategy != PlacementStrategy::Spread {
            Some(RebalanceObstacle::BinPacking)
        } else if is_updating {
            Some(RebalanceObstacle::Updating)
        } else {
            let is_moving = service.slot_commands.iter().any(|order| order.to.is_some());
            is_moving.then_some(RebalanceObstacle::Moving)
        }
    }
}
