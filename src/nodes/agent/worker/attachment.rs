//! The network attachment task of a standalone container that joins a cluster network. The task keeps the container's
//! address reserved for as long as the engine has the container in the network. It does not start, stop or remove any
//! container. While the container is stopped or gone, the task is not ready, so that its names do not resolve.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::task::condition::TaskCondition;
use swarm_domain::{NetworkId, Position, Task, TaskId, TaskState, TaskStatus};
use swarm_runtime::{Error, NameServerChange, Runtime, StandaloneContainer};
use tokio::sync::{Notify, watch};

use crate::AgentHandle;
use crate::channels::NetworkChannels;
use crate::runner::TaskRunnerContext;
use crate::step::DesiredTaskState;
use crate::task_assignment::TaskAssignment;

/// How long an IP address in an attachable network stays reserved for a standalone container that does not exist yet.
const RESERVATION_TTL: Duration = Duration::from_secs(60);
/// How long the address of a removed container stays reserved. An updater at the engine's own socket creates the container again
/// with the same address, and the cluster does not see its request.
const RELEASE_DELAY: Duration = Duration::from_secs(10);
/// How often to check whether a standalone container that is attached to a cluster network exists, in addition to
/// watching the engine's events: `ABSENT_POLL_INTERVAL` while the container is absent, else `POLL_INTERVAL`.
const ABSENT_POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_secs(30);

impl AgentHandle {
    /// Watches the network namespaces, by address, of the containers that bypass the engine's DNS server.
    pub fn engine_resolvers(&self) -> watch::Receiver<BTreeMap<IpAddr, PathBuf>> {
        self.channels.network.engine_resolvers.subscribe()
    }

    /// Changes the DNS servers of a standalone container with this address, without waiting for its attachment task.
    pub async fn set_name_server(&self, container: &str, addr: Ipv4Addr, change: NameServerChange) {
        set_name_server(&*self.deps.runtime, &self.channels.network, container, addr, change).await;
    }
}

/// Adds this node's DNS server for a network to the DNS configuration of a standalone container with this address, or removes it.
async fn set_name_server(
    runtime: &dyn Runtime,
    network: &NetworkChannels,
    container: &str,
    addr: Ipv4Addr,
    change: NameServerChange,
) {
    let addr = IpAddr::V4(addr);
    let namespace = match runtime.set_name_server(container, change).await {
        Ok(namespace) => namespace,
        Err(Error::Missing) => None,
        Err(error) => {
            return tracing::warn!(%error, container, "cannot set the container's DNS server: it may fail to resolve service names");
        }
    };
    network.engine_resolvers.send_modify(|all| match (change, namespace) {
        (NameServerChange::Add(_), Some(namespace)) => drop(all.insert(addr, namespace)),
        // The DNS server waits for the new namespace of a container that is restarting.
        (NameServerChange::Add(_), None) => {}
        (NameServerChange::Remove(_), _) => drop(all.remove(&addr)),
    });
}

/// Runs the network attachment task that represents a standalone container.
#[derive(Debug)]
pub(crate) struct NetworkAttachmentTaskRunner {
    pub(crate) context: Arc<TaskRunnerContext>,
    pub(crate) task: TaskId,
    pub(crate) wanted: watch::Receiver<TaskAssignment>,
    pub(crate) hint: Arc<Notify>,
    pub(crate) status: TaskStatus,
}

/// A standalone container with its place in the network.
struct AttachedContainer {
    container: StandaloneContainer,
    /// What all attachments of the container have in common.
    key: String,
    network: NetworkId,
    addr: Ipv4Addr,
    gateway: Ipv4Addr,
}

impl NetworkAttachmentTaskRunner {
    /// Runs the network attachment task until it is no longer assigned to this node.
    pub(crate) async fn run(mut self) {
        let clock = self.context.env.clock.clone();
        let channels = Arc::clone(&self.context.channels);
        let mut networks = channels.network.status.subscribe();
        // When the reservation ends; `None` while the container exists.
        let mut deadline = Some(clock.instant().after(RESERVATION_TTL));
        let arrived = channels.assignments.set.borrow().position;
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
                            // The container may have just been started, and the network reconciler must find its bridge port.
                            channels.tasks.container_started();
                            self.set_name_server(&found, NameServerChange::Add(found.gateway))
                                .await;
                            let has_exited = found.container.has_exited;
                            self.report_absence(has_exited.then_some("the container has exited"))
                                .await;
                            (joined, deadline) = (Some(found), None);
                        }
                        Ok(None) if deadline.is_some_and(|it| clock.instant() >= it) => {
                            self.report(TaskState::Complete, "the container is gone").await;
                        }
                        Ok(None) if deadline.is_none() => {
                            self.report_absence(Some("the container is gone")).await;
                            deadline = Some(clock.instant().after(RELEASE_DELAY));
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
                () = clock.sleep(if deadline.is_none() { POLL_INTERVAL } else { ABSENT_POLL_INTERVAL }) => {}
            }
        }
        if let Some(joined) = joined {
            self.leave(&joined).await;
        }
        channels.tasks.forget(self.task);
    }

    /// Removes the network's DNS server from the container, unless the container has been attached to the network again.
    async fn leave(&self, joined: &AttachedContainer) {
        let channels = &self.context.channels;
        let set = Arc::clone(&channels.assignments.set.borrow());
        let is_successor = |task: &&Arc<Task>| {
            let key = set.spec(task.service, task.spec).and_then(|it| it.spec.attached());
            task.id != self.task && task.is_live() && key == Some(joined.key.as_str())
        };
        let mut addresses = set.tasks().filter(is_successor).flat_map(|it| &it.addresses);
        let addr = IpAddr::V4(joined.addr);
        match addresses.find(|it| it.network == joined.network) {
            None => self.set_name_server(joined, NameServerChange::Remove(joined.gateway)).await,
            Some(next) if next.addr == addr => {}
            Some(_) => channels.network.engine_resolvers.send_modify(|all| drop(all.remove(&addr))),
        }
    }

    async fn set_name_server(&self, attached: &AttachedContainer, change: NameServerChange) {
        set_name_server(
            &*self.context.runtime,
            &self.context.channels.network,
            &attached.container.id,
            attached.addr,
            change,
        )
        .await;
    }

    /// Finds the standalone container that has the IP address reserved by this network attachment task.
    async fn find_container(&self) -> Result<Option<AttachedContainer>, Error> {
        let Some(inputs) = self.wanted.borrow().inputs.clone() else { return Ok(None) };
        for address in &inputs.task.addresses {
            let network =
                self.context.channels.network.status.borrow().ready.get(&address.network).cloned();
            let (Some(network), IpAddr::V4(addr)) = (network, address.addr) else {
                return Err(Error::Transient("its network is not ready".to_owned()));
            };
            if let Some(container) = self.context.runtime.container_at(&network.name, addr).await? {
                let key = inputs.spec.attached().unwrap_or_default().to_owned();
                let (network, gateway) = (address.network, network.gateway);
                return Ok(Some(AttachedContainer { container, key, network, addr, gateway }));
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
        let networks = self.context.channels.network.status.borrow();
        networks.applied >= arrived && inputs.networks().all(|id| networks.ready.contains_key(&id))
    }

    /// Reports why the container does not run, or that it does, if that is news.
    async fn report_absence(&mut self, reason: Option<&str>) {
        let error = reason.map_or(TaskCondition::Normal, TaskCondition::NotReady).to_string();
        if self.status.state == TaskState::Running && self.status.error != error {
            self.publish(TaskStatus { error, ..self.status.clone() }).await;
        }
    }

    async fn report(&mut self, state: TaskState, message: &str) {
        tracing::info!(task.id = %self.task, %state, "network attachment changed state");
        self.publish(TaskStatus { state, message: message.to_owned(), ..TaskStatus::default() })
            .await;
    }

    async fn publish(&mut self, status: TaskStatus) {
        let at = self.context.env.clock.now().max(self.status.at.after(Duration::from_nanos(1)));
        self.status = TaskStatus { at, ..status };
        self.context.channels.tasks.report(self.task, self.status.clone()).await;
    }
}
