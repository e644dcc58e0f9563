//! The alarms for stacks that follow a git repository.

use swarm_domain::git_source::{GitPauseReason, GitSource, follow_arguments};
use swarm_state::State;

use super::alarm::{Alarm, AlarmName};

pub fn alarms(state: &State) -> impl Iterator<Item = Alarm> {
    state.git_sources.values().filter_map(|source| {
        let (name, text) = condition(state, source)?;
        Some(Alarm { name, subject: source.stack.clone(), text })
    })
}

pub(super) fn condition(state: &State, source: &GitSource) -> Option<(AlarmName, String)> {
    let GitSource { stack, spec, status, .. } = source;
    let url = &spec.url;
    match status.paused {
        Some(GitPauseReason::User | GitPauseReason::Rollback) => return None,
        Some(GitPauseReason::Restore) => {
            let text = format!(
                "this stack has not followed {url} since the cluster was restored or recovered: run `swarm stack git resume {stack}` to deploy the newest commit, or `swarm stack unfollow {stack}`"
            );
            return Some((AlarmName::GitSuspended, text));
        }
        None => {}
    }
    if let Err(reason) = state.authorize_git_source_owner(source) {
        let text = format!(
            "this stack no longer follows {url}, because its owner has lost the right to it ({reason}): run `swarm stack follow {}` with another account, or `swarm stack unfollow {stack}`",
            follow_arguments(stack, spec)
        );
        return Some((AlarmName::GitSuspended, text));
    }
    if let Some(error) = &status.fetch_error {
        let text = format!(
            "the leader cannot read {url}, and keeps trying: {error}; check the server and the credentials, then run `swarm stack git check {stack}`"
        );
        return Some((AlarmName::GitUnreachable, text));
    }
    // The error may quote the repository's files, and alarms reach viewers, events and logs.
    let failed = status.finished.as_ref().filter(|it| it.error.is_some())?;
    let text = format!(
        "commit {} was not deployed: `swarm stack git inspect {stack}` shows the stack's deployers why; push a fix, or try it again with `swarm stack git check --force {stack}`",
        failed.commit.short()
    );
    Some((AlarmName::GitDeployFailed, text))
}
