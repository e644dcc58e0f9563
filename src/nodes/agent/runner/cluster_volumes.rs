//! Holds a task back until its cluster volumes are mounted on this node.

use std::sync::Arc;

use swarm_domain::Task;

use super::TaskRunner;
use super::slow_operations::SLOW_THRESHOLD;
use crate::step::DesiredTaskState;

impl TaskRunner {
    /// Waits until each cluster volume of the task is mounted for the attachment that the task was assigned. Returns
    /// whether the task should still run.
    pub(super) async fn wait_for_cluster_volumes(&mut self, task: &Task) -> bool {
        let context = Arc::clone(&self.context);
        let (mut reports, mut wanted) =
            (context.channels.reports.csi.subscribe(), self.wanted.clone());
        loop {
            let missing = {
                let mounted = &reports.borrow_and_update().mounted;
                task.cluster_volumes
                    .iter()
                    .find(|it| mounted.get(&it.volume) != Some(&it.generation))
            };
            let Some(missing) = missing else { return true };
            tokio::select! {
                biased;
                () = async { drop(wanted.wait_for(|it| it.goal > DesiredTaskState::Run).await) } => return false,
                _ = reports.changed() => continue,
                () = context.env.clock.sleep(SLOW_THRESHOLD) => {}
            }
            let source = &missing.source;
            self.report_error(format!(
                "waiting for cluster volume {source}: see `swarm volume ls --cluster`"
            ))
            .await;
        }
    }
}
