//! Waits for what a task's container needs, and gives up on a network that this node cannot use.

use std::sync::Arc;
use std::time::Duration;

use super::TaskRunner;
use crate::step::MissingContainerPrerequisite;

/// How long a task waits for a network that the engine refuses. It is then rejected, so that another node can run it.
const UNUSABLE_NETWORK_TIMEOUT: Duration = Duration::from_secs(20);

impl TaskRunner {
    pub(super) async fn wait_for(&mut self, blocker: MissingContainerPrerequisite) {
        let context = Arc::clone(&self.context);
        let (clock, mut networks) =
            (&context.env.clock, context.channels.network.status.subscribe());
        let is_network = blocker == MissingContainerPrerequisite::Network;
        let refusal = self.network_refusal().filter(|_| is_network);
        let problem = networks.borrow().not_ready_reason().to_owned();
        let problem = refusal.clone().unwrap_or(problem);
        if is_network && !problem.is_empty() && self.status.error != problem {
            let (state, message) = (self.status.state, self.status.message.clone());
            let status = self.status_now(state, message, problem);
            self.publish(status).await;
        }
        // The blocker may have gone since the last check, so check again before each wait.
        let wanted = self.wanted.borrow().clone();
        if self.blocker(&wanted) != Some(blocker) {
            return;
        }
        let now = clock.instant();
        self.network_refused_at = refusal.as_ref().map(|_| self.network_refused_at.unwrap_or(now));
        let left =
            self.network_refused_at.unwrap_or(now).after(UNUSABLE_NETWORK_TIMEOUT).since(now);
        tokio::select! {
            biased;
            _ = self.wanted.changed() => {}
            _ = networks.changed() => {}
            () = clock.sleep(left), if refusal.is_some() => self.fail_or_reject(refusal.unwrap_or_default()).await,
        }
    }

    /// Returns why the engine refuses one of the task's networks, if it does.
    fn network_refusal(&self) -> Option<String> {
        let (wanted, networks) =
            (self.wanted.borrow(), self.context.channels.network.status.borrow());
        let unusable =
            wanted.inputs.as_ref()?.networks().find_map(|id| networks.unusable.get(&id))?;
        Some(format!("network {}: {}", unusable.name, unusable.reason))
    }
}
