//! Reads and writes table rows by object and keeps every derived index up to date. Nothing is
//! checked here: `rules` does that, and rows of a snapshot have passed those checks before.

use std::net::IpAddr;
use std::sync::Arc;

use swarm_domain::node::Reachability;
use swarm_domain::service::{PortConfig, Protocol};
use swarm_domain::task::TaskAddress;
use swarm_domain::{NetworkId, Node, NodeId, Position, Task, TaskId, Timestamp};

use super::{Object, ObjectKey, State, canary};
use crate::network::addresses::IpAddressOwner;

impl State {
    /// The state made of the objects of a snapshot, in any order.
    pub fn restore(
        position: Position,
        clock: Timestamp,
        objects: impl IntoIterator<Item = Object>,
    ) -> Self {
        let mut state = Self { position, clock, ..Self::default() };
        let mut tasks = Vec::new();
        for object in objects {
            // The host ports of a task are in its spec version, which must be stored first.
            if matches!(object, Object::Task(_)) {
                tasks.push(object);
            } else {
                state.store(object);
            }
        }
        for task in tasks {
            state.store(task);
        }
        state
    }

    /// All objects, kind by kind in the order of their keys, as a snapshot stores them.
    pub fn objects(&self) -> impl Iterator<Item = Object> + '_ {
        let cluster = self.cluster.iter().cloned().map(Object::Cluster);
        cluster
            .chain(self.nodes.values().cloned().map(Object::Node))
            .chain(self.services.values().cloned().map(Object::Service))
            .chain(self.specs.values().cloned().map(Object::SpecVersion))
            .chain(self.tasks.values().cloned().map(Object::Task))
            .chain(self.networks.values().cloned().map(Object::Network))
            .chain(self.network_nodes.values().cloned().map(Object::NetworkNode))
            .chain(self.git_sources.values().cloned().map(Object::GitSource))
            .chain(self.secrets.values().cloned().map(Object::Secret))
            .chain(self.configs.values().cloned().map(Object::Config))
            .chain(self.claims.values().cloned().map(Object::Claim))
            .chain(self.cluster_images.values().cloned().map(Object::ClusterImage))
            .chain(self.cluster_volumes.values().cloned().map(Object::ClusterVolume))
            .chain(self.stacks.values().cloned().map(Object::Stack))
            .chain(self.stack_contents.values().cloned().map(Object::StackContent))
            .chain(self.audit.values().cloned().map(Object::Audit))
    }

    /// Looks up an object of the cluster state by its key.
    pub fn object(&self, key: &ObjectKey) -> Option<Object> {
        match key {
            ObjectKey::Cluster => self.cluster.clone().map(Object::Cluster),
            ObjectKey::Node(id) => self.nodes.get(id).cloned().map(Object::Node),
            ObjectKey::Service(id) => self.services.get(id).cloned().map(Object::Service),
            ObjectKey::SpecVersion(id, number) => {
                self.specs.get(&(*id, *number)).cloned().map(Object::SpecVersion)
            }
            ObjectKey::Task(id) => self.tasks.get(id).cloned().map(Object::Task),
            ObjectKey::Network(id) => self.networks.get(id).cloned().map(Object::Network),
            ObjectKey::NetworkNode(network, node) => {
                self.network_nodes.get(&(*network, *node)).cloned().map(Object::NetworkNode)
            }
            ObjectKey::GitSource(id) => self.git_sources.get(id).cloned().map(Object::GitSource),
            ObjectKey::Secret(id) => self.secrets.get(id).cloned().map(Object::Secret),
            ObjectKey::Config(id) => self.configs.get(id).cloned().map(Object::Config),
            ObjectKey::Claim(id) => self.claims.get(id).cloned().map(Object::Claim),
            ObjectKey::ClusterImage(id) => {
                self.cluster_images.get(id).cloned().map(Object::ClusterImage)
            }
            ObjectKey::ClusterVolume(id) => {
                self.cluster_volumes.get(id).cloned().map(Object::ClusterVolume)
            }
            ObjectKey::Stack(id) => self.stacks.get(id).cloned().map(Object::Stack),
            ObjectKey::StackContent(stack, id) => {
                self.stack_contents.get(&(*stack, *id)).cloned().map(Object::StackContent)
            }
            ObjectKey::Audit(number) => self.audit.get(number).cloned().map(Object::Audit),
        }
    }

    /// Adds an object to the cluster state's tables, or replaces it.
    pub(super) fn store(&mut self, object: Object) {
        match object {
            Object::Cluster(row) => self.cluster = Some(row),
            Object::Node(row) => self.store_node(row),
            Object::Service(row) => {
                let (id, name) = (row.id, row.name.clone());
                let old = self.services.insert(id, Arc::clone(&row));
                self.port_holders.replace_service(old.as_deref(), Some(&row));
                let owner = IpAddressOwner::Service(id);
                self.free(old.iter().flat_map(|old| &old.virtual_ips), owner);
                for it in &row.virtual_ips {
                    self.addresses.insert((it.network, it.addr), Arc::new(owner));
                }
                rename(&mut self.service_names, old.map(|old| old.name.clone()), &name, id);
            }
            Object::SpecVersion(row) => {
                self.erase(&ObjectKey::SpecVersion(row.service, row.number));
                if let Some(key) = canary::index_key(&row) {
                    self.canary_versions.insert(key, Arc::clone(&row));
                }
                if row.spec.is_one_off() {
                    self.one_off_versions.insert((row.service, row.number), Arc::clone(&row));
                }
                self.spec_features.insert(&row);
                self.port_holders.replace_version(None, Some(&row));
                self.specs.insert((row.service, row.number), row);
            }
            Object::Task(row) => self.store_task(row),
            Object::Network(row) => {
                let (id, name, removing) = (row.id, row.name.clone(), row.removing);
                self.networks.insert(id, row);
                // The name of a network never changes, and is free for another network as soon as
                // the removal begins.
                if removing {
                    self.forget_network_name(id, &name);
                } else {
                    self.network_names.insert(index_name(&name), Arc::new(id));
                }
            }
            Object::NetworkNode(row) => {
                let owner = Arc::new(IpAddressOwner::Gateway(row.node));
                self.addresses.insert((row.network, IpAddr::V4(row.gateway)), owner);
                self.network_nodes.insert((row.network, row.node), row);
            }
            Object::GitSource(row) => {
                self.git_sources.insert(row.id, row);
            }
            Object::Secret(row) => {
                let (id, name) = (row.id, row.spec.name.clone());
                let old = self.secrets.insert(id, row);
                rename(&mut self.secret_names, old.map(|old| old.spec.name.clone()), &name, id);
            }
            Object::Config(row) => {
                let (id, name) = (row.id, row.spec.name.clone());
                let old = self.configs.insert(id, row);
                rename(&mut self.config_names, old.map(|old| old.spec.name.clone()), &name, id);
            }
            Object::Claim(row) => {
                self.claim_table.insert(Arc::clone(&row));
                self.claims.insert(row.id, row);
            }
            Object::ClusterVolume(row) => drop(self.cluster_volumes.insert(row.id, row)),
            Object::ClusterImage(row) => {
                self.cluster_images.insert(row.id(), row);
            }
            Object::Stack(row) => drop(self.stacks.insert(row.id, row)),
            Object::StackContent(row) => drop(self.stack_contents.insert((row.stack, row.id), row)),
            Object::Audit(row) => {
                self.audit.insert(row.number, row);
            }
        }
    }

    /// Removes an object from the cluster state's tables.
    pub(super) fn erase(&mut self, key: &ObjectKey) {
        match key {
            ObjectKey::Cluster => self.cluster = None,
            ObjectKey::Node(id) => {
                self.nodes.remove(id);
                self.manager_nodes.remove(id);
                self.unreachable_nodes.remove(id);
            }
            ObjectKey::Service(id) => {
                if let Some(old) = self.services.remove(id) {
                    self.free(old.virtual_ips.iter(), IpAddressOwner::Service(*id));
                    self.port_holders.replace_service(Some(&old), None);
                    self.service_names.remove(&index_name(&old.name));
                }
            }
            ObjectKey::SpecVersion(id, number) => {
                self.one_off_versions.remove(&(*id, *number));
                let old = self.specs.remove(&(*id, *number));
                if let Some(old) = &old {
                    self.spec_features.remove(old);
                }
                self.port_holders.replace_version(old.as_deref(), None);
                if let Some(key) = old.and_then(|old| canary::index_key(&old)) {
                    self.canary_versions.remove(&key);
                }
            }
            ObjectKey::Task(id) => {
                if let Some(old) = self.tasks.remove(id) {
                    self.release(&old);
                    self.tasks_by_service.remove(&(old.service, old.id));
                    if let Some(node) = old.node {
                        self.tasks_by_node.remove(&(node, old.id));
                    }
                }
            }
            ObjectKey::Network(id) => {
                if let Some(old) = self.networks.remove(id) {
                    self.forget_network_name(*id, &old.name);
                }
            }
            ObjectKey::NetworkNode(network, node) => {
                if let Some(old) = self.network_nodes.remove(&(*network, *node)) {
                    self.addresses.remove(&(*network, IpAddr::V4(old.gateway)));
                }
            }
            ObjectKey::GitSource(id) => {
                self.git_sources.remove(id);
            }
            ObjectKey::Secret(id) => {
                if let Some(old) = self.secrets.remove(id) {
                    self.secret_names.remove(&index_name(&old.spec.name));
                }
            }
            ObjectKey::Config(id) => {
                if let Some(old) = self.configs.remove(id) {
                    self.config_names.remove(&index_name(&old.spec.name));
                }
            }
            ObjectKey::Claim(id) => {
                if let Some(old) = self.claims.remove(id) {
                    self.claim_table.remove(&old);
                }
            }
            ObjectKey::ClusterImage(id) => {
                self.cluster_images.remove(id);
            }
            ObjectKey::ClusterVolume(id) => drop(self.cluster_volumes.remove(id)),
            ObjectKey::Stack(id) => drop(self.stacks.remove(id)),
            ObjectKey::StackContent(stack, id) => drop(self.stack_contents.remove(&(*stack, *id))),
            ObjectKey::Audit(number) => drop(self.audit.remove(number)),
        }
    }

    fn store_node(&mut self, row: Arc<Node>) {
        match row.manager {
            Some(_) => self.manager_nodes.insert(row.id, Arc::clone(&row)),
            None => self.manager_nodes.remove(&row.id),
        };
        let is_down = row.status.reachability == Reachability::Unreachable;
        self.unreachable_nodes.set(row.id, is_down.then_some(()));
        self.nodes.insert(row.id, row);
    }

    fn store_task(&mut self, row: Arc<Task>) {
        let old = self.tasks.insert(row.id, Arc::clone(&row));
        let held =
            |task: &Task| (!task.status.state.is_terminal(), task.node, task.addresses.len());
        if old.as_deref().map(held) != Some(held(&row)) {
            if let Some(old) = &old {
                self.release(old);
            }
            self.reserve(&row);
        }
        self.tasks_by_service.insert((row.service, row.id), Arc::clone(&row));
        if let Some(node) = row.node {
            self.tasks_by_node.insert((node, row.id), row);
        }
    }

    /// Indexes the addresses and host ports of a task that has not ended.
    fn reserve(&mut self, task: &Task) {
        if task.status.state.is_terminal() {
            return;
        }
        for it in &task.addresses {
            self.addresses.insert((it.network, it.addr), Arc::new(IpAddressOwner::Task(task.id)));
        }
        for (node, protocol, port) in self.ports_wanted(task) {
            self.host_ports.insert((node, protocol, port), Arc::new(task.id));
        }
    }

    /// Frees the addresses and host ports that [`Self::reserve`] indexed. Ports are found by their owner, since the
    /// task's spec version may be gone by now.
    fn release(&mut self, task: &Task) {
        self.free(task.addresses.iter(), IpAddressOwner::Task(task.id));
        let Some(node) = task.node else { return };
        let taken: Vec<_> = self
            .ports_taken_on(node)
            .filter(|(_, _, owner)| *owner == task.id)
            .map(|(protocol, port, _)| (node, protocol, port))
            .collect();
        for key in taken {
            self.host_ports.remove(&key);
        }
    }

    /// Removes IP addresses from the index of addresses in use, if they still belong to the given owner.
    fn free<'a>(&mut self, all: impl Iterator<Item = &'a TaskAddress>, owner: IpAddressOwner) {
        for it in all {
            let key = (it.network, it.addr);
            if self.addresses.get(&key).is_some_and(|by| **by == owner) {
                self.addresses.remove(&key);
            }
        }
    }

    fn forget_network_name(&mut self, id: NetworkId, name: &str) {
        let name = index_name(name);
        if self.network_names.get(&name).is_some_and(|named| **named == id) {
            self.network_names.remove(&name);
        }
    }

    /// The fixed host ports that a task opens on its node.
    pub(super) fn ports_wanted(&self, task: &Task) -> Vec<(NodeId, Protocol, u16)> {
        let (Some(node), Some(version)) = (task.node, self.spec(task.service, task.spec)) else {
            return Vec::new();
        };
        let fixed = |port: &&PortConfig| port.published_port != 0;
        let ports = version.spec.host_ports().filter(fixed);
        ports.map(|port| (node, port.protocol, port.published_port)).collect()
    }

    /// The host ports in use on a node, each with its task.
    pub fn ports_taken_on(
        &self,
        node: NodeId,
    ) -> impl Iterator<Item = (Protocol, u16, TaskId)> + '_ {
        let range = (node, Protocol::Tcp, 0)..=(node, Protocol::Sctp, u16::MAX);
        self.host_ports.range(range).map(|((_, protocol, port), task)| (*protocol, *port, **task))
    }
}

/// Normalizes an object's name to lower case for the name indexes, because Docker compares names case-insensitively.
pub(super) fn index_name(name: &str) -> String {
    name.to_lowercase()
}

fn rename<Id>(names: &mut super::Table<String, Id>, old: Option<String>, new: &str, id: Id) {
    let new = index_name(new);
    if let Some(old) = old.map(|old| index_name(&old)).filter(|old| *old != new) {
        names.remove(&old);
    }
    names.insert(new, Arc::new(id));
}
