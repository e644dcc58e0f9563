//! Whether the loss of a node that is up would lead to a failover.

use swarm_domain::Timestamp;

use super::{FailoverGroup, FailoverObstacle, FailoverPlan, down_since};

impl FailoverGroup<'_> {
    /// Plans the failover, and checks what only the loss of the node would bring about.
    ///
    /// # Errors
    /// Returns the reason why the volumes would not fail over if their host were lost now.
    pub fn readiness(&self, now: Timestamp) -> Result<FailoverPlan, FailoverObstacle> {
        let plan = self.plan(now)?;
        let source = self.state.node(self.node).filter(|it| down_since(it).is_none());
        let Some(source) = source.filter(|_| self.handover_cause().is_none()) else {
            return Ok(plan);
        };
        if self.state.managers_without(source).is_some_and(|it| !it.have_quorum()) {
            let others = self.state.nodes.values().filter(|it| it.id == plan.to && !it.is_voter());
            let command = |to: &_| {
                let (volume, to) =
                    (self.state.data().title(&self.copies()[0]), self.state.node_reference(to));
                format!("swarm volume move {volume} {to}")
            };
            let move_command = others.map(|it| command(it)).next();
            return Err(FailoverObstacle::NoQuorum { host: source.title(), move_command });
        }
        match self.task_fencing_delay(source, plan.to) {
            Ok(_) => Ok(plan),
            Err(spec) => Err(FailoverObstacle::NotFenced {
                service: spec.name.clone(),
                host: source.title(),
            }),
        }
    }
}
