//! Authorization of git sources.
//!
//! The leader connects to the repository from its host's network. So, as with backup locations, a deployer may name only
//! repositories that an admin has allowed for the stack.

use std::sync::Arc;

use swarm_domain::GitSourceId;
use swarm_domain::access::{Account, AccountOrigin, Permission, stack_of};
use swarm_domain::cluster::stack_limits::flags_to_add;
use swarm_domain::git_source::GitSource;

use super::{AuthorizationResult, Authorizer};
use crate::State;

impl State {
    pub fn git_source(&self, stack: &str) -> Option<&Arc<GitSource>> {
        self.git_sources.values().find(|it| it.stack == stack)
    }

    /// Checks that the owner of a git source could still create it. Otherwise its repository is neither polled nor
    /// deployed.
    pub fn authorize_git_source_owner(&self, source: &GitSource) -> AuthorizationResult {
        let Some(name) = &source.owner else { return Ok(()) };
        let access = self.cluster.as_ref().and_then(|it| it.spec.access.as_ref());
        match access.and_then(|it| it.account(name).ok()) {
            None => Err(format!("the account {name} was removed")),
            Some(account) if account.disabled => Err(format!("the account {name} is disabled")),
            Some(account) if account.is_admin() => Ok(()),
            Some(account) => Authorizer { state: self, account, changes: &[] }.git_spec(source),
        }
    }
}

impl Authorizer<'_> {
    /// Authorizes a write of a git source. Any deployer of the stack may pause, resume and check it.
    pub(super) fn git_source(&self, new: &GitSource) -> AuthorizationResult {
        let old = self.state.git_sources.get(&new.id);
        if old.is_some_and(|old| (&old.spec, &old.owner) == (&new.spec, &new.owner)) {
            return controls_git_source(self.account, new);
        }
        if self.account.origin != AccountOrigin::Stored {
            return Err(format!(
                "{} is not an account of this cluster, so its rights cannot be checked at later deployments: follow the repository with an account of `swarm user ls`, or ask an admin",
                self.account.name
            ));
        }
        self.git_spec(new)
    }

    pub(super) fn git_source_removal(&self, id: GitSourceId) -> AuthorizationResult {
        let source = self.state.git_sources.get(&id);
        source.map_or(Ok(()), |source| controls_git_source(self.account, source))
    }

    fn git_spec(&self, source: &GitSource) -> AuthorizationResult {
        let GitSource { stack, spec, .. } = source;
        controls_git_source(self.account, source)?;
        let limits = self.state.cluster.as_ref().and_then(|it| it.spec.limits_of_stack(stack));
        let allowed = limits.map_or(&[][..], |it| &it.git_repositories);
        if !allowed.iter().any(|parent| spec.url.is_within(parent)) {
            let flags = flags_to_add("--git-repository", allowed, &spec.url.to_string());
            return Err(format!(
                "deployers of stack {stack} may not follow {0}: an admin can allow it with `swarm stack limit {stack} {flags}`",
                spec.url
            ));
        }
        let secret = spec.credentials.as_ref().and_then(|name| self.state.secrets_named(name));
        let Some(secret) = secret else { return Ok(()) };
        if stack_of(&secret.spec.labels) != stack {
            return Err(format!(
                "the secret {} does not belong to the stack {stack}: create a secret with the label com.docker.stack.namespace={stack}",
                secret.spec.name
            ));
        }
        self.check_git_credentials(secret)
    }
}

fn controls_git_source(account: &Account, source: &GitSource) -> AuthorizationResult {
    if account.origin == AccountOrigin::GitSource {
        return Err("a deployment from git may not change a git source".to_owned());
    }
    account.may_in_stack(Permission::Deploy, &source.stack).map_err(|denied| denied.to_string())
}
