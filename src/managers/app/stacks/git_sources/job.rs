//! Git jobs: the work on a repository that the leader hands to a sandboxed process.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use swarm_domain::access::Account;
use swarm_domain::cluster::stack_limits::StackPermission;
use swarm_domain::git_source::{
    GitCommit, GitSource, GitSourceSpec, MissingInput, RunningGitDeploy, UnfinishedDeploys,
};
use swarm_domain::secret::Sensitive;
use swarm_state::State;

use super::output::GitDeployOutput;
use crate::Error;

/// Reads git repositories and deploys their commits. Dropping a future cancels its work.
pub trait GitJobRunner: Send + Sync {
    /// Returns the commit at the tip of the followed branch, or the reason why the repository cannot be read.
    fn resolve_tip<'a>(&'a self, remote: &'a GitRemote)
    -> BoxFuture<'a, Result<GitCommit, String>>;

    /// Fetches a commit and deploys it. An error is the reason why the repository cannot be read.
    fn deploy<'a>(
        &'a self,
        remote: &'a GitRemote,
        job: &'a GitDeployJob,
    ) -> BoxFuture<'a, Result<GitDeployOutcome, String>>;
}

/// A repository together with the credentials for reading it.
#[derive(Clone, Debug)]
pub struct GitRemote {
    pub spec: GitSourceSpec,
    /// The access token or the SSH private key.
    pub credentials: Option<Sensitive>,
}

/// One attempt at the running deployment of a git source.
#[derive(Clone, Debug)]
pub struct GitDeployJob {
    pub stack: String,
    pub deploy: RunningGitDeploy,
    /// The changes of earlier attempts, and of the deployments that this one has superseded.
    pub unfinished: UnfinishedDeploys,
    pub output: GitDeployOutput,
}

/// The outcome of deploying a commit that could be fetched.
#[derive(Clone, Debug)]
pub struct GitDeployOutcome {
    /// The commit that was deployed. It is a newer one if the server no longer offers the requested commit.
    pub commit: GitCommit,
    /// The reason why the deployment failed; absent if it succeeded.
    pub error: Option<String>,
    /// The values and nodes that the commit needs, and that the cluster lacked.
    pub missing_inputs: BTreeSet<MissingInput>,
    /// The permissions that the commit needs, and that the stack lacked.
    pub missing_permissions: BTreeSet<StackPermission>,
}

/// Returns the message for a secret with credentials that does not exist.
pub(super) fn missing_secret(name: &str) -> String {
    format!(
        "the secret {name} with the repository's credentials does not exist: create it with `swarm secret set {name} FILE`"
    )
}

impl GitRemote {
    /// Returns the repository of a git source with the content of its secret.
    pub fn of(state: &State, source: &GitSource) -> Result<Self, String> {
        let read = |name: &String| {
            state.secrets_named(name).map(|it| it.data.clone()).ok_or_else(|| missing_secret(name))
        };
        let credentials = source.spec.credentials.as_ref().map(read).transpose()?;
        Ok(Self { spec: source.spec.clone(), credentials })
    }
}

impl GitDeployJob {
    /// Returns the next attempt at a running deployment.
    pub fn of(state: &State, source: &GitSource, deploy: &RunningGitDeploy) -> Self {
        let (stack, author) = (source.stack.as_str(), source.deployer_account().name);
        let history = state.stack_named(stack).map(|it| it.deploys.as_slice()).unwrap_or_default();
        let mut unfinished = UnfinishedDeploys::from_history(history, &author, &deploy.commit);
        let changed = state.user_services().filter(|service| {
            service.meta.spec_revision.0 > deploy.since
                && state.stack_of_service(service.id) == stack
        });
        unfinished.changed_services.extend(changed.map(|service| service.name.clone()));
        Self {
            stack: stack.to_owned(),
            deploy: deploy.clone(),
            unfinished,
            output: GitDeployOutput::default(),
        }
    }

    /// Returns the account with which this job makes API requests. Fails once the deployment has been cancelled, or the owner
    /// of the git source has lost the right to it.
    pub fn account(&self, state: &State) -> Result<Account, Error> {
        let is_current = |source: &&std::sync::Arc<GitSource>| {
            source.status.running.as_ref() == Some(&self.deploy)
                && state.authorize_git_source_owner(source).is_ok()
        };
        let source = state.git_source(&self.stack).filter(is_current);
        source.map(|it| it.deployer_account()).ok_or_else(|| {
            Error::forbidden(format!(
                "the deployment of stack {} from git was cancelled",
                self.stack
            ))
        })
    }
}
