//! Delays the report of a task that has ended with its host until the node takes tasks again.
//!
//! The daemon may start before the engine. The node then cannot run tasks until a moment after the engine responds, and
//! the successors of all its tasks would go to other nodes.

use std::time::Duration;

use swarm_domain::TaskState;
use swarm_domain::node::Description;
use swarm_runtime::{Container, ContainerPhase, Error};

use super::TaskRunner;

/// How long the node gets to notice the engine and to set up its networks.
const BOOT_TIMEOUT: Duration = Duration::from_secs(5);

impl TaskRunner {
    /// Waits if `found`, this agent's first answer from the engine about a running task, shows that it has ended.
    pub(super) async fn await_node_after_boot(&self, found: &Result<Container, Error>) {
        let has_ended = match found {
            Ok(container) => matches!(container.phase, ContainerPhase::Exited { .. }),
            Err(error) => *error == Error::Missing,
        };
        if !has_ended || self.container.is_some() || self.status.state != TaskState::Running {
            return;
        }
        let mut descriptions = self.context.channels.reports.description.subscribe();
        let is_fit =
            |it: &Option<Description>| it.as_ref().is_some_and(Description::can_start_tasks);
        drop(self.context.env.clock.timeout(BOOT_TIMEOUT, descriptions.wait_for(is_fit)).await);
    }
}
