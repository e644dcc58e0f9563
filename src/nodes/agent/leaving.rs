//! Stops the agent's work when the node leaves the cluster or its host shuts down, and notifies the managers in time.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use swarm_domain::TaskId;
use swarm_env::Env;
use swarm_runtime::{Container, ContainerPhase, Runtime};
use tokio::sync::watch;

use super::channels::ClusterLeaveProgress;
use super::fencing::watchdog::WatchdogProcess;
use super::mounts::files::TaskFiles;
use super::mounts::image_mounts::ImageMountStore;
use super::runner::hooks::{self, LifecycleHookContainer};
use super::stop_order::TaskStopOrdering;
use super::{AgentHandle, JOURNAL_FILE, JOURNAL_KEY_FILE, MAX_CONCURRENT_OPERATIONS, network};

/// How long the agent's async tasks may take to end when the node leaves the cluster. The managers wait equally long
/// before they reschedule the node's service tasks, or longer if one of these has a longer stop grace period.
const LEAVE_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// The time that the engine gets to stop all containers when the host shuts down, beyond their own grace periods.
const HOST_SHUTDOWN_MARGIN: Duration = Duration::from_secs(45);
/// Stop grace period of containers when the node leaves the cluster by force. Docker kills them at once in that case;
/// this short time is enough for programs that handle the stop signal.
const FORCED_GRACE_PERIOD: Duration = Duration::from_secs(1);
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long removing containers is retried: a restarted engine responds within this time, and an engine that is gone must
/// not keep the node from leaving.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(20);
/// Delay between two attempts to remove containers.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Whether a node leaves the cluster gracefully or by force, which decides how long its containers get to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterLeaveMode {
    /// Containers get their full grace period, and stop in dependency order.
    Graceful,
    /// Containers get only `FORCED_GRACE_PERIOD`.
    Forced,
}

impl AgentHandle {
    /// Stops the agent and removes everything that it created on this node: containers, networks, files and the journal.
    /// The managers are notified at once, so that they assign no new tasks, and again when no task runs any more, so that
    /// they replace the tasks. Returns why containers remain, if any do.
    pub async fn leave(self, kind: ClusterLeaveMode) -> Vec<String> {
        self.work.shutdown(LEAVE_GRACE_PERIOD).await;
        self.channels.session.leaving.send_replace(ClusterLeaveProgress::StoppingTasks);
        let order = match kind {
            ClusterLeaveMode::Graceful => Some(self.stop_order()),
            ClusterLeaveMode::Forced => None,
        };
        let limit = order
            .as_ref()
            .map_or(LEAVE_GRACE_PERIOD, |it| it.total_timeout().max(LEAVE_GRACE_PERIOD));
        let mut removal = std::pin::pin!(self.remove_containers_and_networks(order.as_ref()));
        let removed = self.deps.env.clock.timeout(limit, &mut removal).await;
        let left = match removed {
            Ok(left) => {
                self.notify_tasks_stopped().await;
                left
            }
            // Notify the managers even if the engine hangs, so that DNS records no longer point to stopped tasks.
            Err(_) => tokio::join!(removal, self.notify_tasks_stopped()).0,
        };
        self.scope.shutdown(LEAVE_GRACE_PERIOD).await;
        self.deps.watchdog.kill().await;
        if let Err(error) = self.deps.overlay.teardown().await {
            warn_cleanup_failed(&error);
        }
        remove_files(&self.settings.run_dir);
        self.csi.unmount_all().await;
        // A container that could not be removed may still have an image mounted.
        if left.is_empty()
            && let Err(error) = ImageMountStore::new(&self.settings.data_dir).remove_all()
        {
            warn_cleanup_failed(&error);
        }
        if let Err(error) = self.deps.env.device.remove(&self.settings.data_dir.join(JOURNAL_FILE))
        {
            warn_cleanup_failed(&error);
        }
        left
    }

    fn stop_order(&self) -> TaskStopOrdering {
        TaskStopOrdering::of(&self.channels.assignments.set.borrow(), |_| true)
    }

    /// Removes the cluster's containers and networks from this node. If some containers could not be removed, returns the
    /// reason.
    async fn remove_containers_and_networks(
        &self,
        order: Option<&TaskStopOrdering>,
    ) -> Vec<String> {
        let Self { deps, channels, settings, .. } = self;
        if let Some(order) = order {
            stop_in_order(&deps.env, &*deps.runtime, order).await;
        }
        let left = remove_containers(&deps.env, &*deps.runtime, order).await;
        let set = Arc::clone(&channels.assignments.set.borrow());
        let addr = *channels.address.advertised.borrow();
        for (_, plan) in network::desired_networks(&set, settings.node, addr, 0).into_values() {
            // A standalone container would keep the network, and with it the node from using it after its next join.
            let disconnected = deps.runtime.disconnect_containers(&plan.name).await;
            if let Err(error) = disconnected.and(deps.runtime.remove_network(&plan.name).await) {
                warn_cleanup_failed(&error);
            }
        }
        left
    }

    /// Notifies a manager that this host is shutting down, so that the tasks are replaced at once and get no more
    /// requests, and stops the containers in dependency order. The engine would stop them all at once, or with
    /// `live-restore` not at all.
    pub async fn prepare_host_shutdown(&self) {
        if self.has_remote_managers() {
            self.notify_remote_manager().await;
        }
        // The runners stop first, so the reported states of the tasks stay as they are.
        self.work.shutdown(LEAVE_GRACE_PERIOD).await;
        self.unpause_containers().await;
        let order = self.stop_order();
        let stopped = stop_in_order(&self.deps.env, &*self.deps.runtime, &order);
        let limit = order.total_timeout().saturating_add(HOST_SHUTDOWN_MARGIN);
        if self.deps.env.clock.timeout(limit, stopped).await.is_err() {
            tracing::warn!("timed out stopping containers: the remaining ones end with the host");
        }
    }

    async fn notify_remote_manager(&self) {
        // The node's own manager has ended by now, and so does a session with it; wait for a
        // session with another manager.
        let mut connected = self.channels.session.connected.subscribe();
        let own = *self.channels.address.advertised.borrow();
        let is_own = |addr: SocketAddr| addr.ip() == own;
        let left = connected.wait_for(|manager| !manager.is_some_and(is_own));
        drop(self.deps.env.clock.timeout(NOTIFY_TIMEOUT, left).await);
        self.notify_tasks_stopped().await;
    }

    fn has_remote_managers(&self) -> bool {
        let own = *self.channels.address.advertised.borrow();
        let is_other = |(_, addr): &(_, SocketAddr)| addr.ip() != own;
        self.channels.session.managers.borrow().iter().any(is_other)
    }

    /// Notifies a manager that all tasks have ended. If no manager gets the message, the managers notice the missing
    /// heartbeats.
    async fn notify_tasks_stopped(&self) {
        let mut connected = self.channels.session.connected.subscribe();
        if connected.borrow().is_none() && !self.has_remote_managers() {
            return;
        }
        self.channels.session.leaving.send_replace(ClusterLeaveProgress::TasksStopped);
        let told = async {
            let begun = connected.wait_for(Option::is_some).await.is_ok();
            begun && connected.wait_for(Option::is_none).await.is_ok()
        };
        if !matches!(self.deps.env.clock.timeout(NOTIFY_TIMEOUT, told).await, Ok(true)) {
            tracing::debug!("could not notify any manager that this node is leaving");
        }
    }
}

/// Removes the containers and secret files left behind by an agent that is no longer running; only a forced leave needs
/// this. Returns why containers remain, if any do.
pub async fn remove_leftovers(env: &Env, runtime: &dyn Runtime, run_dir: &Path) -> Vec<String> {
    let left = remove_containers(env, runtime, None).await;
    WatchdogProcess::kill_leftover(run_dir).await;
    remove_files(run_dir);
    left
}

/// Stops all containers, dependents before their dependencies. Failures are only logged.
async fn stop_in_order(env: &Env, runtime: &dyn Runtime, order: &TaskStopOrdering) {
    let tasks = runtime.list().await.unwrap_or_default();
    let known: BTreeSet<TaskId> = tasks.iter().copied().collect();
    // Tasks without a container have ended.
    let absent = order.tasks().filter(|task| !known.contains(task)).collect();
    let ended = watch::Sender::new(absent);
    let stops = tasks.into_iter().map(|task| {
        let ended = &ended;
        async move {
            // The dependency labels may form a cycle.
            let turn = env.clock.timeout(order.dependents_timeout(task), order.wait_for_dependents(task, ended)).await;
            if turn.is_err() {
                tracing::debug!(task.id = %task, "timed out waiting for dependent tasks: stopping the task anyway");
            }
            let grace = run_pre_stop_hooks(env, runtime, order, task).await;
            if let Err(error) = runtime.stop(task, Some(grace)).await {
                warn_cleanup_failed(&error);
            }
            ended.send_modify(|ended| ended.extend([task]));
        }
    });
    join_all(stops).await;
}

/// Runs the pre-stop hooks of a task. Returns what is left of its grace period.
async fn run_pre_stop_hooks(
    env: &Env,
    runtime: &dyn Runtime,
    order: &TaskStopOrdering,
    task: TaskId,
) -> Duration {
    let grace = order.grace(task);
    let Some((hooks, addr)) = order.hooks(task) else { return grace };
    match runtime.inspect(task).await {
        Ok(Container { id, phase: ContainerPhase::Running(_), .. }) => {
            let target = LifecycleHookContainer { id: &id, addr };
            hooks::run_pre_stop(env, runtime, target, hooks, grace).await
        }
        _ => grace,
    }
}

/// Stops and removes the containers of all tasks. If no dependency order is given, each container gets only
/// `FORCED_GRACE_PERIOD` to stop.
async fn remove_containers(
    env: &Env,
    runtime: &dyn Runtime,
    order: Option<&TaskStopOrdering>,
) -> Vec<String> {
    let begun = env.clock.instant();
    loop {
        let left: Vec<String> = match runtime.list().await {
            Ok(tasks) => {
                let removals = tasks.into_iter().map(|task| async move {
                    let grace = order.map_or(FORCED_GRACE_PERIOD, |order| order.grace(task));
                    runtime.stop(task, Some(grace)).await?;
                    runtime.remove(task).await
                });
                let ends =
                    futures::stream::iter(removals).buffer_unordered(MAX_CONCURRENT_OPERATIONS);
                let ends: Vec<_> = ends.collect().await;
                ends.into_iter().filter_map(Result::err).map(|error| error.to_string()).collect()
            }
            Err(error) => vec![error.to_string()],
        };
        if left.is_empty() || env.clock.instant().since(begun) >= REMOVAL_TIMEOUT {
            return left;
        }
        env.clock.sleep(RETRY_DELAY).await;
    }
}

/// Removes the in-memory files: the tasks' files with secrets, and the key of the journal.
fn remove_files(run_dir: &Path) {
    let files = TaskFiles::new(run_dir);
    let of_tasks: Vec<_> = files.tasks().into_iter().map(|task| files.remove(task)).collect();
    let removals = [
        std::fs::remove_dir_all(files.base()),
        std::fs::remove_file(run_dir.join(JOURNAL_KEY_FILE)),
    ];
    let failed = of_tasks.into_iter().chain(removals).filter_map(Result::err);
    failed
        .filter(|error| error.kind() != io::ErrorKind::NotFound)
        .for_each(|error| warn_cleanup_failed(&error));
}

fn warn_cleanup_failed(error: &dyn std::fmt::Display) {
    tracing::warn!(%error, "cannot clean up after the node's tasks");
}
