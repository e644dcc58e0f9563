//! The parts of an agent's shared state that the rest of the daemon reads and sets.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use swarm_domain::node::connectivity::ProxyStatus;
use swarm_domain::node::usage::{ProxyTraffic, Usage};
use swarm_domain::node::{Description, ReportedAlarm, Role};
use swarm_domain::route::responses::RouteResponses;
use swarm_domain::{AssignmentSet, NodeId, Position, TaskId, TaskState};
use tokio::sync::watch;

use super::channels::publish_if_changed;
use super::{AgentHandle, describe};

impl AgentHandle {
    /// The tasks and related objects that the managers have assigned to this node.
    pub fn assignments(&self) -> watch::Receiver<Arc<AssignmentSet>> {
        self.channels.assignments.set.subscribe()
    }

    /// The assignments as this node's DNS and load balancing use them: with the results of its own probes of nodes that
    /// the managers do not hear.
    pub fn routes(&self) -> watch::Receiver<Arc<AssignmentSet>> {
        self.channels.assignments.routes.subscribe()
    }

    /// Watches whether this node is waiting for a manager to resend the reverse proxy's TLS certificates. The stored
    /// copies cannot be decrypted after a reboot.
    pub fn are_certificates_pending(&self) -> watch::Receiver<bool> {
        self.channels.assignments.are_certificates_pending.subscribe()
    }

    /// Watches whether each task of this node can serve requests. This local result is more recent than the task's state
    /// in the cluster. A task without an entry has not been inspected yet.
    pub fn local(&self) -> watch::Receiver<Arc<BTreeMap<TaskId, bool>>> {
        self.channels.tasks.local.subscribe()
    }

    /// Watches the list of managers that a manager last sent. A manager address from the settings has no node ID.
    pub fn managers(&self) -> watch::Receiver<Vec<(NodeId, SocketAddr)>> {
        self.channels.session.managers.subscribe()
    }

    /// Sets a new address at which other nodes reach this node, and the host's own if one-to-one NAT maps that to it.
    pub fn set_address(&self, addr: IpAddr, local_addr: Option<IpAddr>) {
        self.channels.address.local.send_replace(local_addr);
        if self
            .channels
            .address
            .advertised
            .send_if_modified(|known| std::mem::replace(known, addr) != addr)
        {
            self.channels.address.committed.send_replace(None);
        }
    }

    /// Watches the address of this node that the managers have committed; `None` until they have acknowledged it.
    pub fn committed_address(&self) -> watch::Receiver<Option<IpAddr>> {
        self.channels.address.committed.subscribe()
    }

    /// Adds a manager's address to the known managers, unless it is there already. The next manager list that a manager
    /// sends replaces the entry.
    pub fn add_manager(&self, manager: SocketAddr) {
        self.channels.session.managers.send_if_modified(|known| {
            let is_news = known.iter().all(|(_, addr)| *addr != manager);
            if is_news {
                known.push((NodeId::default(), manager));
            }
            is_news
        });
    }

    /// Watches the role (manager or worker) that this node would get by renewing its certificate; `None` until a manager
    /// has sent the role.
    pub fn role(&self) -> watch::Receiver<Option<Role>> {
        self.channels.session.role.subscribe()
    }

    /// The digest of the root CA certificates that the managers require this node to trust, and that the node would
    /// receive by renewing its certificate; `None` until a manager has sent the digest.
    pub fn desired_trust(&self) -> watch::Receiver<Option<[u8; 32]>> {
        self.channels.session.desired_trust.subscribe()
    }

    /// Sets the digest of the root CA certificates on this node's disk, which the agent reports to the managers.
    pub fn set_trusted_roots(&self, digest: [u8; 32]) {
        self.channels.session.trusted.send_replace(Some(digest));
    }

    /// The manager to which the agent is connected; `None` while it has no session.
    pub fn connected(&self) -> watch::Receiver<Option<SocketAddr>> {
        self.channels.session.connected.subscribe()
    }

    /// Whether the managers report that this node is no longer in the cluster.
    pub fn removed(&self) -> watch::Receiver<bool> {
        self.channels.session.removed.subscribe()
    }

    /// Whether the managers have refused this host because another one is connected as the same node.
    pub fn is_duplicate(&self) -> bool {
        *self.channels.session.is_duplicate.borrow()
    }

    /// Sets the reason why this node cannot run tasks although its container engine and network work.
    pub fn set_problem(&self, text: Option<String>) {
        publish_if_changed(&self.channels.reports.node_problem, text);
    }

    pub fn report_alarms(&self, alarms: Vec<ReportedAlarm>) {
        publish_if_changed(&self.channels.reports.alarms, alarms);
    }

    /// Records the Raft log position up to which this node's reverse proxy has applied routing changes; `None` if there
    /// is no reverse proxy. Heartbeats never report a later position as applied.
    pub fn set_proxy_position(&self, at: Option<Position>) {
        self.channels.proxy.position.send_if_modified(|known| std::mem::replace(known, at) != at);
    }

    pub fn set_proxy_status(&self, status: ProxyStatus) {
        self.channels.proxy.status.send_replace(status);
    }

    /// Why the node's reverse proxy serves no requests although there are routes; `None` if it works.
    pub fn proxy_error(&self) -> Option<String> {
        self.channels.proxy.status.borrow().error.clone()
    }

    /// Sets the request counters of the node's reverse proxy.
    pub fn set_proxy_traffic(&self, traffic: Arc<ProxyTraffic>) {
        self.channels.proxy.traffic.send_replace(traffic);
    }

    /// Keeps the responses that the node's reverse proxy has reported, for the leader.
    pub fn record_responses(&self, reported: &[RouteResponses]) {
        let routes = Arc::clone(&self.channels.proxy.status.borrow().routes);
        let now = self.deps.env.clock.instant();
        self.channels.proxy.responses.send_modify(|log| log.record(reported, &routes, now));
    }

    pub fn task_counts(&self) -> BTreeMap<TaskState, usize> {
        self.channels.tasks.task_counts()
    }

    /// Resources that the tasks of each service have used on this node since this process started.
    pub fn usage(&self) -> Arc<BTreeMap<String, Usage>> {
        Arc::clone(&self.channels.reports.usage.borrow())
    }

    /// Request counters of this node's reverse proxy since this process started.
    pub fn traffic(&self) -> Arc<ProxyTraffic> {
        Arc::clone(&self.channels.proxy.traffic.borrow())
    }

    /// The description that this node reports to the managers.
    pub fn describe(&self) -> Description {
        let known = self.channels.reports.description.borrow().clone();
        known.unwrap_or_else(|| describe::machine(&self.deps.env))
    }
}
