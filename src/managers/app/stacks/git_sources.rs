//! The use cases of stacks that follow a git repository. `poller` is the leader's part.

pub mod job;
pub mod output;
pub mod webhook;

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_domain::access::{AccountOrigin, check_name};
use swarm_domain::cluster::stack_limits::StackPermission;
use swarm_domain::git_source::{
    GitPauseReason, GitSource, GitSourceSpec, GitSourceStatus, MAX_GIT_SOURCES, follow_arguments,
};
use swarm_domain::secret::masking::HIDDEN;
use swarm_domain::{Format, GitSourceId, Meta};
use swarm_env::crypto;
use swarm_state::{Change, Object, ObjectKey, Precondition, State};

use crate::admission_webhooks::edit_cluster;
use crate::{App, Caller, ChangeOrigin, Error};

/// Whether a requested check deploys a commit that was tried before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GitCheckKind {
    /// Only a new commit is deployed.
    NewCommit,
    /// The branch's commit is deployed in any case.
    Forced,
}

pub fn find<'a>(state: &'a State, stack: &str) -> Result<&'a Arc<GitSource>, Error> {
    state.git_source(stack).ok_or_else(|| {
        Error::missing(format!(
            "stack {stack} follows no git repository: see `swarm stack git ls`, or run `swarm stack follow {stack} URL`"
        ))
    })
}

/// Makes a stack follow a repository, or replaces its settings, which supersedes a running deployment. Returns the number of
/// the check that deploys the branch.
pub async fn follow(
    app: &App,
    by: &ChangeOrigin,
    stack: &str,
    spec: GitSourceSpec,
) -> Result<u64, Error> {
    check_name("stack", stack).map_err(Error::invalid)?;
    let owner = match &by.caller {
        Caller::Account(it) if it.origin == AccountOrigin::Stored => Some(it.name.clone()),
        Caller::Account(_) | Caller::Root | Caller::Anonymous => None,
    };
    let mut id = [0; 16];
    id.copy_from_slice(&crypto::digest(stack.as_bytes())[..16]);
    let mut check = 0;
    app.change(by, |read| {
        let view = &read.view;
        let old = view.git_source(stack);
        let own = old.filter(|it| by.caller.is_admin() || owner.is_some() && it.owner == owner);
        let spec = with_hidden_values(spec.clone(), own.map(|it| &it.spec))?;
        spec.check().map_err(Error::invalid)?;
        if let Some(name) = spec.credentials.as_ref().filter(|it| view.secrets_named(it).is_none()) {
            return Err(Error::missing(job::missing_secret(name)));
        }
        if old.is_none() && view.git_sources.len() >= MAX_GIT_SOURCES {
            return Err(Error::invalid(format!(
                "{MAX_GIT_SOURCES} stacks already follow a repository, which is the limit: run `swarm stack unfollow STACK` for one of them"
            )));
        }
        let mut status = old.map_or_else(GitSourceStatus::default, |it| it.status.clone());
        (status.paused, status.fetch_error) = (None, None);
        status.end_running();
        request_deploy(view, by, &mut status);
        check = status.requested_check;
        let source = GitSource {
            id: GitSourceId::from_bytes(id),
            meta: Meta::default(),
            stack: stack.to_owned(),
            spec,
            owner: owner.clone(),
            webhook_secret: old.and_then(|it| it.webhook_secret.clone()),
            status,
        };
        let expect = old.map_or(Precondition::Absent, |it| Precondition::At(it.meta.revision));
        Ok(vec![Change::Put { object: Object::GitSource(Arc::new(source)), expect }])
    })
    .await?;
    Ok(check)
}

/// Replaces the values that the API has hidden with those of `stored`, so that a client can send back a spec that it has read.
fn with_hidden_values(
    mut spec: GitSourceSpec,
    stored: Option<&GitSourceSpec>,
) -> Result<GitSourceSpec, Error> {
    let unknown = |name: &str| {
        Error::invalid(format!(
            "the value for {name} is hidden: only an admin or the account that has stored it can keep it"
        ))
    };
    for (name, value) in spec.variables.iter_mut().filter(|it| it.1.as_str() == HIDDEN) {
        value
            .clone_from(stored.and_then(|it| it.variables.get(name)).ok_or_else(|| unknown(name))?);
    }
    for (host, auth) in spec.registry_auth.iter_mut().filter(|it| it.1.expose() == HIDDEN) {
        auth.clone_from(
            stored.and_then(|it| it.registry_auth.get(host)).ok_or_else(|| unknown(host))?,
        );
    }
    Ok(spec)
}

/// Stops following the repository, and cancels a running deployment. The stack's services stay.
pub async fn unfollow(app: &App, by: &ChangeOrigin, stack: &str) -> Result<(), Error> {
    app.change(by, |read| {
        let key = ObjectKey::GitSource(find(&read.view, stack)?.id);
        Ok(vec![Change::Delete { key, expect: Precondition::Any }])
    })
    .await
}

/// Stops deploying new commits until the git source is resumed.
pub async fn pause(
    app: &App,
    by: &ChangeOrigin,
    stack: &str,
    reason: GitPauseReason,
) -> Result<(), Error> {
    edit(app, by, stack, |_, source| {
        source.status.pause(reason);
        Ok(())
    })
    .await
    .map(drop)
}

/// Ends a pause. Returns the number of the check that deploys the branch's commit.
pub async fn resume(app: &App, by: &ChangeOrigin, stack: &str) -> Result<u64, Error> {
    let resumed = edit(app, by, stack, |state, source| {
        require_owner(state, source)?;
        match source.status.paused.take() {
            // The stack no longer runs the commit that was deployed last.
            Some(GitPauseReason::Rollback | GitPauseReason::Restore) => {
                request_deploy(state, by, &mut source.status);
            }
            Some(GitPauseReason::User) | None => source.status.request_check(),
        }
        Ok(())
    });
    Ok(resumed.await?.status.requested_check)
}

/// Makes the leader check the repository at once. Returns the number of that check.
pub async fn check(
    app: &App,
    by: &ChangeOrigin,
    stack: &str,
    kind: GitCheckKind,
) -> Result<u64, Error> {
    let requested = edit(app, by, stack, |state, source| {
        require_active(state, source)?;
        match kind {
            GitCheckKind::NewCommit => source.status.request_check(),
            GitCheckKind::Forced => request_deploy(state, by, &mut source.status),
        }
        Ok(())
    });
    Ok(requested.await?.status.requested_check)
}

/// Adds permissions to the limits of a stack, and deploys its branch again. Returns the number of that check.
pub async fn allow(
    app: &App,
    by: &ChangeOrigin,
    stack: &str,
    permissions: &BTreeSet<StackPermission>,
) -> Result<u64, Error> {
    permissions.iter().try_for_each(StackPermission::check).map_err(Error::invalid)?;
    let mut check = 0;
    app.change(by, |read| {
        let view = &read.view;
        let mut source = GitSource::clone(find(view, stack)?);
        require_active(view, &source)?;
        request_deploy(view, by, &mut source.status);
        check = source.status.requested_check;
        let mut changes = edit_cluster(view, |spec| {
            spec.set_stack_limits(view.stack_limits(stack).with_permissions(permissions));
            Ok(())
        })?;
        let expect = Precondition::At(source.meta.revision);
        changes.push(Change::Put { object: Object::GitSource(Arc::new(source)), expect });
        Ok(changes)
    })
    .await?;
    Ok(check)
}

/// Asks the leader to deploy the branch's commit, and notes for the stack's history who has asked.
fn request_deploy(state: &State, by: &ChangeOrigin, status: &mut GitSourceStatus) {
    status.request_deploy();
    if state.format().has(Format::GIT_REQUESTERS) {
        by.author().clone_into(&mut status.forced_by);
    }
}

fn require_active(state: &State, source: &GitSource) -> Result<(), Error> {
    require_owner(state, source)?;
    let stack = &source.stack;
    if source.status.paused.is_some() {
        return Err(Error::conflict(format!(
            "stack {stack} is paused: run `swarm stack git resume {stack}`"
        )));
    }
    Ok(())
}

fn require_owner(state: &State, source: &GitSource) -> Result<(), Error> {
    state.authorize_git_source_owner(source).map_err(|reason| {
        Error::conflict(format!(
            "the owner of the git source of stack {0} has lost the right to it ({reason}): run `swarm stack follow {1}` with another account",
 source.stack, follow_arguments(&source.stack, &source.spec)
        ))
    })
}

/// Changes the git source of a stack, and returns the result. Nothing is written if `change` changes nothing.
pub async fn edit(
    app: &App,
    by: &ChangeOrigin,
    stack: &str,
    change: impl Fn(&State, &mut GitSource) -> Result<(), Error> + Sync,
) -> Result<Arc<GitSource>, Error> {
    let mut result = None;
    app.change(by, |read| {
        let old = find(&read.view, stack)?;
        let mut new = (**old).clone();
        change(&read.view, &mut new)?;
        let new = Arc::clone(result.insert(Arc::new(new)));
        let expect = Precondition::At(old.meta.revision);
        let put = (new != *old).then_some(Change::Put { object: Object::GitSource(new), expect });
        Ok(put.into_iter().collect())
    })
    .await?;
    result.ok_or_else(Error::no_leader)
}
