//! Pauses, resumes and kills the containers of a task.

use bollard::query_parameters::KillContainerOptions;
use futures::future::join_all;
use swarm_domain::TaskId;

use super::{Act, DockerRuntime, SLOW_REQUEST_TIMEOUT};
use crate::{Error, FenceAction, PauseState};

/// The engine's answers for a container that needs no change.
const NOTHING_TO_DO: [&str; 3] = ["is already paused", "is not paused", "is not running"];

impl DockerRuntime {
    /// Applies `action` to the main container and the sidecars at the same time, because any of them may write.
    pub(super) async fn fence_all(&self, task: TaskId, action: FenceAction) -> Result<(), Error> {
        let main = self.with_container(task, |id| self.fence_one(id, action));
        let others =
            self.known(task).auxiliaries.into_iter().map(|(_, id)| self.fence_one(id, action));
        let (main, others) = tokio::join!(main, join_all(others));
        others.into_iter().filter(|it| !matches!(it, Err(Error::Missing))).fold(main, Result::and)
    }

    pub(super) async fn fence_one(&self, id: String, action: FenceAction) -> Result<(), Error> {
        let answer = self.call(Act::Stop, SLOW_REQUEST_TIMEOUT, |docker| async move {
            match action {
                FenceAction::Set(PauseState::Paused) => docker.pause_container(&id).await,
                FenceAction::Set(PauseState::Resumed) => docker.unpause_container(&id).await,
                FenceAction::Kill => docker.kill_container(&id, None::<KillContainerOptions>).await,
            }
        });
        match answer.await {
            Err(Error::Transient(reason)) if NOTHING_TO_DO.iter().any(|it| reason.contains(it)) => {
                Ok(())
            }
            other => other,
        }
    }
}
