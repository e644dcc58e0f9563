//! Keeps the history of stacks: decides the outcome of deployments without a client, and records the
//! changes that were made without a deployment. While nothing changes, it does nothing.
//!
//! The history of a stack that `docker stack deploy` has created begins with an entry 1, marked as taken over.
//!
//! A stack's object is written at its first change, not at an upgrade, since the leader still has the state from before that
//! change.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_app::App;
use swarm_app::services::task_output::last_lines;
use swarm_app::stacks::stack_history::decisions::{self, TaskOutput};
use swarm_app::stacks::stack_history::edit_history;
use swarm_domain::Timestamp;
use swarm_domain::access::stack_of;
use swarm_domain::stack::DeployOutcome;
use swarm_raft::Store;
use swarm_state::{StackHistoryEdit, State, View};

use crate::periodic::repeat_while_leading;

/// The minimum time between two looks at the cluster state.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a stack must stay unchanged before its changes are recorded, so that the requests of one `docker stack
/// deploy` become one entry.
const DEBOUNCE_PERIOD: Duration = Duration::from_secs(10);
/// The longest time for which further changes of a stack can postpone the recording of earlier ones.
const MAX_DEBOUNCE_DELAY: Duration = Duration::from_secs(60);

/// A stack whose changes have not been compared with its history yet.
struct ChangedStack {
    /// The cluster state before the first of the changes.
    before: View,
    first_change: Timestamp,
    last_change: Timestamp,
}

impl ChangedStack {
    fn is_due(&self, now: Timestamp) -> bool {
        now.since(self.last_change) >= DEBOUNCE_PERIOD
            || now.since(self.first_change) >= MAX_DEBOUNCE_DELAY
    }
}

/// Maintains the history of all stacks while this node is the leader.
pub(crate) async fn run(app: App) {
    repeat_while_leading(&app, POLL_INTERVAL, |store| watch_stacks(&app, store)).await;
}

async fn watch_stacks(app: &App, store: Store) {
    let mut views = store.watch();
    let mut seen = views.borrow_and_update().clone();
    let mut changed = BTreeMap::new();
    // The previous leader may have left changes unrecorded.
    let with_history = seen.stacks.values().filter(|it| !it.deploys.is_empty());
    let mut names: BTreeSet<String> = with_history.map(|it| it.name.clone()).collect();
    loop {
        let view = views.borrow_and_update().clone();
        let now = app.env.clock.now().max(view.clock);
        names.extend(changed_stacks(&seen, &view));
        for name in std::mem::take(&mut names) {
            let first =
                || ChangedStack { before: seen.clone(), first_change: now, last_change: now };
            changed.entry(name).or_insert_with(first).last_change = now;
        }
        seen = view;
        let running = running_stacks(&seen);
        let is_due = |(name, stack): &(&String, &ChangedStack)| {
            stack.is_due(now) && !running.contains(*name)
        };
        let due: Vec<String> =
            changed.iter().filter(is_due).map(|(name, _)| name.clone()).collect();
        for name in &running {
            let output = output_of_failed_task(app, &seen, name, now).await;
            maintain(app, &seen, name, |edit, now| decisions::settle(edit, &output, now)).await;
        }
        for name in &due {
            let Some(ChangedStack { before, .. }) = changed.remove(name) else { continue };
            maintain(app, &seen, name, |edit, _| {
                if decisions::running(edit).is_none() {
                    decisions::record_external_changes(edit, &before);
                }
            })
            .await;
        }
        if changed.is_empty() && running.is_empty() && views.changed().await.is_err() {
            return;
        }
        app.env.clock.sleep(POLL_INTERVAL).await;
    }
}

/// Reads the last lines of the task that fails a deployment without a client, if there is one.
async fn output_of_failed_task(app: &App, view: &View, stack: &str, now: Timestamp) -> TaskOutput {
    let task = decisions::failed_task(&StackHistoryEdit::new(view, stack), now);
    let Some((task, dispatcher)) = task.zip(app.dispatcher().ok()) else {
        return TaskOutput::new();
    };
    [(task, last_lines(&app.env, view, &dispatcher.logs(), task).await)].into()
}

/// Commits a decision about the history of a stack, if the decision changes it in this manager's own cluster state.
async fn maintain(
    app: &App,
    view: &View,
    stack: &str,
    decide: impl Fn(&mut StackHistoryEdit<'_>, Timestamp) + Send + Sync,
) {
    // A new leader looks at all stacks, and most of them need no request.
    tokio::task::yield_now().await;
    let now = app.env.clock.now().max(view.clock);
    let mut trial = StackHistoryEdit::new(view, stack);
    decide(&mut trial, now);
    if trial.into_commands(now).is_empty() {
        return;
    }
    let committed = edit_history(app, stack, |edit, now| {
        decide(edit, now);
        Ok(())
    });
    if let Err(error) = committed.await {
        tracing::debug!(stack, %error, "cannot update the history of a stack");
    }
}

/// Returns the names of the stacks whose newest deployment is running.
fn running_stacks(state: &State) -> BTreeSet<String> {
    let running = state.stacks.values().filter(|stack| {
        stack.deploys.last().is_some_and(|it| it.outcome == DeployOutcome::Running)
    });
    running.map(|it| it.name.clone()).collect()
}

/// Returns the names of the stacks in which a service's spec has changed, or from which an object was removed. What the
/// system records about a service, such as the autoscaler's replica count, is not a change.
fn changed_stacks(before: &State, after: &State) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for id in before.services.differences(&after.services) {
        let revision = |state: &State| state.service(*id).map(|it| it.meta.spec_revision);
        if revision(before) != revision(after) {
            names.extend([before.stack_of_service(*id), after.stack_of_service(*id)]);
        }
    }
    for id in before.networks.differences(&after.networks) {
        let removed = before.networks.get(id).filter(|_| after.networks.get(id).is_none());
        names.extend(removed.map(|it| stack_of(&it.labels)));
    }
    for id in before.secrets.differences(&after.secrets) {
        names.extend(before.secrets.get(id).map(|it| stack_of(&it.spec.labels)));
    }
    for id in before.configs.differences(&after.configs) {
        names.extend(before.configs.get(id).map(|it| stack_of(&it.spec.labels)));
    }
    names.into_iter().filter(|name| !name.is_empty()).map(str::to_owned).collect()
}
