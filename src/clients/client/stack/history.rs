//! Records a deployment in the history of its stack while the client makes it.

use std::time::Duration;

use anyhow::bail;
use swarm_api_types::stacks::stack_history::{BeginDeployRequest, DeploySummary, last_in_effect};
use swarm_domain::stack::{
    DEPLOY_LEASE, DeployFile, DeployNumber, DeployOutcome, DeployProgress, DeploySource,
};

use super::failure::{first_cause, is_interruption};
use crate::observer::ClientWithOutputObserver;
use crate::os::{self, MonotonicInstant};
use crate::{ApiError, Client};

/// The interval at which a client renews the lease of its deployment.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// The interval at which a client polls another deployment that it waits for.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The newest entry in the history of a stack at the time when a deployment was planned.
#[derive(Clone, Debug)]
pub(super) enum HistoryHead {
    /// The managers keep no history, or the caller may not read it.
    Unavailable,
    /// The stack has no history yet.
    Empty,
    /// The stack's newest deployment.
    Deploy(Box<DeploySummary>),
}

impl HistoryHead {
    /// Reads the newest entry in the history of a stack.
    pub(super) async fn read(client: &Client, stack: &str) -> anyhow::Result<Self> {
        match client.stack_history(stack).await {
            Ok(mut deploys) => {
                Ok(deploys.pop().map_or(Self::Empty, |it| Self::Deploy(Box::new(it))))
            }
            Err(error) if is_history_unavailable(&error) => Ok(Self::Unavailable),
            Err(error) => Err(error),
        }
    }
}

/// Whether an error means that the managers keep no history of a stack, or do not let the caller use it.
pub(super) fn is_history_unavailable(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(|it: &ApiError| matches!(it.status, 400 | 403 | 404 | 501))
}

/// Reports the progress of one deployment to the history of its stack. The default reports nothing.
#[derive(Clone, Debug, Default)]
pub(super) struct DeployRecorder {
    /// The client, the stack's name and the deployment's number; `None` if the deployment is not recorded.
    deploy: Option<(Client, String, DeployNumber)>,
    /// When the deployment began. After the removal of the stack, another deployment can get the same number.
    started_at: Option<String>,
}

impl DeployRecorder {
    /// Adds a running deployment to the history of a stack, if the managers keep one.
    pub(super) async fn begin(
        session: &mut ClientWithOutputObserver<'_>,
        stack: &str,
        head: &HistoryHead,
        source: DeploySource,
        files: &[DeployFile],
    ) -> anyhow::Result<Self> {
        let planned_after = match head {
            HistoryHead::Unavailable => return Ok(Self::default()),
            HistoryHead::Empty => 0,
            HistoryHead::Deploy(newest) if newest.is_applying => {
                wait_until_abandoned(session, stack, newest).await?;
                newest.number
            }
            HistoryHead::Deploy(newest) => newest.number,
        };
        let files = DeployFile::fit_in_history(files).then(|| files.to_vec());
        let request = BeginDeployRequest { source, files, planned_after };
        match session.client.begin_deploy(stack, &request).await {
            Ok(number) => {
                let history = session.client.stack_history(stack).await.unwrap_or_default();
                let started_at =
                    history.into_iter().find(|it| it.number == number).map(|it| it.started_at);
                Ok(Self {
                    deploy: Some((session.client.clone(), stack.to_owned(), number)),
                    started_at,
                })
            }
            Err(error) if is_history_unavailable(&error) => Ok(Self::default()),
            Err(error) => Err(error),
        }
    }

    pub(super) fn number(&self) -> Option<DeployNumber> {
        self.deploy.as_ref().map(|(.., number)| *number)
    }

    /// Returns the stack's newest deployment, if it has begun after this one.
    pub(super) async fn successor(&self) -> Option<DeploySummary> {
        let (client, stack, number) = self.deploy.as_ref()?;
        let history = client.stack_history(stack).await.ok()?;
        let newest = history.into_iter().rfind(|it| it.source.is_from_client())?;
        let is_own = newest.number == *number
            && self.started_at.as_ref().is_none_or(|it| *it == newest.started_at);
        (!is_own).then_some(newest)
    }

    /// Returns the deployment that was in effect before this one, unless it has failed.
    pub(super) async fn working_predecessor(&self) -> Option<DeployNumber> {
        let (client, stack, number) = self.deploy.as_ref()?;
        let history = client.stack_history(stack).await.ok()?;
        let before = last_in_effect(&history, *number)?;
        let outcome = history.iter().find(|it| it.number == before)?.outcome;
        matches!(outcome, DeployOutcome::Succeeded | DeployOutcome::Unknown).then_some(before)
    }

    /// Runs a part of the deployment, and renews the deployment's lease meanwhile.
    pub(super) async fn with_heartbeats<T>(&self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            done = work => done,
            never = self.send_heartbeats() => match never {},
        }
    }

    async fn send_heartbeats(&self) -> ! {
        loop {
            os::sleep(HEARTBEAT_INTERVAL).await;
            self.report(&DeployProgress::Heartbeat).await;
        }
    }

    /// Reports the deployment's progress. A lost report does not fail the deployment, because the leader decides the
    /// outcome when the lease expires.
    pub(super) async fn report(&self, progress: &DeployProgress) {
        if let Some((client, stack, number)) = &self.deploy {
            drop(os::timeout(DEPLOY_LEASE, client.report_deploy(stack, *number, progress)).await);
        }
    }

    /// Runs the rollback of a deployment that has failed with the error `why`, and reports how the deployment has ended.
    pub(super) async fn roll_back(
        &self,
        why: &anyhow::Error,
        rollback: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        self.report(&DeployProgress::Applied).await;
        let result = self.with_heartbeats(rollback).await;
        let progress = match &result {
            Ok(()) => DeployProgress::RolledBack { reason: first_cause(why) },
            Err(error) => DeployProgress::Failed {
                reason: format!("{why:#}\nthe rollback failed too: {error:#}"),
            },
        };
        self.report(&progress).await;
        result
    }

    /// Reports how the deployment has ended; `success` is the report if there was no error.
    pub(super) async fn finish(&self, result: &anyhow::Result<()>, success: DeployProgress) {
        if result.is_err() && self.successor().await.is_some() {
            return;
        }
        let progress = match result {
            Ok(()) => success,
            Err(error) if is_interruption(error) => {
                DeployProgress::Interrupted { reason: format!("{error:#}") }
            }
            Err(error) => DeployProgress::Failed { reason: format!("{error:#}") },
        };
        self.report(&progress).await;
    }
}

/// Waits until the managers have found that the client of another deployment is lost. Fails if that client is alive, since its
/// changes make the caller's plan out of date.
async fn wait_until_abandoned(
    session: &mut ClientWithOutputObserver<'_>,
    stack: &str,
    other: &DeploySummary,
) -> anyhow::Result<()> {
    let DeploySummary { number, author, .. } = other;
    session.out.note(format_args!(
        "deployment {number} of {author} is changing stack {stack}: checking whether it still runs"
    ))?;
    let began = MonotonicInstant::now();
    while began.elapsed() < DEPLOY_LEASE + HEARTBEAT_INTERVAL {
        let deploys = session.client.stack_history(stack).await?;
        match deploys.iter().find(|it| it.number == *number) {
            Some(it) if it.is_applying => os::sleep(POLL_INTERVAL).await,
            Some(it) if it.outcome != DeployOutcome::Interrupted => break,
            Some(_) | None => return Ok(()),
        }
    }
    bail!(
        "stack {stack} is being changed by deployment {number} of {author}, so nothing was changed: \
         try again when `swarm stack history {stack}` shows its outcome"
    )
}
