//! Polls the repositories of all git sources and deploys their new commits.
//!
//! A deployment is recorded before it begins and after it ends, so a new leader repeats one that has no outcome. Only the
//! times of the next polls and repairs are kept in memory. Polling goes on during a deployment, and a newer commit supersedes it.
//!
//! `stack_job` runs the client's deployment on a socket with a deployer's rights, and `api/extensions/git_builds` runs its
//! builds. A deployment includes what interrupted and superseded ones have changed in its wait and its rollback.

mod repair;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use swarm_app::stacks::git_sources::edit;
use swarm_app::stacks::git_sources::job::{GitDeployJob, GitJobRunner, GitRemote};
use swarm_app::stacks::stack_history;
use swarm_app::{App, ChangeOrigin};
use swarm_domain::git_source::{
    FinishedGitDeploy, GitCommit, GitSource, GitSourceStatus, RunningGitDeploy,
};
use swarm_domain::stack::variables::VariableMask;
use swarm_domain::{ClusterImageId, GitSourceId, Revision};
use swarm_env::ExponentialBackoff;
use swarm_raft::Store;
use swarm_state::State;
use tokio::sync::{Semaphore, SemaphorePermit};

use self::repair::{REPAIR_DELAY, RepairSchedule};
use crate::periodic::run_while_leading;

/// The maximum number of repositories that are polled at a time.
const MAX_CONCURRENT_POLLS: usize = 8;
/// The maximum number of deployments at a time. Each keeps its checkout in memory.
const MAX_CONCURRENT_DEPLOYS: usize = 3;
/// The backoff between attempts to read a repository that has failed.
const RETRY_BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(10), Duration::from_secs(600));
/// The minimum interval between two looks at the cluster state, which changes all the time in a large cluster.
const STATE_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between two looks for a stack's lost images.
const IMAGE_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The intervals at which new output of a running deployment is replicated. They grow, so that a long build writes less.
const OUTPUT_BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(500), Duration::from_secs(3));
/// The maximum number of characters of a stored error message.
const MAX_ERROR_CHARS: usize = 4000;

#[derive(Clone, Debug, PartialEq, Eq)]
enum GitSourceWork {
    /// Nothing may be done: the git source is paused, or its owner has lost the right to it.
    Nothing,
    Poll,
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
fn stored_error(masked: &str) -> String {
    // A caret under an excerpt of a file points to nothing once the lines are joined.
    let lines: Vec<_> =
        masked.lines().map(str::trim).filter(|it| !["", "^"].contains(it)).collect();
    let line = lines.join("\n").replace(":\n", ": ").replace('\n', "; ");
    line.chars().filter(|it| !it.is_control()).take(MAX_ERROR_CHARS).collect()
}

/// Removes the values of variables and the control characters from a deployment's output.
fn stored_output(mask: &VariableMask, output: &str) -> String {
    let mut output = mask.apply(output);
    output.retain(|it| it == '\n' || !it.is_control());
    output
}

/// Polls and deploys all git sources whenever this node is the leader.
pub(crate) async fn run(app: App, runner: Arc<dyn GitJobRunner>) {
    let (app, runner) = (&app, &*runner);
    run_while_leading(app, |store| async move {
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
        let (env, mut failures, mut repairs) = (&self.app.env, 0, RepairSchedule::default());
        let mut permit = None;
        loop {
            let view = self.store.view();
            let Some(source) = view.git_sources.get(&id).cloned() else { return id };
            let work = work_of(&view, &source);
            drop(view);
            // A commit takes over the permit of the one that it supersedes, so that a fix does not queue behind other stacks.
            permit = permit.filter(|_| matches!(work, GitSourceWork::Deploy(_)) && failures == 0);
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
            let may_repair = work == GitSourceWork::Poll && failures == 0;
            tokio::select! {
                biased;
                () = self.wait_until(|it| is_obsolete(it) || is_requested(it)) => continue,
                () = env.clock.sleep(env.entropy.jitter(delay_before_work(&source, failures))) => {}
                () = self.check_images_until(|| self.is_repair_due(&source, &repairs)), if may_repair => {}
            }
            tokio::select! {
                biased;
                is_done = self.perform(&source, &work, &mut repairs, &mut permit) => failures = if is_done { 0 } else { failures + 1 },
                () = self.wait_until(is_obsolete) => failures = 0,
            }
        }
    }

    /// Does the work and records its result. Returns whether the repository could be read.
    async fn perform<'a>(
        &'a self,
        source: &GitSource,
        work: &GitSourceWork,
        repairs: &mut RepairSchedule,
        permit: &mut Option<SemaphorePermit<'a>>,
    ) -> bool {
        let result = match work {
            GitSourceWork::Nothing => std::future::pending().await,
            GitSourceWork::Poll => self.poll(source, repairs).await,
            GitSourceWork::Deploy(deploy) => tokio::select! {
                biased;
                result = self.deploy(source, deploy, repairs, permit) => result,
                never = self.poll_during_deploy(source, deploy) => match never {},
            },
        };
        let Err(error) = result else { return true };
        let error = self.store.view().variable_mask(&source.stack).apply(&error);
        let (error, check) = (stored_error(&error), source.status.requested_check);
        tracing::debug!(stack = source.stack, error, "cannot read a git repository; retrying");
        self.record(source, |status, _| status.record_fetch_error(error.clone(), check)).await;
        false
    }

    async fn resolve_tip(&self, source: &GitSource) -> Result<GitCommit, String> {
        let _permit = self.polls.acquire().await;
        let remote = GitRemote::of(&self.store.view(), source)?;
        self.runner.resolve_tip(&remote).await
    }

    async fn poll(&self, source: &GitSource, repairs: &RepairSchedule) -> Result<(), String> {
        let (tip, check) = (self.resolve_tip(source).await?, source.status.requested_check);
        let record_tip = if self.is_repair_due(source, repairs) {
            GitSourceStatus::record_tip_and_repair
        } else {
            GitSourceStatus::record_tip
        };
        self.record(source, |status, now| record_tip(status, tip.clone(), check, now)).await;
        Ok(())
    }

    /// Polls the repository at its interval and at each request, so that a newer commit supersedes the deployment.
    async fn poll_during_deploy(&self, source: &GitSource, deploy: &RunningGitDeploy) -> ! {
        let (env, interval) = (&self.app.env, source.spec.interval.duration());
        let requested = |state: &State| {
            state.git_sources.get(&source.id).map_or(0, |it| it.status.requested_check)
        };
        let (mut check, mut delay, mut failures) = (deploy.check, interval, 0);
        loop {
            let next_request = self.wait_until(move |state| requested(state) > check);
            env.clock.timeout(env.entropy.jitter(delay), next_request).await.ok();
            check = check.max(requested(&self.store.view()));
            if let Ok(tip) = self.resolve_tip(source).await {
                (delay, failures) = (interval, 0);
                self.record(source, |status, _| {
                    status.record_tip_during_deploy(tip.clone(), check)
                })
                .await;
            } else {
                (delay, failures) =
                    (RETRY_BACKOFF.delay_after(failures).min(interval), failures + 1);
            }
        }
    }

    /// Makes one attempt at a deployment. The attempt ends without an outcome if the stack loses an image meanwhile, because
    /// the job may have decided to keep that image.
    async fn deploy<'a>(
        &'a self,
        source: &GitSource,
        deploy: &RunningGitDeploy,
        repairs: &mut RepairSchedule,
        permit: &mut Option<SemaphorePermit<'a>>,
    ) -> Result<(), String> {
        let (stack, author) = (&source.stack, source.deployer_account().name);
        let reason = format!("superseded by a deployment of commit {}", deploy.commit.short());
        if let Err(error) = stack_history::interrupt_deploy(self.app, stack, &author, &reason).await
        {
            tracing::debug!(stack, %error, "cannot end a superseded deployment in the history");
        }
        if permit.is_none() {
            *permit = self.deploys.acquire().await.ok();
        }
        let view = self.store.view();
        let (remote, job) =
            (GitRemote::of(&view, source)?, GitDeployJob::of(&view, source, deploy));
        let mut mask = view.variable_mask(stack);
        drop(view);
        let lost = self.lost_images(source, Duration::ZERO);
        tracing::info!(stack, commit = %deploy.commit, is_repair = deploy.is_repair, "deploying a commit");
        let outcome = tokio::select! {
            biased;
            outcome = self.runner.deploy(&remote, &job) => outcome?,
            never = self.replicate_output(source, &job, &mut mask) => match never {},
            () = self.check_images_until(|| !self.lost_images(source, REPAIR_DELAY).is_subset(&lost)) => return Ok(()),
        };
        // The job has read the variables at some time in between.
        let mask = mask.union(self.store.view().variable_mask(stack));
        let output = stored_output(&mask, &job.output.text());
        let purpose =
            if deploy.is_repair { "cannot restore the images that no node has: " } else { "" };
        let finished = FinishedGitDeploy {
            missing_inputs: outcome.missing_inputs,
            missing_permissions: outcome.missing_permissions,
            commit: outcome.commit,
            at: self.app.env.clock.now(),
            error: outcome
                .error
                .map(|error| stored_error(&format!("{purpose}{}", mask.apply(&error)))),
            output,
        };
        let is_success = finished.error.is_none();
        let unrepaired = &lost & &self.lost_images(source, Duration::ZERO);
        if is_success {
            repairs.record_success(unrepaired);
        } else {
            repairs.record_failure(unrepaired, self.app.env.clock.instant());
        }
        tracing::info!(stack, commit = %finished.commit, is_success, "finished deploying a commit");
        self.record(source, |status, _| status.record_outcome(finished.clone())).await;
        Ok(())
    }

    /// Keeps the output of a job in the status of its git source, where every manager can read it.
    async fn replicate_output(
        &self,
        source: &GitSource,
        job: &GitDeployJob,
        mask: &mut VariableMask,
    ) -> ! {
        let (mut replicated, mut backoff) = (String::new(), OUTPUT_BACKOFF);
        loop {
            backoff.wait(&self.app.env).await;
            let text = job.output.text_with_progress();
            if text != replicated {
                mask.0.extend(self.store.view().variable_mask(&source.stack).0);
                let output = stored_output(mask, &text);
                self.record(source, |status, _| status.running_output.clone_from(&output)).await;
                replicated = text;
            }
        }
    }

    fn lost_images(&self, source: &GitSource, down_for: Duration) -> BTreeSet<ClusterImageId> {
        repair::lost_images(&self.store.view(), &source.stack, self.app.env.clock.now(), down_for)
    }

    fn is_repair_due(&self, source: &GitSource, repairs: &RepairSchedule) -> bool {
        source.status.deployed.is_some()
            && repairs.is_due(&self.lost_images(source, REPAIR_DELAY), self.app.env.clock.instant())
    }

    /// Waits for a condition on lost images, which time alone can make true.
    async fn check_images_until(&self, is_reached: impl Fn() -> bool) {
        loop {
            self.app.env.clock.sleep(IMAGE_CHECK_INTERVAL).await;
            if is_reached() {
                return;
            }
        }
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

#[cfg(test)]
mod tests {
    #[test]
    fn a_stored_error_has_one_separator_between_its_lines() {
        assert_eq!(
            super::stored_error("nothing was changed:\n  a\n\nb\n ^"),
            "nothing was changed: a; b"
        );
    }
}
