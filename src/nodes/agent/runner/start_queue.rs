//! Limits how many containers are created or started concurrently, since an engine handles only a few at a time.

use tokio::sync::{Semaphore, SemaphorePermit, watch};

use super::TaskRunnerContext;
use super::slow_operations::SLOW_THRESHOLD;
use crate::step::DesiredTaskState;
use crate::task_assignment::TaskAssignment;

/// Waits for a semaphore permit to create or start a container; `None` if the task is shut down meanwhile. So if a
/// service is scaled up by mistake and scaled down again, the tasks that are still queued cause no work for the engine.
pub(super) async fn acquire_permit<'s>(
    starts: &'s Semaphore,
    wanted: &watch::Receiver<TaskAssignment>,
) -> Option<SemaphorePermit<'s>> {
    let mut wanted = wanted.clone();
    tokio::select! {
        biased;
        _ = wanted.wait_for(|wanted| wanted.goal > DesiredTaskState::Run) => None,
        permit = starts.acquire() => permit.ok(),
    }
}

/// Runs an operation that creates or starts a container. The permit is released after `SLOW_THRESHOLD`, so that other
/// containers do not wait for an unresponsive volume.
pub(super) async fn with_permit<T, P>(
    context: &TaskRunnerContext,
    permit: P,
    operation: impl Future<Output = T>,
) -> T {
    let mut operation = std::pin::pin!(operation);
    tokio::select! {
        biased;
        done = &mut operation => return done,
        () = context.env.clock.sleep(SLOW_THRESHOLD) => drop(permit),
    }
    operation.await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fencing::status::LeaderContact;

    #[tokio::test]
    async fn cancelled_task_leaves_the_queue() {
        let order = |goal| TaskAssignment {
            goal,
            is_paused: false,
            inputs: None,
            contact: LeaderContact::default(),
            leases: std::sync::Arc::default(),
        };
        let (orders, wanted) = watch::channel(order(DesiredTaskState::Run));
        let starts = Semaphore::new(1);
        let first = acquire_permit(&starts, &wanted).await;
        assert!(first.is_some());
        let next = acquire_permit(&starts, &wanted);
        orders.send_replace(order(DesiredTaskState::Stop));
        assert!(next.await.is_none());
        drop(first);
        assert!(acquire_permit(&starts, &wanted).await.is_none(), "nor does it take a free place");
    }
}
