//! The post-start and pre-stop hooks of a runner's task.

use std::sync::Arc;
use std::time::Duration;

use swarm_domain::container::hook::Hooks;
use swarm_domain::task::check_output::CheckFailure;
use swarm_domain::{TaskCondition, TaskState};
use swarm_runtime::{Container, ContainerPhase, Error, spec};

use super::TaskRunner;
use super::operations::grace_period;
use crate::runner::hooks::{self, LifecycleHookContainer};
use crate::step::ObservedContainer;
use crate::task_assignment::TaskAssignment;

const POST_START_TIMEOUT: Duration = Duration::from_secs(600);
/// How often to check that the container is still running while the hooks run.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The lifecycle hooks of a task, and which of them have run.
#[derive(Debug, Default)]
pub(super) struct TaskHooks {
    /// The post-start and pre-stop hooks in the task's spec; `None` until the spec has arrived from a manager.
    wanted: Option<Arc<Hooks>>,
    has_started: bool,
    has_stopped: bool,
    /// Why a post-start hook has failed; empty if none has.
    pub(super) failure: CheckFailure,
}

impl TaskRunner {
    fn hooks(&mut self, wanted: &TaskAssignment) -> Option<Arc<Hooks>> {
        let inputs = wanted.inputs.as_ref()?;
        // The labels were checked when the service was written.
        let read = || Arc::new(Hooks::of(&inputs.spec).unwrap_or_default());
        Some(Arc::clone(self.probes.hooks.wanted.get_or_insert_with(read)))
    }

    /// Whether post-start hooks still have to run. An agent that restarts meanwhile runs them again.
    pub(super) fn has_start_hooks(&mut self, wanted: &TaskAssignment) -> bool {
        let is_due = self.status.state < TaskState::Running && !self.probes.hooks.has_started;
        is_due && self.hooks(wanted).is_some_and(|hooks| !hooks.post_start.is_empty())
    }

    pub(super) async fn run_post_start_hooks(&mut self, wanted: &TaskAssignment) {
        let (Some(hooks), Some(container)) = (self.hooks(wanted), self.container.clone()) else {
            return;
        };
        let (context, mut ends) = (Arc::clone(&self.context), self.wanted.clone());
        let addr = wanted.inputs.as_ref().and_then(|it| spec::address(&it.task, &it.spec));
        let target = LifecycleHookContainer { id: &container.id, addr };
        let task = self.task;
        // A sleep or HTTP hook does not notice that the container has exited.
        let ended = async {
            loop {
                context.env.clock.sleep(POLL_INTERVAL).await;
                let found = context.runtime.inspect(task).await;
                if matches!(
                    found,
                    Ok(Container { phase: ContainerPhase::Exited { .. }, .. })
                        | Err(Error::Missing)
                ) {
                    return;
                }
            }
        };
        let done = tokio::select! {
            biased;
            _ = ends.wait_for(TaskAssignment::must_not_start) => return self.seen = ObservedContainer::Unknown,
            done = hooks::run(&context.env, &*context.runtime, target, &hooks.post_start, POST_START_TIMEOUT) => done,
            () = ended => return self.seen = ObservedContainer::Unknown,
        };
        self.probes.hooks.failure = match done {
            Ok(Ok(())) => return self.probes.hooks.has_started = true,
            Ok(Err(failure)) => failure,
            Err(error) => return self.handle_error(error).await,
        };
        let reason = format!("post-start hook: {}", self.probes.hooks.failure.reason);
        self.stop_serving(&TaskCondition::NotReady(&reason).to_string()).await;
        match context.runtime.stop(self.task, grace_period(wanted)).await {
            Ok(()) => {
                self.finish(TaskState::Failed, reason).await;
                self.seen = ObservedContainer::Unknown;
            }
            Err(error) => self.handle_error(error).await,
        }
    }

    /// Runs the pre-stop hooks of a running container. Returns what is left of the grace period.
    pub(super) async fn run_pre_stop_hooks(&mut self, wanted: &TaskAssignment) -> Option<Duration> {
        let grace = grace_period(wanted);
        let runs = matches!(self.seen, ObservedContainer::Present(ContainerPhase::Running(_)));
        let hooks = self.hooks(wanted).filter(|hooks| !hooks.pre_stop.is_empty());
        let (Some(limit), Some(hooks), Some(container)) = (grace, hooks, self.container.clone())
        else {
            return grace;
        };
        if !runs || wanted.is_paused || std::mem::replace(&mut self.probes.hooks.has_stopped, true)
        {
            return grace;
        }
        let context = Arc::clone(&self.context);
        let addr = wanted.inputs.as_ref().and_then(|it| spec::address(&it.task, &it.spec));
        let target = LifecycleHookContainer { id: &container.id, addr };
        Some(
            hooks::run_pre_stop(&context.env, &*context.runtime, target, &hooks.pre_stop, limit)
                .await,
        )
    }
}
