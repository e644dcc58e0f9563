//! Explains why rebalancing leaves tasks on a node although another node is less loaded. The reasons are read from the
//! finished plan, with the checks that made it.

use std::collections::BTreeMap;
use std::fmt;

use swarm_domain::task::Slot;
use swarm_domain::{NodeId, ServiceId};

use super::{RebalancePlan, TaskDistribution};
use crate::State;

/// The tasks of a service that rebalancing leaves on a node although another node is less loaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnmovedTasks {
    pub service: ServiceId,
    pub slots: Vec<Slot>,
    pub node: NodeId,
    /// The reason why rebalancing does not move the tasks.
    pub obstacle: RebalanceObstacle,
}

/// The reason why rebalancing does not move a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RebalanceObstacle {
    /// The service has no replicas to move: it is global, a standalone container, or being removed.
    NoReplicas,
    /// The service mounts the named volume, whose data is stored on the task's node.
    LocalVolume(String),
    /// Rebalancing does not move the task because its service is a job.
    Job,
    /// Rebalancing does not move the task because two tasks of one replica must never run at the same time, and a move
    /// starts the new task first.
    AtMostOnce,
    NeverRestarted,
    /// The service's placement strategy is bin packing.
    BinPacking,
    /// An update or a rollback of the service is in progress.
    Updating,
    /// An earlier rebalance is still moving tasks of the service.
    Moving,
    /// The scheduler would not place the task on the less loaded node.
    TargetUnsuitable {
        /// The name of the less loaded node to which the task cannot be moved.
        node: String,
        /// The scheduler's reasons for rejecting the less loaded node; empty if the only reason is that other planned
        /// moves use up the node's capacity.
        reasons: Vec<String>,
    },
    /// A move to the named, less loaded node would not make the service's spread more even.
    SpreadIsEven(String),
}

impl fmt::Display for RebalanceObstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoReplicas => f.write_str("the service has no replicas to move"),
            Self::LocalVolume(name) => write!(f, "the volume {name} is stored on this node"),
            Self::Job => f.write_str("the tasks of a job run to completion where they started"),
            Self::AtMostOnce => {
                f.write_str("the service is at-most-once, so a replacement cannot start first")
            }
            Self::NeverRestarted => f.write_str("the service's restart condition is none"),
            Self::BinPacking => f.write_str("the service's placement strategy is pack"),
            Self::Updating => f.write_str("the service is being updated: try again afterwards"),
            Self::Moving => f.write_str("an earlier rebalance is still moving the service's tasks"),
            Self::TargetUnsuitable { node, reasons } if reasons.is_empty() => {
                write!(f, "{node} has no room for more tasks of the service")
            }
            Self::TargetUnsuitable { node, reasons } => {
                write!(f, "cannot run on {node}: {}", reasons.join("; "))
            }
            Self::SpreadIsEven(node) => {
                write!(f, "a move to {node} would not spread the service more evenly")
            }
        }
    }
}

impl TaskDistribution<'_> {
    /// Finds a less loaded node to which tasks of the given node could move: one with at least two fewer tasks of this
    /// service, or else at least two fewer tasks in total. Nodes that accept new tasks are preferred.
    fn less_loaded_node(&self, from: usize, loads: &[(u64, usize)]) -> Option<usize> {
        let rows = self.rows.iter().enumerate();
        let emptier = rows.filter(|(_, row)| row.own + 1 < self.rows[from].own);
        let emptiest =
            emptier.min_by_key(|(_, row)| (!row.node.takes_tasks_without_shortage(), row.own));
        emptiest.map(|(index, _)| index).or_else(|| {
            let (least, to) = loads.first()?;
            loads.iter().any(|(load, index)| *index == from && *load > least + 1).then_some(*to)
        })
    }

    /// Why the plan moves no more tasks of a movable service to the given node.
    fn obstacle_at(&mut self, to: usize) -> RebalanceObstacle {
        let node = self.rows[to].node;
        if self.free_capacity(to) > 0 {
            return RebalanceObstacle::SpreadIsEven(node.title());
        }
        let shortage = node.description.as_ref().filter(|_| node.has_shortage());
        let mut reasons = Vec::from_iter(shortage.map(|it| it.degraded.clone()));
        self.fit.evaluate(node, &mut |reason| reasons.push(reason.to_string()));
        RebalanceObstacle::TargetUnsuitable { node: node.title(), reasons }
    }
}

impl State {
    /// The tasks that stay after [`Self::rebalancing_moves`] although another node is less loaded, with the reasons.
    pub fn tasks_staying_after_rebalance(&self) -> Vec<UnmovedTasks> {
        let RebalancePlan { distributions, loads, .. } = self.plan_rebalance();
        let pinned = self.services.values().filter_map(|service| {
            let obstacle = self
                .rebalance_obstacle(service)
                .filter(|it| *it != RebalanceObstacle::NoReplicas)?;
            Some((TaskDistribution::new(self, service, &BTreeMap::new())?, Some(obstacle)))
        });
        let mut staying = Vec::new();
        for (mut tasks, obstacle) in distributions.into_iter().map(|it| (it, None)).chain(pinned) {
            for from in 0..tasks.rows.len() {
                let mut slots = tasks.rows[from].slots.clone();
                if slots.is_empty() {
                    continue;
                }
                let Some(to) = tasks.less_loaded_node(from, &loads) else { continue };
                slots.sort_unstable();
                let obstacle = obstacle.clone().unwrap_or_else(|| tasks.obstacle_at(to));
                let (service, node) = (tasks.service.id, tasks.rows[from].node.id);
                staying.push(UnmovedTasks { service, slots, node, obstacle });
            }
        }
        staying
    }
}
