//! Whether the loss of a node that is up would lead to a failover.

use swarm_domain::{Node, NodeId, Timestamp};

use super::{FailoverGroup, FailoverObstacle, FailoverPlan, down_since};
use crate::State;

impl State {
    /// Whether a node is a manager without which too few others respond and store entries.
    pub fn is_needed_to_commit(&self, node: &Node) -> bool {
        let others = self.voters().filter(|it| it.id != node.id && it.counts_for_quorum());
        let storing = others.filter(|it| it.volume_faults().is_none_or(|it| it.raft_log.is_none()));
        node.is_voter() && 2 * storing.count() <= self.voters().count()
    }
}

impl FailoverGroup<'_> {
    /// Plans the failover, and checks what only the loss of the node would bring about.
    pub fn readiness(&self, now: Timestamp) -> Result<FailoverPlan, FailoverObstacle> {
        let plan = self.plan(now)?;
        if let Some(obstacle) = self.standby_disk_fault(plan.to) {
            return Err(obstacle);
        }
        let Some(source) = self.state.node(self.node).filter(|it| down_since(it).is_none()) else {
            return Ok(plan);
        };
        if self.state.is_needed_to_commit(source) {
            let others = self.state.nodes.values().filter(|it| it.id == plan.to && !it.is_voter());
            let command = |to: &_| {
                let (volume, to) =
                    (self.state.data().title(&self.copies()[0]), self.state.node_reference(to));
                format!("swarm volume move {volume} {to}")
            };
            let move_command = others.map(|it| command(it)).next();
            return Err(FailoverObstacle::NoQuorum { host: source.title(), move_command });
        }
        if self.handover_cause().is_some() {
            // The node stops its writers on request.
            return Ok(plan);
        }
        match self.task_fencing_delay(source, plan.to) {
            Ok(_) => Ok(plan),
            Err(spec) => Err(FailoverObstacle::NotFenced {
                service: spec.name.clone(),
                host: source.title(),
            }),
        }
    }

    /// These faults do not prevent the attempt: a full disk may still have room for what a failover writes.
    fn standby_disk_fault(&self, standby: NodeId) -> Option<FailoverObstacle> {
        let node = self.state.node(standby)?;
        let report = node.volume_faults()?;
        let host = node.title();
        let (volume, fault) = match report.disks.iter().find(|(volume, _)| self.has(volume)) {
            Some((volume, probe)) => (Some(volume.clone()), probe.fault),
            None => (None, report.state_disk?),
        };
        Some(FailoverObstacle::StandbyDisk { host, volume, fault })
    }
}
