//! Pauses, resumes and kills containers, also if the engine hangs ([`freezer`]).

use std::time::Duration;

use bollard::query_parameters::KillContainerOptions;
use futures::future::join_all;
use swarm_domain::TaskId;

use super::errors::Refusal;
use super::freezer::{self, Freezer};
use super::{Act, DockerRuntime, SLOW_REQUEST_TIMEOUT};
use crate::{Error, FenceAction, PauseState};

/// The engine's answers for a container that needs no change.
const NOTHING_TO_DO: [Refusal; 3] =
    [Refusal::AlreadyPaused, Refusal::NotPaused, Refusal::NotRunning];
/// How long the engine may take to pause a fenced container. The lease of a volume allows one second in all.
const PAUSE_TIMEOUT: Duration = Duration::from_millis(800);
/// How long the engine may take to unpause a container before it counts as deadlocked.
const UNPAUSE_TIMEOUT: Duration = Duration::from_secs(2);

impl DockerRuntime {
    /// Applies `action` to the main container and the sidecars at the same time, because any of them may write.
    pub(super) async fn fence_all(&self, task: TaskId, action: FenceAction) -> Result<(), Error> {
        let main = self.with_container(task, |id| self.fence_one(id, action));
        let others =
            self.known(task).auxiliaries.into_iter().map(|(_, id)| self.fence_one(id, action));
        let (main, others) = tokio::join!(main, join_all(others));
        others.into_iter().filter(|it| !matches!(it, Err(Error::Missing))).fold(main, Result::and)
    }

    async fn fence_one(&self, id: String, action: FenceAction) -> Result<(), Error> {
        match action {
            FenceAction::Set(PauseState::Paused) => self.pause_at_once(&id).await,
            FenceAction::Set(PauseState::Resumed) => self.unpause_container(&id).await,
            FenceAction::Kill => {
                let container = id.clone();
                self.scope.blocking(move || freezer::kill_container(&container)).await;
                unless_needless(self.request(&id, action, SLOW_REQUEST_TIMEOUT).await)
            }
        }
    }

    /// Pauses or resumes a container for a user.
    pub(super) async fn set_pause_state(&self, id: String, state: PauseState) -> Result<(), Error> {
        match state {
            PauseState::Paused => unless_needless(
                self.request(&id, FenceAction::Set(state), SLOW_REQUEST_TIMEOUT).await,
            ),
            PauseState::Resumed => self.unpause_container(&id).await,
        }
    }

    /// The engine is asked first, since it suspends the health check only for a pause that it knows of.
    async fn pause_at_once(&self, id: &str) -> Result<(), Error> {
        let pause = FenceAction::Set(PauseState::Paused);
        if let Some(freezer) = self.freezer(id).await {
            if freezer.is_frozen() {
                return Ok(());
            }
            let paused = self.request(id, pause, SLOW_REQUEST_TIMEOUT);
            if self.env.clock.timeout(PAUSE_TIMEOUT, paused).await.is_ok_and(|it| it.is_ok())
                || freezer.set(PauseState::Paused)
            {
                return Ok(());
            }
        }
        unless_needless(self.request(id, pause, SLOW_REQUEST_TIMEOUT).await)
    }

    pub(super) async fn unpause_container(&self, id: &str) -> Result<(), Error> {
        let unpause = || self.request(id, FenceAction::Set(PauseState::Resumed), UNPAUSE_TIMEOUT);
        let Err(error) = unpause().await else { return Ok(()) };
        let Some(freezer) = self.freezer(id).await else { return unless_needless(Err(error)) };
        freezer.set(PauseState::Resumed);
        if !self.inspect_paused(id).await? {
            return Ok(());
        }
        // The engine responds again, but it ends its own record of a pause only for a container that is frozen.
        freezer.set(PauseState::Paused);
        let unpaused = unpause().await;
        if unpaused.is_err() {
            freezer.set(PauseState::Resumed);
        }
        unless_needless(unpaused)
    }

    /// The kernel is asked first, since the engine does not respond about a container whose pause has frozen a starting exec.
    pub(super) async fn is_frozen(&self, id: &str) -> Result<bool, Error> {
        Ok(self.freezer(id).await.is_some_and(|it| it.is_frozen())
            || self.inspect_paused(id).await?)
    }

    async fn freezer(&self, id: &str) -> Option<Freezer> {
        let id = id.to_owned();
        self.scope.blocking(move || Freezer::find(&id)).await.flatten()
    }

    async fn request(&self, id: &str, action: FenceAction, limit: Duration) -> Result<(), Error> {
        self.call(Act::Stop, limit, |docker| async move {
            match action {
                FenceAction::Set(PauseState::Paused) => docker.pause_container(id).await,
                FenceAction::Set(PauseState::Resumed) => docker.unpause_container(id).await,
                FenceAction::Kill => docker.kill_container(id, None::<KillContainerOptions>).await,
            }
        })
        .await
    }
}

fn unless_needless(answer: Result<(), Error>) -> Result<(), Error> {
    match answer {
        Err(error @ Error::Transient(_)) if NOTHING_TO_DO.iter().any(|it| error.is(*it)) => Ok(()),
        other => other,
    }
}
