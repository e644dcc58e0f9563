//! Runs one task: gets the next operation from `step`, performs it and reports the result. The runner itself decides only
//! how to handle errors.
//!
//! A runner waits until the manager's goal changes, the engine signals an event, or its own operation ends; it polls only
//! where the engine sends no event (`HEALTH_POLL_INTERVAL`). Transient errors are retried with backoff: indefinitely
//! while the engine is unreachable, `MAX_ATTEMPTS` times while it returns errors.

mod api_socket;
mod at_most_once;
mod auxiliary_containers;
mod boot;
mod check_output;
mod cluster_volumes;
mod drain;
mod forced_stop;
pub(crate) mod hooks;
mod image_mounts;
mod lifecycle_hooks;
mod lost_engine;
mod operations;
mod policy_check;
mod prerequisites;
pub(crate) mod probe;
mod probes;
mod restart_delay;
mod slow_operations;
mod start_queue;
mod status;
mod user_pause;
mod volume_lease;
mod volumes;

use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::cluster::timing::Timing;
use swarm_domain::task::condition::TaskCondition;
use swarm_domain::{TaskId, TaskState, TaskStatus};
use swarm_env::{AsyncTaskScope, Env, ExponentialBackoff, InjectedBug, Instant};
use swarm_runtime::{Container, DesiredBridgeNetwork, Error, Runtime};
use tokio::sync::{Notify, Semaphore, watch};

use self::probe::StartupAndLivenessState;
use super::channels::RunnerInputs;
use super::mounts::files::TaskFiles;
use super::mounts::image_mounts::ImageMountStore;
use super::node_policy::NodeAdmissionPolicyEnforcer;
use super::step::{
    DesiredTaskState, MissingContainerPrerequisite, ObservedContainer, TaskReconcileInput,
    TaskRunnerOperation, TaskTrafficState, step,
};
use crate::task_assignment::{TaskAssignment, TaskRunnerInputs};

/// Number of consecutive transient engine errors after which the task fails.
const MAX_ATTEMPTS: u32 = 6;
/// The backoff before a failed operation on a task's container is retried.
const BACK_OFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(100), MAX_BACKOFF);
const MAX_BACKOFF: Duration = Duration::from_secs(3);
/// How often to inspect a task whose health check is in the state `starting`. The engine sends no event for a check that fails
/// in that state. It also marks a container as unhealthy right after a pause, and sends none when later checks confirm that.
const HEALTH_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long the task's files (secrets, configs, `resolv.conf`) are kept after its container has exited. A manual `docker
/// restart` starts the container again a moment later, and the engine refuses to start it without these files.
const FILE_RETENTION: Duration = Duration::from_secs(2);
/// Docker's error text for a container that a user removed.
const DESTROYED: &str = "dockerexec: container destroyed";

/// Resources that all task runners on this node share. A task runner manages the containers of one task.
#[derive(Debug)]
pub(super) struct TaskRunnerContext {
    pub(super) env: Env,
    pub(super) channels: Arc<RunnerInputs>,
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) images: super::blobs::ClusterImageFetcher,
    pub(super) files: TaskFiles,
    pub(super) image_mounts: ImageMountStore,
    pub(super) node: swarm_domain::NodeId,
    pub(super) node_policy: NodeAdmissionPolicyEnforcer,
    pub(super) node_socket: std::path::PathBuf,
    pub(super) timing: Timing,
    /// Semaphore that limits how many containers are created or started concurrently; more at a time would only be
    /// slower.
    pub(super) start_permits: Semaphore,
    /// Semaphore that limits how many containers are inspected or removed concurrently.
    pub(super) operation_permits: Semaphore,
    pub(super) scope: AsyncTaskScope,
}

/// Drives the containers of one task to the desired state.
#[derive(Debug)]
pub(super) struct TaskRunner {
    context: Arc<TaskRunnerContext>,
    task: TaskId,
    wanted: watch::Receiver<TaskAssignment>,
    hint: Arc<Notify>,
    status: TaskStatus,
    seen: ObservedContainer,
    /// The first state of the container that this runner has known.
    first_seen: ObservedContainer,
    container: Option<Container>,
    /// The networks that the task had when its secret, config and `resolv.conf` files were written; `None` if these files
    /// are not written yet.
    files: Option<Vec<DesiredBridgeNetwork>>,
    image_missing: bool,
    /// Since when the engine refuses one of the task's networks.
    network_refused_at: Option<Instant>,
    pulls: operations::ImagePullAttempts,
    drained: bool,
    network_interface: forced_stop::NetworkInterfaceState,
    fencing: at_most_once::TaskFencing,
    probes: probes::TaskProbes,
    /// When the task's time limit ends, once its container runs.
    time_limit_end: Option<Instant>,
    sidecar_restart: auxiliary_containers::SidecarRestartBackoff,
    /// The stop grace period, if the container needed all of it to stop.
    exhausted_grace: Option<Duration>,
    due_at: Option<Instant>,
    /// Whether the engine failed to pull the task's image or to create its container. Only attempts made ahead of time,
    /// during the task's restart delay, count.
    refused: bool,
    /// The time at which the agent noticed that the task's container had exited, if the engine was unreachable at that
    /// time.
    ended_by: Option<Instant>,
    attempts: u32,
    back_off: ExponentialBackoff,
}

/// Whether the task runner's loop continues or exits.
#[derive(PartialEq, Eq)]
enum RunnerLoopControl {
    Continue,
    Exit,
}

impl TaskRunner {
    /// Creates the runner of a task from the task's last status and the known state of its
    /// container.
    pub(super) fn new(
        context: Arc<TaskRunnerContext>,
        task: TaskId,
        wanted: watch::Receiver<TaskAssignment>,
        hint: Arc<Notify>,
        status: TaskStatus,
        seen: ObservedContainer,
    ) -> Self {
        Self {
            context,
            task,
            wanted,
            hint,
            status,
            seen,
            first_seen: seen,
            container: None,
            files: None,
            image_missing: false,
            network_refused_at: None,
            pulls: operations::ImagePullAttempts::default(),
            drained: false,
            network_interface: forced_stop::NetworkInterfaceState::Present,
            fencing: at_most_once::TaskFencing::default(),
            probes: probes::TaskProbes::default(),
            time_limit_end: None,
            sidecar_restart: auxiliary_containers::SidecarRestartBackoff::default(),
            exhausted_grace: None,
            due_at: None,
            refused: false,
            ended_by: None,
            attempts: 0,
            back_off: BACK_OFF,
        }
    }

    /// Runs the task until it is no longer assigned to this node and its containers and files are removed.
    pub(super) async fn run(mut self) {
        loop {
            let mut wanted = self.wanted.borrow_and_update().clone();
            self.apply_fencing(&mut wanted);
            if !self.enforce_lease(&mut wanted).await {
                continue;
            }
            self.publish_local(&wanted);
            if self.first_seen == ObservedContainer::Unknown {
                self.first_seen = self.seen;
            }
            let operation = step(&self.facts(&wanted));
            tracing::trace!(task.id = %self.task, ?operation, "step");
            let exit = self.exit_without_engine();
            let is_leased = self.is_leased(&wanted);
            let expiry = volume_lease::expiry(self.wanted.clone());
            let stop_request =
                volume_lease::stop_request(self.wanted.clone(), wanted.requested_stop());
            tokio::select! {
                biased;
                () = expiry, if is_leased => {}
                () = stop_request, if wanted.is_once() => {}
                control = self.perform(operation, &wanted) => if control == RunnerLoopControl::Exit { break },
                error = exit => self.report_vanished(error).await,
            }
        }
        self.context.channels.tasks.forget(self.task);
        tracing::debug!(task.id = %self.task, "task runner finished");
    }

    fn facts(&mut self, wanted: &TaskAssignment) -> TaskReconcileInput {
        self.update_probes(wanted);
        let (auxiliary, has_running_auxiliary) = self.auxiliary_action(wanted);
        TaskReconcileInput {
            goal: wanted.goal,
            state: self.status.state,
            seen: self.seen,
            blocker: self.blocker(wanted),
            start_gate: self.start_gate(wanted),
            traffic: self.traffic(wanted),
            pause_change: self.pause_change(wanted),
            probe_stage: match self.forced_stop_errors(wanted) {
                Some(_) => StartupAndLivenessState::Failed,
                None => self.probes.status.stage,
            },
            has_hooks: self.has_start_hooks(wanted),
            has_probe_update: self.has_probe_update(),
            auxiliary,
            has_running_auxiliary,
        }
    }

    fn blocker(&self, wanted: &TaskAssignment) -> Option<MissingContainerPrerequisite> {
        let Some(inputs) = &wanted.inputs else {
            return Some(MissingContainerPrerequisite::Inputs);
        };
        let networks = match self.networks(inputs) {
            Ok(networks) => networks,
            Err(NetworkNotReady) => return Some(MissingContainerPrerequisite::Network),
        };
        if self.files.as_ref() != Some(&networks) {
            return Some(MissingContainerPrerequisite::Files);
        }
        self.image_missing.then_some(MissingContainerPrerequisite::Image)
    }

    /// The engine's networks of the task, or an error if one of them is not ready.
    fn networks(
        &self,
        inputs: &TaskRunnerInputs,
    ) -> Result<Vec<DesiredBridgeNetwork>, NetworkNotReady> {
        let set = Arc::clone(&self.context.channels.assignments.set.borrow());
        let networks = self.context.channels.network.status.borrow();
        let ready =
            |id| networks.joinable(id, &set, self.context.node).cloned().ok_or(NetworkNotReady);
        inputs.networks().map(ready).collect()
    }

    fn traffic(&self, wanted: &TaskAssignment) -> TaskTrafficState {
        let joined = wanted.inputs.as_ref().is_some_and(|all| all.networks().next().is_some());
        if joined && !self.drained && self.status.state == TaskState::Running {
            TaskTrafficState::Possible
        } else {
            TaskTrafficState::None
        }
    }

    async fn perform(
        &mut self,
        operation: TaskRunnerOperation,
        wanted: &TaskAssignment,
    ) -> RunnerLoopControl {
        match operation {
            TaskRunnerOperation::Inspect => self.inspect().await,
            TaskRunnerOperation::Report(state) => self.report_state(state).await,
            TaskRunnerOperation::Await(blocker) => self.wait_for(blocker).await,
            TaskRunnerOperation::WriteFiles => self.write_files(wanted).await,
            TaskRunnerOperation::Pull => self.pull(wanted).await,
            TaskRunnerOperation::Create => self.create(wanted).await,
            TaskRunnerOperation::AwaitRestartDelay => self.wait_for_restart_delay().await,
            TaskRunnerOperation::Start => self.start(wanted, None).await,
            TaskRunnerOperation::StartAuxiliary(index) => self.start(wanted, Some(index)).await,
            TaskRunnerOperation::RestartSidecar(index) => {
                return self.restart_sidecar(index, wanted).await;
            }
            TaskRunnerOperation::StopAuxiliaries => self.stop_auxiliaries(wanted).await,
            TaskRunnerOperation::Fail(index) => self.fail(index, wanted).await,
            TaskRunnerOperation::AwaitEvent => return self.wait_for_event().await,
            TaskRunnerOperation::SetPaused(motion) => self.set_paused(motion).await,
            // The container was unhealthy when it exited: a previous agent process was about to stop it.
            TaskRunnerOperation::Ended { code, unhealthy: true, .. } => {
                self.report_exit(code, Some(&TaskCondition::Unhealthy.to_string())).await;
            }
            TaskRunnerOperation::Ended { code, oom_killed, .. } => {
                // The kernel may have killed a child process while the task itself succeeded.
                let cause = (oom_killed && code != 0).then(|| "OOM killed".to_owned());
                let cause = cause.or_else(|| probes::unreported_liveness_failure(&self.status));
                self.report_exit(code, cause.as_deref()).await;
            }
            TaskRunnerOperation::Destroyed => {
                self.finish(TaskState::Failed, DESTROYED.to_owned()).await
            }
            TaskRunnerOperation::ReportProbeStatus => self.report_probe_status().await,
            TaskRunnerOperation::RunHooks => self.run_post_start_hooks(wanted).await,
            TaskRunnerOperation::StopUnhealthy => self.stop_unhealthy(wanted).await,
            TaskRunnerOperation::Drain => {
                let TaskRunnerContext { channels, env, timing, .. } = &*self.context;
                // A task that runs at most once does not wait for the end of long requests.
                let inputs = wanted.inputs.as_ref().filter(|_| !wanted.is_once());
                let service = inputs.map(|it| it.task.service).unwrap_or_default();
                drain::wait(channels, env, timing, service).await;
                self.drained = true;
            }
            TaskRunnerOperation::Stop
                if self.context.env.faults.has(InjectedBug::ShutdownTooEarly) =>
            {
                self.report_state(TaskState::Shutdown).await;
                self.context.env.clock.sleep(MAX_BACKOFF).await;
                self.stop(wanted).await;
            }
            TaskRunnerOperation::Stop => self.stop(wanted).await,
            TaskRunnerOperation::Remove => self.remove().await,
            TaskRunnerOperation::Idle => {
                let context = Arc::clone(&self.context);
                if self.files.is_some()
                    && matches!(self.seen, ObservedContainer::Present(_))
                    && let Ok(flow) =
                        context.env.clock.timeout(FILE_RETENTION, self.wait_for_event()).await
                {
                    return flow;
                }
                self.remove_files().await;
                return self.wait_for_event().await;
            }
            TaskRunnerOperation::Forget => {
                self.remove_files().await;
                self.release_mounted_images().await;
                return RunnerLoopControl::Exit;
            }
        }
        RunnerLoopControl::Continue
    }

    fn reset_retries(&mut self) {
        self.attempts = 0;
        self.back_off.reset();
    }

    /// Handles an error of an operation on the task's container: retries the operation, inspects the container again, or
    /// ends the task.
    async fn handle_error(&mut self, error: Error) {
        let is_wanted =
            self.wanted.borrow().goal <= DesiredTaskState::Run && !self.fencing.is_fenced;
        let (running, text) = (is_wanted && !self.status.state.is_terminal(), error.to_string());
        if error.is_lost_network() {
            self.context.channels.network.lost_networks.send_modify(|count| *count += 1);
        }
        match error {
            Error::Missing => self.seen = ObservedContainer::Unknown,
            Error::NoImage(_) => self.image_missing = true,
            Error::PortInUse(_) if running => self.finish(TaskState::Rejected, text).await,
            Error::Permanent(_) if running && self.is_in_restart_delay() => {
                self.retry_preparation(text).await
            }
            Error::Permanent(_) if running => self.fail_or_reject(text).await,
            Error::Transient(_) if running && self.attempts + 1 >= MAX_ATTEMPTS => {
                self.fail_or_reject(text).await;
            }
            Error::Transient(_) | Error::Permanent(_) | Error::PortInUse(_) => {
                self.attempts += 1;
                self.retry_later(text).await;
            }
            Error::Unreachable(_) | Error::DeviceInUse(_) => self.retry_later(text).await,
        }
    }

    /// Ends the task with an error, as Docker does: a task that has not reached `Starting` becomes `Rejected`, any other
    /// becomes `Failed`.
    async fn fail_or_reject(&mut self, error: String) {
        let state = if self.status.state < TaskState::Starting {
            TaskState::Rejected
        } else {
            TaskState::Failed
        };
        self.finish(state, error).await;
    }

    /// Reports an error that delays the task. A task that has ended, or is about to end, keeps its
    /// first error.
    async fn report_error(&mut self, error: String) {
        let is_settled = self.status.state >= TaskState::Running && !self.status.serves();
        if self.status.error != error && !is_settled {
            // A task that was just assigned is reported as accepted, so that users see the error.
            let (state, message) = match self.status.state.cmp(&TaskState::Accepted) {
                Ordering::Less => (TaskState::Accepted, "accepted".to_owned()),
                Ordering::Equal | Ordering::Greater => {
                    (self.status.state, self.status.message.clone())
                }
            };
            let status = self.status_now(state, message, error);
            self.publish(status).await;
        }
    }

    async fn retry_later(&mut self, error: String) {
        tracing::debug!(task.id = %self.task, error, "task operation failed: will retry");
        self.report_error(error).await;
        let pause = self.back_off.advance_with_jitter(&self.context.env);
        tokio::select! {
            biased;
            _ = self.wanted.changed() => {}
            () = self.hint.notified() => {}
            () = self.context.env.clock.sleep(pause) => {}
        }
        self.seen = ObservedContainer::Unknown;
    }

    /// Clears the error in the task's status once its cause is gone, without changing the task's state.
    async fn clear_error(&mut self) {
        // Only the probes may clear a readiness error.
        let is_ours = !self.status.condition().is_not_ready();
        if is_ours && !self.status.error.is_empty() && !self.status.state.is_terminal() {
            let (state, message) = (self.status.state, self.status.message.clone());
            let status = self.status_now(state, message, String::new());
            self.publish(status).await;
        }
    }

    async fn wait_for_event(&mut self) -> RunnerLoopControl {
        let in_doubt = self.awaits_health_check();
        let wanted = self.wanted.borrow().clone();
        let left = self.time_left(&wanted);
        tokio::select! {
            biased;
            changed = self.wanted.changed() => {
                if changed.is_err() {
                    return RunnerLoopControl::Exit;
                }
            }
            () = self.hint.notified() => self.seen = ObservedContainer::Unknown,
            () = self.probes.changed() => {}
            () = self.context.env.clock.sleep(left.unwrap_or_default()), if left.is_some() => {}
            () = self.context.env.clock.sleep(HEALTH_POLL_INTERVAL), if in_doubt => self.seen = ObservedContainer::Unknown,
        }
        RunnerLoopControl::Continue
    }
}

struct NetworkNotReady;
