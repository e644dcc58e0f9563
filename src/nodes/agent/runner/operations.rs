//! A runner's operations on the engine and on files; `runner` decides how to handle their errors.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::task::exit_status::SIGKILL_EXIT_CODE;
use swarm_domain::{TaskCondition, TaskState};
use swarm_env::{Env, Failpoint};
use swarm_runtime::{
    Container, ContainerCreationInput, ContainerHealth, ContainerPhase, DesiredBridgeNetwork,
    Error, HostsFileStage, NodeInfo,
};

use super::image_mounts::mount_images;
use super::policy_check::{check_node_policy, check_restricted_images};
use super::restart_delay::missing_device;
use super::start_queue::{acquire_permit, with_permit};
use super::volumes::mount_subpaths;
use super::{TaskRunner, api_socket};
use crate::step::auxiliary::AuxiliaryContainerAction;
use crate::step::{DesiredTaskState, ObservedContainer};
use crate::stop_order::TaskStopOrdering;
use crate::task_assignment::{TaskAssignment, TaskRunnerInputs};

#[derive(Debug, Default)]
pub(super) struct ImagePullAttempts {
    count: u32,
    /// The error of the last attempt to pull the task's image, which is more informative than the engine's later "no such
    /// image".
    last_error: Option<String>,
}

impl TaskRunner {
    pub(super) async fn inspect(&mut self) {
        self.network_interface = self.current_network_interface();
        let found = {
            let _permit = self.context.operation_permits.acquire().await;
            self.context.runtime.inspect(self.task).await
        };
        self.await_node_after_boot(&found).await;
        match found {
            Ok(container) => {
                if self.container.is_none() && self.seen == ObservedContainer::Unknown {
                    self.failpoint(Failpoint::AgentAdopt).await;
                }
                let phase = container.phase;
                self.seen = ObservedContainer::Present(phase);
                let is_well = matches!(phase, ContainerPhase::Running(it) if it != ContainerHealth::Unhealthy);
                let is_wanted = self.wanted.borrow().goal <= DesiredTaskState::Run;
                if is_well && is_wanted && self.status.state == TaskState::Running {
                    // The container is running, so earlier engine errors no longer count as consecutive failures.
                    self.reset_retries();
                }
                self.publish_auxiliaries(&container);
                self.container = Some(container);
                self.ended_by = None;
                let wanted = self.wanted.borrow().clone();
                let is_whole = !matches!(
                    self.auxiliary_action(&wanted).0,
                    AuxiliaryContainerAction::Restart(_)
                );
                let has_passed = is_whole && self.counts_as_healthy(phase);
                if has_passed {
                    self.clear_error().await;
                }
                self.report_failing_start().await;
            }
            Err(Error::Missing) => {
                if let Err(error) = self.remove_orphaned_auxiliaries().await {
                    return self.handle_error(error).await;
                }
                self.seen = ObservedContainer::Absent;
                self.container = None;
            }
            Err(error @ Error::Unreachable(_)) if self.has_vanished() => {
                self.report_vanished(error).await;
            }
            Err(Error::Unreachable(_)) if self.is_stopped_before_start() => {
                self.report_state(TaskState::Shutdown).await;
            }
            Err(error @ Error::Unreachable(_))
                if self.status.condition() == TaskCondition::Vanished =>
            {
                // The error belongs to an earlier container; the task's present container runs.
                self.clear_error().await;
                self.handle_error(error).await;
            }
            // A failed inspection does not end a running task.
            Err(Error::Transient(text) | Error::Permanent(text))
                if self.status.state == TaskState::Running =>
            {
                self.retry_later(text).await;
            }
            Err(error) => self.handle_error(error).await,
        }
    }

    /// Whether a container in this phase counts as healthy, so that the error in its task's status can be cleared.
    fn counts_as_healthy(&self, phase: ContainerPhase) -> bool {
        match phase {
            ContainerPhase::Created
            | ContainerPhase::Running(ContainerHealth::Unchecked | ContainerHealth::Healthy) => {
                true
            }
            // A restarted engine has not run the health check again yet, so an unhealthy
            // task stays unhealthy.
            ContainerPhase::Running(ContainerHealth::Starting) => {
                self.status.condition() != TaskCondition::Unhealthy
            }
            ContainerPhase::Running(ContainerHealth::Unhealthy) | ContainerPhase::Exited { .. } => {
                false
            }
        }
    }

    /// Removes the auxiliary containers of a task whose main container is gone.
    async fn remove_orphaned_auxiliaries(&self) -> Result<(), Error> {
        let wanted = self.wanted.borrow().clone();
        let is_over =
            wanted.goal > DesiredTaskState::Run || self.status.state >= TaskState::Starting;
        let has_others = |it: &Arc<TaskRunnerInputs>| it.spec.task_template.has_pause_container();
        if is_over && wanted.inputs.as_ref().is_none_or(has_others) {
            self.context.runtime.remove(self.task).await?;
        }
        Ok(())
    }

    /// Removes the task from load balancing, on this node and on others, before the task is stopped.
    pub(super) async fn stop_serving(&mut self, reason: &str) {
        self.context.channels.tasks.set_local(self.task, Some(false));
        self.report_error(reason.to_owned()).await;
    }

    pub(super) async fn write_files(&mut self, wanted: &TaskAssignment) {
        let Some(inputs) = wanted.inputs.clone() else { return };
        let Ok(networks) = self.networks(&inputs) else { return };
        let root = match self.context.runtime.container_root().await {
            Ok(root) => root,
            Err(error) => return self.handle_error(error).await,
        };
        let (files, plan) = (self.context.files.clone(), self.plan(&inputs, networks.clone()));
        let written = self.context.scope.blocking(move || files.write(&inputs, &plan, root)).await;
        match written {
            Some(Ok(())) => self.files = Some(networks),
            Some(Err(error)) if error.kind() == io::ErrorKind::InvalidInput => {
                self.handle_error(Error::Permanent(error.to_string())).await;
            }
            Some(Err(error)) => {
                let dir = self.context.files.base().display();
                let text = format!("cannot write the files of the task below {dir}: {error}");
                self.handle_error(Error::Transient(text)).await;
            }
            None => {
                self.handle_error(Error::Transient("cannot write the files of the task".to_owned()))
                    .await
            }
        }
    }

    pub(super) async fn pull(&mut self, wanted: &TaskAssignment) {
        let Some(inputs) = &wanted.inputs else { return };
        self.pulls.count += 1;
        let context = Arc::clone(&self.context);
        let all = async {
            for (image, auth) in inputs.spec.task_template.images() {
                context.images.pull(image, auth.as_ref()).await?;
            }
            Ok::<(), Error>(())
        };
        let pulled = tokio::select! {
            biased;
            // Only the end of the task cancels a pull: the engine discards the downloaded layers of
            // a cancelled pull.
            _ = self.wanted.wait_for(|wanted| wanted.goal > DesiredTaskState::Run) => return,
            pulled = all => pulled,
        };
        match pulled {
            Ok(()) => self.image_missing = false,
            Err(error) => {
                self.pulls.last_error = Some(error.to_string());
                self.handle_error(error).await;
            }
        }
    }

    /// Builds the container plan: everything that the engine needs to create the task's container.
    fn plan(
        &self,
        inputs: &TaskRunnerInputs,
        networks: Vec<DesiredBridgeNetwork>,
    ) -> ContainerCreationInput {
        let description = self.context.channels.reports.description.borrow().clone();
        let description =
            description.unwrap_or_else(|| crate::describe::machine(&self.context.env));
        ContainerCreationInput {
            task: Arc::clone(&inputs.task),
            spec: Arc::clone(&inputs.spec),
            node: NodeInfo {
                id: self.context.node,
                hostname: description.hostname,
                platform: description.platform,
                resources: description.resources,
            },
            networks,
            files_dir: self.context.files.dir(self.task),
            part: String::new(),
            secrets: inputs.secrets.clone(),
            configs: inputs.configs.clone(),
            node_socket: api_socket::node_socket(&self.context, &inputs.spec),
        }
    }

    pub(super) async fn create(&mut self, wanted: &TaskAssignment) {
        let Some(inputs) = &wanted.inputs else { return };
        api_socket::await_socket_setting(&self.context, &inputs.spec).await;
        let Ok(networks) = self.networks(inputs) else { return };
        let plan = self.plan(inputs, networks);
        let context = Arc::clone(&self.context);
        let mut ends = self.wanted.clone();
        if !self.unpack_mounted_images(&plan).await
            || !self.wait_for_volumes(&plan).await
            || !self.wait_for_cluster_volumes(&plan.task).await
        {
            return;
        }
        let permitted = tokio::select! {
            biased;
            // Checking a mount may hang indefinitely if its file server is down.
            _ = ends.wait_for(|wanted| wanted.goal > DesiredTaskState::Run) => return,
            permitted = self.report_if_slow(Some(&plan), check_node_policy(&context, &plan, inputs)) => permitted,
        };
        if let Err(error) = permitted {
            return self.handle_error(error).await;
        }
        if self.is_in_restart_delay()
            && let Some(device) = missing_device(&inputs.spec)
        {
            return self
                .handle_error(Error::Permanent(format!(
                    "device {device} does not exist on this node"
                )))
                .await;
        }
        self.failpoint(Failpoint::AgentBeforeCreate).await;
        let Some(turn) = acquire_permit(&context.start_permits, &self.wanted).await else { return };
        let create = async {
            check_restricted_images(&context, inputs).await?;
            context.runtime.create(&plan).await
        };
        let created = self.report_if_slow(Some(&plan), with_permit(&context, turn, create)).await;
        match created {
            Ok(id) => {
                self.failpoint(Failpoint::AgentAfterCreate).await;
                if !plan.task.volumes.is_empty() {
                    context.channels.volumes.checks.send_modify(|count| *count += 1);
                }
                let has_others = inputs.spec.task_template.has_pause_container();
                self.seen = match has_others {
                    true => ObservedContainer::Unknown,
                    false => ObservedContainer::Present(ContainerPhase::Created),
                };
                self.container = Some(Container {
                    id,
                    task: self.task,
                    phase: ContainerPhase::Created,
                    pid: 0,
                    ports: Vec::new(),
                    listens: None,
                    health_failure: None,
                    auxiliaries: Vec::new(),
                });
                self.skip_delay_after_recovery();
                self.reset_retries();
            }
            Err(Error::NoImage(text)) if self.pulls.count >= 2 => {
                let text = self.pulls.last_error.clone().unwrap_or(text);
                self.handle_error(Error::Permanent(text)).await;
            }
            Err(Error::NoImage(_)) => self.image_missing = true,
            Err(error) => self.handle_error(error).await,
        }
    }

    /// Starts the task's main container, or the auxiliary container with the index `other`.
    pub(super) async fn start(&mut self, wanted: &TaskAssignment, other: Option<usize>) {
        let (context, task) = (Arc::clone(&self.context), self.task);
        let inputs = wanted.inputs.clone();
        // The container may have been created before a reboot, which has ended the mounts.
        if let Some(inputs) = &inputs
            && !self.wait_for_cluster_volumes(&inputs.task).await
        {
            return;
        }
        let networks = inputs.as_ref().and_then(|it| self.networks(it).ok()).unwrap_or_default();
        let other = other.map(|index| (index, Self::auxiliary_name(wanted, index)));
        let has_others =
            inputs.as_ref().is_some_and(|it| it.spec.task_template.has_pause_container());
        let plan = inputs.as_ref().map(|it| self.plan(it, networks.clone()));
        let watched = self.wait_for_watchdog(wanted);
        let begin = async {
            watched.await;
            if let Some(plan) = &plan {
                let container = other.as_ref().map_or("", |(_, name)| name);
                swarm_volumes::serial::check_task(
                    &*context.runtime,
                    &context.channels.fencing.volume_faults,
                    &context.scope,
                    &plan.task,
                )
                .await?;
                swarm_volumes::lineage::record(&*context.runtime, &context.scope, &plan.task).await;
                mount_subpaths(&context, plan, container).await?;
                mount_images(&context, plan, container).await?;
            }
            // The first container has the network, which all others join.
            let is_first = other.as_ref().map_or(!has_others, |(index, _)| *index == 0);
            let start = || match &other {
                Some((_, name)) => context.runtime.start_auxiliary(task, name),
                None => context.runtime.start(task),
            };
            let Some(plan) = plan.as_ref().filter(|_| is_first) else { return start().await };
            if networks.len() > 1 {
                context.runtime.join(&plan.task, &networks).await?;
            }
            context.runtime.write_hosts_file(plan, HostsFileStage::BeforeStart).await?;
            start().await?;
            context.runtime.write_hosts_file(plan, HostsFileStage::AfterStart).await
        };
        let Some(turn) = acquire_permit(&context.start_permits, &self.wanted).await else { return };
        let mut wanted = self.wanted.clone();
        let started = tokio::select! {
            biased;
            _ = wanted.wait_for(TaskAssignment::must_not_start) => {
                self.seen = ObservedContainer::Unknown;
                return;
            }
            started = self.report_if_slow(plan.as_ref(), with_permit(&context, turn, begin)) => started,
        };
        match started {
            Ok(()) => {
                context.channels.tasks.container_started();
                self.failpoint(Failpoint::AgentAfterStart).await;
                self.seen = ObservedContainer::Unknown;
                self.reset_retries();
            }
            Err(Error::Permanent(text)) => {
                let name = other.map(|(_, name)| format!(" {name}")).unwrap_or_default();
                let text = format!("starting container{name} failed: {text}");
                self.handle_error(Error::Permanent(text)).await;
            }
            Err(error) => self.handle_error(error).await,
        }
    }

    pub(super) async fn stop(&mut self, wanted: &TaskAssignment) {
        tokio::select! {
            biased;
            () = self.wait_for_fencing(wanted) => {}
            () = self.wait_for_dependents() => {}
        }
        // Stopping takes no permit: a container may use its whole grace period, and others must be
        // inspected meanwhile.
        let (grace, begun) = (grace_period(wanted), self.context.env.clock.instant());
        let left = self.run_pre_stop_hooks(wanted).await;
        match self.context.runtime.stop(self.task, left).await {
            Ok(()) => {
                let took = self.context.env.clock.instant().since(begun);
                self.exhausted_grace = grace.filter(|grace| !grace.is_zero() && took >= *grace);
                self.seen = ObservedContainer::Unknown;
            }
            Err(error) => self.handle_error(error).await,
        }
    }

    /// Before a task is stopped, waits for the other stopping tasks on this node that depend on it to stop first.
    async fn wait_for_dependents(&self) {
        let channels = &self.context.channels;
        let set = Arc::clone(&channels.assignments.set.borrow());
        let order = TaskStopOrdering::of(&set, |task| task.desired > TaskState::Running);
        let runs = |task| channels.tasks.status(task).is_some_and(|it| !it.state.is_terminal());
        let mut moves = channels.tasks.changes.subscribe();
        let ended = async {
            while order.dependents(self.task).any(runs) && moves.changed().await.is_ok() {}
        };
        let limit = order.dependents_timeout(self.task);
        if self.context.env.clock.timeout(limit, ended).await.is_err() {
            tracing::debug!(task.id = %self.task, "timed out waiting for dependent tasks: stopping the task anyway");
        }
    }

    /// The error text for a container that was killed after its stop grace period; empty if it stopped in time.
    pub(super) fn kill_message(&self) -> String {
        match (self.exhausted_grace, self.seen) {
            (
                Some(grace),
                ObservedContainer::Present(ContainerPhase::Exited {
                    code: SIGKILL_EXIT_CODE, ..
                }),
            ) => {
                // The engine waits for whole seconds.
                let seconds = grace.as_nanos().div_ceil(1_000_000_000);
                format!("killed after {seconds}s: raise --stop-grace-period to allow more time")
            }
            (Some(_) | None, _) => String::new(),
        }
    }

    pub(super) async fn stop_unhealthy(&mut self, wanted: &TaskAssignment) {
        let late = self.forced_stop_errors(wanted);
        let (told, reason) = late.unwrap_or_else(|| self.probes.reason_to_stop());
        self.stop_serving(&told).await;
        let left = self.run_pre_stop_hooks(wanted).await;
        if let Err(error) = self.context.runtime.stop(self.task, left).await {
            return self.handle_error(error).await;
        }
        match self.context.runtime.inspect(self.task).await {
            Ok(container) => {
                let phase = container.phase;
                self.seen = ObservedContainer::Present(phase);
                self.container = Some(container);
                match phase {
                    ContainerPhase::Exited { code, .. } => {
                        self.report_exit(code, Some(&reason)).await
                    }
                    ContainerPhase::Created | ContainerPhase::Running(_) => {}
                }
            }
            Err(Error::Missing) => {
                self.seen = ObservedContainer::Absent;
                self.finish(TaskState::Failed, reason).await;
            }
            Err(error) => self.handle_error(error).await,
        }
    }

    pub(super) async fn remove(&mut self) {
        let removed = {
            let _permit = self.context.operation_permits.acquire().await;
            self.context.runtime.remove(self.task).await
        };
        match removed {
            Ok(()) => {
                self.failpoint(Failpoint::AgentAfterRemove).await;
                self.seen = ObservedContainer::Absent;
                self.container = None;
                self.remove_files().await;
            }
            Err(error) => self.handle_error(error).await,
        }
    }

    async fn failpoint(&self, point: Failpoint) {
        let Env { faults, clock, .. } = &self.context.env;
        faults.hit_async(point, &**clock).await;
    }

    pub(super) async fn remove_files(&mut self) {
        let (files, task) = (self.context.files.clone(), self.task);
        let removed = self.context.scope.blocking(move || files.remove(task)).await;
        if let Some(Err(error)) = removed {
            tracing::warn!(task.id = %task, %error, "cannot remove the files of a task");
        }
        self.files = None;
    }
}

/// Time from the stop signal to SIGKILL; `None` if the task's spec is unknown.
pub(super) fn grace_period(wanted: &TaskAssignment) -> Option<Duration> {
    wanted.inputs.as_ref().map(|all| all.spec.stop_grace().duration())
}
