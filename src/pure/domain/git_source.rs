//! Git sources: the branch of a git repository that a stack follows, and the state of its deployment.
//!
//! `app/stacks/git_sources` writes a git source, and `node/recover` may pause it. `controllers/git_polling` writes the results in
//! its `status`.

mod advice;
mod names;
mod spec;
mod unfinished;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use advice::follow_arguments;
pub use names::{GitBranch, GitCommit, GitTransport, GitUrl};
pub use spec::{DEFAULT_POLL_INTERVAL, GitSourceSpec};
pub use unfinished::UnfinishedDeploys;

use super::access::{AccessRole, Account, AccountOrigin, RoleGrant};
use super::cluster::stack_limits::StackPermission;
use super::secret::Sensitive;
use super::{GitSourceId, Meta, Revision, Timestamp};

/// The maximum number of stacks that follow a git repository.
pub const MAX_GIT_SOURCES: usize = 200;
#[doc(hidden)]
#[deprecated(note = "use `MAX_GIT_SOURCES`")]
pub const GIT_SOURCES_MAX: usize = MAX_GIT_SOURCES;

/// The record that a stack follows a branch of a git repository. A stack has at most one.
#[derive(Clone, Debug, PartialEq)]
pub struct GitSource {
    /// The ID, which is derived from the name of the stack.
    pub id: GitSourceId,
    /// The timestamps and revisions. The spec revision changes with `spec` and `owner`.
    pub meta: Meta,
    /// The name of the stack, which need not have any service yet.
    pub stack: String,
    /// The repository, and the options with which its commits are deployed.
    pub spec: GitSourceSpec,
    /// The account that wrote the spec and must keep the right to do so. It is absent for root on a manager's socket, and
    /// for an admin of an identity provider.
    pub owner: Option<String>,
    /// The secret with which webhook requests are authenticated, if the webhook is enabled.
    pub webhook_secret: Option<Sensitive>,
    /// The progress of polling and deploying.
    pub status: GitSourceStatus,
}

/// The progress of polling a git repository and deploying its commits.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct GitSourceStatus {
    /// The reason why no new commit is deployed, if the git source is paused.
    pub paused: Option<GitPauseReason>,
    /// The number of the latest request to check the repository at once.
    pub requested_check: u64,
    /// The number of the latest request for which the check, and the deployment that it caused, have finished.
    pub completed_check: u64,
    /// The number of the latest request that deploys the branch's commit even if that commit was tried before.
    pub forced_check: u64,
    /// The user who has made that request.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub forced_by: String,
    /// The reason why the repository could not be read at the latest attempt.
    pub fetch_error: Option<String>,
    /// The deployment that has begun and has no outcome yet.
    pub running: Option<RunningGitDeploy>,
    /// The last lines that the running deployment has printed, as of a few seconds ago.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub running_output: String,
    /// The latest deployment that has an outcome.
    pub finished: Option<FinishedGitDeploy>,
    /// The commit of the latest successful deployment.
    pub deployed: Option<GitCommit>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum GitPauseReason {
    /// A user has paused the git source. A running deployment finishes.
    User,
    /// A user has rolled the stack back. A running deployment is cancelled.
    Rollback,
    /// The cluster was restored or recovered, so its state may predate a pause, a rollback or a removal.
    Restore,
}

/// The deployment of a commit that has begun. A new leader repeats it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RunningGitDeploy {
    pub commit: GitCommit,
    /// The Raft log index at which the deployment, or the first one that it has superseded, began. Services with a later
    /// spec revision were changed by them.
    pub since: u64,
    /// The number of the latest check request that the deployment answers.
    pub check: u64,
    /// Whether the commit is the one that the stack runs, and is deployed again to restore images that no node has.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_repair: bool,
}

/// The deployment of a commit that has succeeded or failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct FinishedGitDeploy {
    /// The commit that was deployed or tried.
    pub commit: GitCommit,
    /// The time at which the deployment ended.
    pub at: Timestamp,
    /// The reason why the deployment failed; absent if it succeeded.
    pub error: Option<String>,
    /// The last lines that the deployment printed.
    pub output: String,
    /// The permissions that the commit needs, and that the stack lacked.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub missing_permissions: BTreeSet<StackPermission>,
    /// The values and nodes that the commit needs, and that the cluster lacked.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub missing_inputs: BTreeSet<MissingInput>,
}

/// Something that a stack's files need, and that a user can supply without changing them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "Kind", content = "Name", rename_all = "kebab-case")]
pub enum MissingInput {
    /// A variable without which the files are invalid, as in `${NAME:?}`.
    RequiredVariable(String),
    /// A variable without a default. It reads as an empty string, so the deployment may have succeeded.
    UnsetVariable(String),
    /// The project's `.env` as an `env_file`, for which stored variables can stand in.
    EnvFile,
    /// An external secret, by its name within the stack.
    Secret(String),
    /// An external config, by its name within the stack.
    Config(String),
    /// A build node of this architecture.
    BuildNode(String),
}

impl GitSource {
    /// Returns the account with which commits are deployed: a deployer of this stack, whoever owns the git source.
    pub fn deployer_account(&self) -> Account {
        let stack = Some(self.stack.clone());
        Account {
            name: format!("git:{}", self.stack),
            grants: vec![RoleGrant { stack, ..RoleGrant::of(AccessRole::Deployer) }],
            origin: AccountOrigin::GitSource,
            ..Account::default()
        }
    }
}

impl GitSourceStatus {
    /// Asks the leader to check the repository at once.
    pub const fn request_check(&mut self) {
        self.requested_check += 1;
    }

    /// Asks the leader to deploy the branch's commit at once, even if that commit was tried before.
    pub const fn request_deploy(&mut self) {
        self.request_check();
        self.forced_check = self.requested_check;
    }

    /// Returns the user whose request the running deployment answers; `None` if polling or a webhook has caused it.
    pub fn requester(&self) -> Option<&str> {
        let answered = self.completed_check + 1..=self.running.as_ref()?.check;
        Some(self.forced_by.as_str())
            .filter(|it| !it.is_empty() && answered.contains(&self.forced_check))
    }

    /// Pauses the git source. Unless a user has asked for just that, a running deployment is cancelled.
    pub fn pause(&mut self, reason: GitPauseReason) {
        self.paused = Some(reason);
        if reason != GitPauseReason::User {
            self.end_running();
        }
    }

    /// Removes the running deployment with its output, and returns it.
    pub fn end_running(&mut self) -> Option<RunningGitDeploy> {
        self.running_output.clear();
        self.running.take()
    }

    /// Whether a requested check has not finished yet.
    pub const fn has_pending_check(&self) -> bool {
        self.requested_check > self.completed_check
    }

    /// Records the commit that the check with the given number found at the tip of the branch. A deployment begins unless
    /// that commit was the last one tried. `now` is the current Raft log index.
    pub fn record_tip(&mut self, commit: GitCommit, check: u64, now: Revision) {
        let is_forced = (self.completed_check + 1..=check).contains(&self.forced_check);
        let was_tried = self.finished.as_ref().is_some_and(|it| it.commit == commit);
        self.fetch_error = None;
        if was_tried && !is_forced {
            self.completed_check = self.completed_check.max(check);
        } else if self.paused.is_none() {
            self.running = Some(RunningGitDeploy { commit, since: now.0, check, is_repair: false });
        }
    }

    /// Like [`Self::record_tip`], for a stack that has lost images. Unless the tip is deployed, the commit that the stack
    /// runs is deployed again, and the check waits for that.
    pub fn record_tip_and_repair(&mut self, tip: GitCommit, check: u64, now: Revision) {
        let completed_check = self.completed_check;
        self.record_tip(tip, check, now);
        if let (None, None, Some(commit)) = (&self.running, self.paused, self.deployed.clone()) {
            self.completed_check = completed_check;
            self.running = Some(RunningGitDeploy { commit, since: now.0, check, is_repair: true });
        }
    }

    /// Records the tip of the branch during a deployment. Another commit supersedes the deployment, and answers its checks.
    pub fn record_tip_during_deploy(&mut self, tip: GitCommit, check: u64) {
        let Some(running) = self.running.as_mut().filter(|_| self.paused.is_none()) else { return };
        // A repair of an older commit runs while the tip is a commit that has failed.
        let has_failed =
            running.is_repair && self.finished.as_ref().is_some_and(|it| it.commit == tip);
        if running.commit != tip && !has_failed {
            *running =
                RunningGitDeploy { commit: tip, since: running.since, check, is_repair: false };
            self.running_output.clear();
            self.fetch_error = None;
        }
    }

    /// Records that the repository could not be read. A running deployment stays, so that it is repeated.
    pub fn record_fetch_error(&mut self, error: String, check: u64) {
        self.fetch_error = Some(error);
        if self.running.is_none() && self.forced_check > self.completed_check {
            // The forced deployment must still happen once the repository can be read.
            self.finished = None;
        }
        self.completed_check = self.completed_check.max(check);
    }

    pub fn record_outcome(&mut self, outcome: FinishedGitDeploy) {
        let Some(running) = self.end_running() else { return };
        if outcome.error.is_none() {
            self.deployed = Some(outcome.commit.clone());
        }
        self.completed_check = self.completed_check.max(running.check);
        self.fetch_error = None;
        // The failure of a newer commit stays, so that the commit keeps its alarm and is not tried again.
        if !running.is_repair || self.finished.as_ref().is_none_or(|it| it.commit == outcome.commit)
        {
            self.finished = Some(outcome);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commit(digit: &str) -> GitCommit {
        digit.repeat(40).parse().unwrap()
    }

    /// Polls a branch whose tip is a commit that fails, and returns whether the commit was tried.
    fn tries(status: &mut GitSourceStatus, digit: &str) -> bool {
        status.record_tip(commit(digit), status.requested_check, Revision(1));
        let is_tried = status.running.is_some();
        let (error, output) = (Some("bad".to_owned()), String::new());
        let at = Timestamp(0);
        status.record_outcome(FinishedGitDeploy {
            commit: commit(digit),
            at,
            error,
            output,
            missing_permissions: BTreeSet::new(),
            missing_inputs: BTreeSet::new(),
        });
        is_tried
    }

    #[test]
    fn a_commit_is_tried_once_unless_a_user_asks_again() {
        let mut status = GitSourceStatus::default();
        assert_eq!([tries(&mut status, "a"), tries(&mut status, "a")], [true, false]);
        status.request_check();
        assert!(!tries(&mut status, "a") && !status.has_pending_check());
        status.request_deploy();
        assert_eq!([tries(&mut status, "a"), tries(&mut status, "a")], [true, false]);
        assert!(tries(&mut status, "b") && status.deployed.is_none());
    }

    #[test]
    fn only_the_deployment_that_a_user_has_asked_for_has_a_requester() {
        let mut status =
            GitSourceStatus { forced_by: "anna".to_owned(), ..GitSourceStatus::default() };
        status.request_deploy();
        status.record_tip(commit("a"), status.requested_check, Revision(1));
        assert_eq!(status.requester(), Some("anna"));
        assert!(tries(&mut status, "a"));
        status.request_check();
        status.record_tip(commit("b"), status.requested_check, Revision(2));
        assert_eq!(status.requester(), None);
    }

    #[test]
    fn a_requested_deployment_outlasts_an_unreachable_repository() {
        let mut status = GitSourceStatus::default();
        assert!(tries(&mut status, "a"));
        status.request_deploy();
        status.record_fetch_error("refused".to_owned(), status.requested_check);
        assert!(!status.has_pending_check());
        assert!(tries(&mut status, "a") && status.fetch_error.is_none());
    }

    #[test]
    fn only_a_users_pause_lets_a_running_deployment_finish() {
        let mut status = GitSourceStatus::default();
        status.record_tip(commit("a"), 0, Revision(1));
        status.pause(GitPauseReason::User);
        assert!(status.running.is_some());
        status.pause(GitPauseReason::Rollback);
        assert!(status.running.is_none() && !tries(&mut status, "b"));
    }

    #[test]
    fn another_commit_supersedes_a_deployment_unless_the_source_is_paused() {
        let mut status = GitSourceStatus::default();
        status.record_tip(commit("a"), 1, Revision(7));
        let first = status.running.clone();
        status.record_tip_during_deploy(commit("a"), 2);
        assert_eq!(status.running, first);
        status.record_tip_during_deploy(commit("b"), 3);
        let second =
            Some(RunningGitDeploy { commit: commit("b"), since: 7, check: 3, is_repair: false });
        assert_eq!(status.running, second);
        status.pause(GitPauseReason::User);
        status.record_tip_during_deploy(commit("c"), 4);
        assert_eq!(status.running, second);
    }
}
