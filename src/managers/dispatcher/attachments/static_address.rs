//! Reserves the address that a user has chosen for a standalone container (`docker run --ip`).
//!
//! The attachment's task is committed with its service and already has the address, so that the planner allocates none.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use swarm_domain::task::{Slot, TaskAddress};
use swarm_domain::{Network, NodeId, Service, ServiceId, Task, TaskId, TaskState, Timestamp};
use swarm_state::{Change, IpAddressOwner, Object, ObjectKey, Precondition, State};

/// A node's request for a certain address.
#[derive(Clone, Copy, Debug)]
pub(super) struct StaticAddress<'a> {
    pub(super) network: &'a Network,
    pub(super) addr: Ipv4Addr,
    pub(super) node: NodeId,
}

impl StaticAddress<'_> {
    /// Returns the changes that give the address to the task of a new attachment. An attachment of the same node loses it: the
    /// node's engine lets only one container run with an address, and Compose creates a container before it stops the old one.
    pub(super) fn reserve(
        self,
        state: &State,
        id: TaskId,
        service: &Service,
        now: Timestamp,
    ) -> Result<Vec<Change>, String> {
        let mut task = Task::new(id, service, Slot::Number(1), now);
        task.addresses = vec![TaskAddress { network: self.network.id, addr: self.addr.into() }];
        task.status.state = TaskState::Pending;
        let mut changes = Vec::new();
        if let Some((previous, of)) = self.previous_attachment(state)? {
            // The other nodes keep their route to the address.
            (task.node, task.status.state) = (Some(self.node), TaskState::Assigned);
            let removed = Object::Service(Arc::new(Service { removing: true, ..of.clone() }));
            changes.extend([
                Change::Put { object: removed, expect: Precondition::Present },
                Change::Delete { key: ObjectKey::Task(previous), expect: Precondition::Present },
            ]);
        }
        changes.push(Change::Put {
            object: Object::Task(Arc::new(task)),
            expect: Precondition::Absent,
        });
        Ok(changes)
    }

    /// Returns the task and the service of the node's attachment that has the address; `None` if the address is free.
    fn previous_attachment(self, state: &State) -> Result<Option<(TaskId, &Service)>, String> {
        let Self { network, addr, node } = self;
        let name = &network.name;
        if network.subnet.offset(addr).is_none() {
            let subnet = network.subnet;
            return Err(format!("address {addr} is not in network {name}: choose one in {subnet}"));
        }
        if !network.is_allocatable(addr) {
            return Err(format!(
                "address {addr} is reserved in network {name}: choose another one"
            ));
        }
        let host = |id| state.node(id).map(|it| it.title()).unwrap_or_default();
        let service = |id: ServiceId| {
            format!("service {}", state.service(id).map_or("", |it| it.name.as_str()))
        };
        let owner = match state.address_owner(network.id, IpAddr::V4(addr)) {
            None => return Ok(None),
            Some(IpAddressOwner::Gateway(id)) => format!("the gateway of {}", host(id)),
            Some(IpAddressOwner::Service(id)) => service(id),
            Some(IpAddressOwner::Task(id)) => {
                let Some(of) = state.task(id).and_then(|it| state.service(it.service)) else {
                    return Ok(None);
                };
                match state.current_spec(of).and_then(|it| it.attached_on()) {
                    Some(on) if on == node => return Ok(Some((id, of))),
                    Some(on) => format!("a standalone container on {}", host(on)),
                    None => service(of.id),
                }
            }
        };
        Err(format!(
            "address {addr} of network {name} is already in use by {owner}: choose another one, best outside the \
             network's --ip-range"
        ))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swarm_domain::network::NetworkAttachmentSpec;
    use swarm_domain::{Cluster, Format, ServiceSpec};
    use swarm_env::Env;
    use swarm_raft::Store;
    use swarm_state::fixtures as fixed;

    use super::*;

    async fn reserve(store: &Store, number: u8, node: u8, addr: &str) -> Result<(), String> {
        let (id, node, network) =
            (fixed::service_id(number), fixed::node_id(node), fixed::network(2));
        let joins = NetworkAttachmentSpec { target: network.id.to_string(), ..Default::default() };
        let spec = ServiceSpec::attachment(id, node, "c", joins);
        let (service, version) = Service::create(id, spec);
        let request = StaticAddress { network: &network, addr: addr.parse().unwrap(), node };
        let task = TaskId::from_bytes([number; 16]);
        let reserved = request.reserve(&store.view(), task, &service, Timestamp(1))?;
        let changes = [vec![fixed::create(service), fixed::create(version)], reserved].concat();
        store.propose(None, changes, Duration::from_secs(10)).await.unwrap();
        Ok(())
    }

    #[tokio::test]
    async fn only_the_same_node_takes_over_an_address() {
        let store = Store::in_memory(Env::system());
        let changes = vec![
            fixed::create(Cluster { format: Format::NEWEST, ..fixed::cluster() }),
            fixed::create(fixed::network(1)),
            fixed::create(fixed::network(2)),
            fixed::create(fixed::node(1)),
            fixed::create(fixed::node(2)),
        ];
        store.propose(None, changes, Duration::from_secs(10)).await.unwrap();
        reserve(&store, 1, 1, "10.2.0.40").await.unwrap();
        for (addr, why) in [
            ("10.2.0.40", "in use by a standalone container on"),
            ("10.2.0.0", "is reserved"),
            ("10.3.0.40", "choose one in 10.2.0.0/"),
        ] {
            let refused = reserve(&store, 2, 2, addr).await.unwrap_err();
            assert!(refused.contains(why), "{refused}");
        }
        reserve(&store, 3, 1, "10.2.0.40").await.unwrap();
        let view = store.view();
        let owner = view.address_owner(fixed::network_id(2), [10, 2, 0, 40].into());
        assert_eq!(owner, Some(IpAddressOwner::Task(TaskId::from_bytes([3; 16]))));
        assert!(view.service(fixed::service_id(1)).unwrap().removing);
    }
}
