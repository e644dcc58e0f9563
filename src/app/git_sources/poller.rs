//! The leader's duty that polls the repositories of all git sources and deploys their new commits.
//!
//! A deployment is recorded before it begins and after it ends, so a new leader repeats one that has no outcome. Only the
//! times of the next polls are kept in memory.
//!
//! `stack_job` runs the command line's deployment on a socket with a deployer's rights, and `api/git_builds` runs its builds.
//! A repeated deployment includes the services that the first attempt has changed in its wait and its rollback.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use swarm_domain::git_source::{FinishedGitDeploy, GitSource, GitSourceStatus, RunningGitDeploy};
use swarm_domain::{GitSourceId, Revision};
use swarm_env::ExponentialBackoff;
use swarm_raft::Store;
use swarm_state::State;
use tokio::sync::Semaphore;

use super::job::{GitDeployJob, GitJobRunner, GitRemote};
use super::{App, ChangeOrigin, edit};

/// The maximum number of repositories that are polled at a time.
const MAX_CONCURRENT_POLLS: usize = 8;
/// The maximum number of deployments at a time. Each keeps its checkout in memory.
const MAX_CONCURRENT_DEPLOYS: usize = 3;
/// The backoff between attempts to read a repository that has failed.
const RETRY_BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(10), Duration::from_secs(600));
/// The minimum interval between two looks at the cluster state, which changes all the time in a large cluster.
const STATE_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum number of characters of a stored error message.
const ERROR_CHARS_MAX: usize = 1000;

/// The work that the state of a git source asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
enum GitSourceWork {
    /// Nothing may be done: the git source is paused, or its owner has lost the right to it.
    Nothing,
    /// The repository is polled.
    Poll,
    /// A commit is deployed.
    Deploy(RunningGitDeploy),
}

fn work_of(state: &State, source: &GitSource) -> GitSourceWork {
    match (&source.status.running, source.status.paused) {
        _ if state.authorize_git_source_owner(source).is_err() => GitSourceWork::Nothing,
        (Some(running), _) => GitSourceWork::Deploy(running.clone()),
        (None, Some(_)) => GitSourceWork::Nothing,
        (None, None) => GitSourceWork::Poll,
    }
}

/// Returns the time to wait before the next work on a git source, without jitter. `failures` counts the consecutive
/// attempts that have failed.
fn delay_before_work(source: &GitSource, failures: u32) -> Duration {
    let GitSource { spec, status, .. } = source;
    let is_requested = match &status.running {
        Some(_) => failures == 0 || (status.fetch_error.is_some() && status.has_pending_check()),
        None => status.has_pending_check(),
    };
    match failures {
        _ if is_requested => Duration::ZERO,
        0 => spec.interval.duration(),
        _ => RETRY_BACKOFF.delay_after(failures - 1),
    }
}

/// Makes one line of bounded length from an error that a repository or its server has influenced.
fn stored_error(source: &GitSource, error: &str) -> String {
    let masked = source.spec.mask_variables(error);
    let lines: Vec<_> = masked.lines().map(str::trim).filter(|it| !it.is_empty()).collect();
    lines.join("; ").chars().filter(|it| !it.is_control()).take(ERROR_CHARS_MAX).collect()
}

/// Polls and deploys all git sources whenever this node is the leader.
pub async fn run(app: App, runner: Arc<dyn GitJobRunner>) {
    let (app, runner) = (&app, &*runner);
    app.run_while_leading(|store| async move {
        let polls = Semaphore::new(MAX_CONCURRENT_POLLS);
        let deploys = Semaphore::new(MAX_CONCURRENT_DEPLOYS);
        GitPoller { app, store, runner, polls, deploys }.follow_all().await;
    })
    .await;
}

/// The leader's work on all git sources during one term.
struct GitPoller<'a> {
    app: &'a App,
    store: Store,
    runner: &'a dyn GitJobRunner,
    polls: Semaphore,
    deploys: Semaphore,
}

impl GitPoller<'_> {
    async fn follow_all(&self) {
        let (mut followed, mut loops) = (BTreeSet::new(), FuturesUnordered::new());
        loop {
            for source in self.store.view().git_sources.values() {
                if followed.insert(source.id) {
                    loops.push(self.follow(source.id));
                }
            }
            let has_new =
                |state: &State| state.git_sources.values().any(|it| !followed.contains(&it.id));
            let removed = tokio::select! {
                biased;
                Some(id) = loops.next() => Some(id),
                () = self.wait_until(has_new) => None,
            };
            followed.retain(|id| Some(*id) != removed);
        }
    }

    async fn wait_until(&self, is_reached: impl Fn(&State) -> bool) {
        let mut views = self.store.watch();
        loop {
            let view = views.borrow_and_update().clone();
            if is_reached(&view) {
                return;
            }
            if views.changed().await.is_err() {
                // The store is closing, which ends the leadership.
                return std::future::pending().await;
            }
            self.app.env.clock.sleep(STATE_CHECK_INTERVAL).await;
        }
    }

    /// Works on one git source until it is removed, and then returns its ID.
    async fn follow(&self, id: GitSourceId) -> GitSourceId {
        let (env, mut failures) = (&self.app.env, 0);
        loop {
            let view = self.store.view();
            let Some(source) = view.git_sources.get(&id).cloned() else { return id };
            let work = work_of(&view, &source);
            drop(view);
            let is_obsolete = |state: &State| {
                state.git_sources.get(&id).is_none_or(|now| {
                    now.meta.spec_revision != source.meta.spec_revision
                        || work_of(state, now) != work
                })
            };
            let is_requested = |state: &State| {
                let requested = state.git_sources.get(&id).map(|it| it.status.requested_check);
                requested != Some(source.status.requested_check)
            };
            tokio::select! {
                biased;
                () = self.wait_until(|it| is_obsolete(it) || is_requested(it)) => continue,
                () = env.clock.sleep(env.entropy.jitter(delay_before_work(&source, failures))) => {}
            }
            tokio::select! {
                biased;
                is_done = self.perform(&source, &work) => failures = if is_done { 0 } else { failures + 1 },
                () = self.wait_until(is_obsolete) => failures = 0,
            }
        }
    }

    /// Does the work and records its result. Returns whether the repository could be read.
    async fn perform(&self, source: &GitSource, work: &GitSourceWork) -> bool {
        let result = match work {
            GitSourceWork::Nothing => std::future::pending().await,
            GitSourceWork::Poll => self.poll(source).await,
            GitSourceWork::Deploy(deploy) => self.deploy(source, deploy).await,
        };
        let Err(error) = result else { return true };
        let (error, check) = (stored_error(source, &error), source.status.requested_check);
        tracing::debug!(stack = source.stack, error, "cannot read a git repository; retrying");
        self.record(source, |status, _| status.record_fetch_error(error.clone(), check)).await;
        false
    }

    async fn poll(&self, source: &GitSource) -> Result<(), String> {
        let permit = self.polls.acquire().await;
        let remote = GitRemote::of(&self.store.view(), source)?;
        let commit = self.runner.resolve_tip(&remote).await?;
        drop(permit);
        let check = source.status.requested_check;
        self.record(source, |status, now| status.record_tip(commit.clone(), check, now)).await;
        Ok(())
    }

    async fn deploy(&self, source: &GitSource, deploy: &RunningGitDeploy) -> Result<(), String> {
        let _permit = self.deploys.acquire().await;
        let (stack, view) = (&source.stack, self.store.view());
        let (remote, job) = (GitRemote::of(&view, source)?, GitDeployJob::of(&view, stack, deploy));
        drop(view);
        tracing::info!(stack, commit = %deploy.commit, "deploying a commit");
        let outcome = self.runner.deploy(&remote, &job).await?;
        let mut output = source.spec.mask_variables(&outcome.output);
        output.retain(|it| it == '\n' || !it.is_control());
        let finished = FinishedGitDeploy {
            commit: outcome.commit,
            at: self.app.env.clock.now(),
            error: outcome.error.map(|error| stored_error(source, &error)),
            output,
        };
        let is_success = finished.error.is_none();
        tracing::info!(stack, commit = %finished.commit, is_success, "finished deploying a commit");
        self.record(source, |status, _| status.record_outcome(finished.clone())).await;
        Ok(())
    }

    /// Writes a result to the status of a git source, unless its settings or its running deployment have changed
    /// meanwhile. The write is retried, so that finished work is not repeated.
    async fn record(
        &self,
        source: &GitSource,
        change: impl Fn(&mut GitSourceStatus, Revision) + Sync,
    ) {
        let (by, mut backoff) = (ChangeOrigin::daemon(), RETRY_BACKOFF);
        loop {
            let written = edit(self.app, &by, &source.stack, |state, now| {
                if now.meta.spec_revision == source.meta.spec_revision
                    && now.status.running == source.status.running
                {
                    change(&mut now.status, Revision(state.position.index));
                }
                Ok(())
            });
            let Err(error) = written.await else { return };
            tracing::debug!(stack = source.stack, %error, "cannot record the state of a git source; retrying");
            backoff.wait(&self.app.env).await;
        }
    }
}
