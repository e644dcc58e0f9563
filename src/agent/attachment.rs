//! The network attachment task of a standalone container that joins a cluster network. The task keeps the container's
//! address reserved for as long as the engine has the container in the network. It does not start, stop or remove any
//! container.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::{Position, TaskId, TaskState, TaskStatus};
use swarm_runtime::{Error, NameServerChange};
use tokio::sync::{Notify, watch};

use super::runner::TaskRunnerContext;
use super::step::DesiredTaskState;
use super::worker::TaskAssignment;

/// How long an IP address in an attachable network stays reserved for a standalone container that does not exist yet.
const RESERVATION_TTL: Duration = Duration::from_secs(60);
/// How often to check whether a standalone container that is attached to a cluster network exists, in addition to
/// watching the engine's events: `INITIAL_POLL_INTERVAL` until the container was seen, `POLL_INTERVAL` afterwards.
const INITIAL_POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// Runs the network attachment task that represents a standalone container.
#[derive(Debug)]
pub(super) struct NetworkAttachmentTaskRunner {
    pub(super) context: Arc<TaskRunnerContext>,
    pub(super) task: TaskId,
    pub(super) wanted: watch::Receiver<TaskAssignment>,
    pub(super) hint: Arc<Notify>,
    pub(super) status: TaskStatus,
}

impl NetworkAttachmentTaskRunner {
    /// Runs the network attachment task until it is no longer assigned to this node.
    pub(super) async fn run(mut self) {
        let clock = self.context.env.clock.clone();
        let shared = Arc::clone(&self.context.shared);
        let mut networks = shared.networks.subscribe();
        let deadline = clock.instant().after(RESERVATION_TTL);
        let arrived = shared.assignments.borrow().position;
        let mut joined = None;
        loop {
            let goal = self.wanted.borrow_and_update().goal;
            let (state, is_ready) = (self.status.state, self.is_ready(arrived));
            networks.mark_unchanged();
            match goal {
                DesiredTaskState::Gone => break,
                _ if state.is_terminal() => {}
                DesiredTaskState::Stop | DesiredTaskState::Remove => {
                    self.report(TaskState::Shutdown, "shutdown").await
                }
                DesiredTaskState::Prepare | DesiredTaskState::Run
                    if is_ready && state < TaskState::Running =>
                {
                    self.report(TaskState::Running, "started").await;
                }
                DesiredTaskState::Prepare | DesiredTaskState::Run => {
                    match self.find_container().await {
                        Ok(Some(found)) => {
                            // The container may have just been started: the network reconciler must find its bridge port, and
                            // the engine has rewritten its files.
                            shared.container_started();
                            self.set_name_server(&found.0, NameServerChange::Add(found.1)).await;
                            joined = Some(found);
                        }
                        Ok(None) if joined.is_some() || clock.instant() >= deadline => {
                            self.report(TaskState::Complete, "the container is gone").await;
                        }
                        Ok(None) => {}
                        Err(error) => tracing::debug!(%error, "cannot inspect containers"),
                    }
                }
            }
            tokio::select! {
                biased;
                changed = self.wanted.changed() => if changed.is_err() { return },
                _ = networks.changed(), if !is_ready => {}
                () = self.hint.notified() => {}
                () = clock.sleep(if joined.is_some() { POLL_INTERVAL } else { INITIAL_POLL_INTERVAL }) => {}
            }
        }
        if let Some((container, gateway)) = joined {
            self.set_name_server(&container, NameServerChange::Remove(gateway)).await;
        }
        shared.forget(self.task);
    }

    /// Adds this node's DNS server for the attached network to a standalone container's DNS configuration, or removes it.
    async fn set_name_server(&self, container: &str, server: NameServerChange) {
        match self.context.runtime.set_name_server(container, server).await {
            Ok(()) | Err(Error::Missing) => {}
            Err(error) => {
                tracing::warn!(%error, container, "cannot set the container's DNS server: it may fail to resolve service names")
            }
        }
    }

    /// Finds the standalone container that has the IP address reserved by this network attachment task. Returns the
    /// container's ID and the gateway of its network.
    async fn find_container(&self) -> Result<Option<(String, Ipv4Addr)>, Error> {
        let inputs = self.wanted.borrow().inputs.clone();
        for address in inputs.iter().flat_map(|it| &it.task.addresses) {
            let network =
                self.context.shared.networks.borrow().ready.get(&address.network).cloned();
            let (Some(network), IpAddr::V4(addr)) = (network, address.addr) else {
                return Err(Error::Transient("its network is not ready".to_owned()));
            };
            if let Some(found) = self.context.runtime.container_at(&network.name, addr).await? {
                return Ok(Some((found, network.gateway)));
            }
        }
        Ok(None)
    }

    /// Whether this node has set up all networks of a network attachment task. The engine must have the networks, and the
    /// network reconciler must have applied the node's assignments at least up to `arrived`, the Raft log position at
    /// which the task was assigned. A network from older assignments may be about to be removed.
    fn is_ready(&self, arrived: Position) -> bool {
        let wanted = self.wanted.borrow();
        let Some(inputs) = &wanted.inputs else { return false };
        let networks = self.context.shared.networks.borrow();
        networks.applied >= arrived && inputs.networks().all(|id| networks.ready.contains_key(&id))
    }

    async fn report(&mut self, state: TaskState, message: &str) {
        let at = self.context.env.clock.now().max(self.status.at.after(Duration::from_nanos(1)));
        self.status =
            TaskStatus { state, at, message: message.to_owned(), ..TaskStatus::default() };
        tracing::info!(task.id = %self.task, %state, "network attachment changed state");
        self.context.shared.report(self.task, self.status.clone()).await;
    }
}
