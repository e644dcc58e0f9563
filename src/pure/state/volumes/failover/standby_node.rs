//! Chooses the node that keeps the standby copies of a group of volumes.
//!
//! Another node is chosen if this one is drained, removed or down for longer than the maximum age, if its disk hangs or fails, or
//! if it keeps failing to take updates.

use std::sync::Arc;

use swarm_domain::node::{Availability, Role};
use swarm_domain::volume::failover::FailoverPolicy;
use swarm_domain::{Node, NodeId, Timestamp};

use super::{FailoverGroup, FailoverObstacle, StandbyAttempts, down_since};
use crate::volumes::group::refusal_to_run;

impl<'a> FailoverGroup<'a> {
    /// Returns the node for the standby copies. They stay where they are unless that node has become unsuitable, or has
    /// been down for so long that they are too old anyway, and another node is suitable.
    pub(super) fn choose_standby_node(
        &self,
        policy: FailoverPolicy,
        attempts: &StandbyAttempts,
        now: Timestamp,
    ) -> Option<&'a Node> {
        let present = self.standby().and_then(|it| self.state.node(it.node)).map(Arc::as_ref);
        let stays = |node: &&Node| match down_since(node) {
            _ if node.has_broken_disk() => false,
            Some(since) => now.since(since) <= policy.max_age || !self.stays_down(node, now),
            // The node's engine may be restarting.
            None if node.spec.availability == Availability::Active && !node.takes_tasks() => {
                self.copied().is_some_and(|at| now.since(at) <= policy.max_age)
            }
            None => self.check_standby_node(node).is_ok(),
        };
        present.filter(stays).or_else(|| self.best_standby_node(attempts, None)).or(present)
    }

    /// Returns the best suitable node. Those to which a transfer has failed come last, in the order of their failures,
    /// and before them those with a shortage.
    pub(super) fn best_standby_node(
        &self,
        attempts: &StandbyAttempts,
        except: Option<NodeId>,
    ) -> Option<&'a Node> {
        let others = self.other_nodes().filter(|it| Some(it.id) != except);
        let suitable = others.filter(|it| self.check_standby_node(it).is_ok());
        suitable.min_by_key(|node| {
            (attempts.last_failure(node.id), node.has_shortage(), self.rank(node))
        })
    }

    fn other_nodes(&self) -> impl Iterator<Item = &'a Node> + use<'a> {
        let own = self.node;
        self.state.nodes.values().map(Arc::as_ref).filter(move |it| it.id != own)
    }

    /// Orders nodes from best to worst: one that has an earlier copy of the same data, then one without any copy, and
    /// last one whose copy of other data would have to be renamed. Ties go to workers, which can renew the lease while the
    /// managers are away, and then to the node with the fewest tasks.
    fn rank(&self, node: &Node) -> (bool, bool, Role, usize) {
        let data = self.state.data();
        let is_same_data: Vec<bool> = self
            .copies()
            .iter()
            .filter_map(|it| Some(data.other_copy(node.id, it.volume())?.data_set == it.data_set()))
            .collect();
        let tasks = self.state.tasks_on(node.id).filter(|it| it.is_live()).count();
        (is_same_data.contains(&false), is_same_data.is_empty(), node.spec.role, tasks)
    }

    /// Checks that a node can keep standby copies of the group's volumes, and could run their services.
    pub fn check_standby_node(&self, node: &Node) -> Result<(), String> {
        let data = self.state.data();
        let host = node.title();
        if !node.takes_tasks() {
            return Err(format!("{host} takes no tasks"));
        }
        if node.has_broken_disk() {
            return Err(format!("a disk of {host} accepts no writes"));
        }
        for volume in self.volumes() {
            let has_own_data = data.claimed_copy(node.id, volume).is_some()
                || data.is_newer(node.id, volume)
                || data.reported(node.id, volume).is_some_and(|it| !it.empty)
                    && data.other_copy(node.id, volume).is_none();
            let is_standby_of_other = data.claims.on_volume(volume).any(|claim| {
                claim.node != self.node
                    && claim.standby.as_ref().is_some_and(|it| it.node == node.id)
            });
            if has_own_data || is_standby_of_other {
                return Err(format!("{host} has other data in a volume {volume}"));
            }
        }
        refusal_to_run(self.state, node, self.members()).map_or(Ok(()), Err)
    }

    pub(super) fn why_no_standby_node(&self) -> FailoverObstacle {
        let refusals: Option<Vec<String>> =
            self.other_nodes().map(|it| self.check_standby_node(it).err()).collect();
        FailoverObstacle::NoStandbyNode(refusals.and_then(|all| all.into_iter().next()))
    }
}
