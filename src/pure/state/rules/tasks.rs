//! The invariants of tasks.

use swarm_domain::{Task, TaskState};

use super::{broken, check_address_free, missing};
use crate::{IpAddressOwner, ObjectKey, Rejection, State};

pub(super) fn check_task_references(state: &State, new: &Task) -> Result<(), Rejection> {
    let service = ObjectKey::Service(new.service);
    state.service(new.service).ok_or_else(|| missing(&service))?;
    let version = ObjectKey::SpecVersion(new.service, new.spec);
    state.spec(new.service, new.spec).map(|_| ()).ok_or_else(|| missing(&version))
}

pub(super) fn check_task_monotonic(new: &Task, old: &Task) -> Result<(), Rejection> {
    let origin = |it: &Task| (it.service, it.spec, it.slot, it.run);
    let origin = origin(new) == origin(old);
    ensure!(origin, "the service, spec version and slot of a task must not change");
    ensure!(
        old.node.is_none() || new.node == old.node,
        "the node of a task must not change once it is assigned"
    );
    let addressed = old.addresses.is_empty() || new.addresses == old.addresses;
    ensure!(addressed, "the addresses of a task must not change once they are set");
    ensure!(
        new.desired >= old.desired,
        "the desired state of a task must not go back to an earlier state"
    );
    ensure!(
        new.status.state >= old.status.state,
        "the state of a task must not go back to an earlier state"
    );
    Ok(())
}

pub(super) fn check_task_state(new: &Task) -> Result<(), Rejection> {
    let state = new.status.state;
    ensure!(
        state != TaskState::Remove,
        "`remove` may only be the desired state of a task, not its observed state"
    );
    let placed = state < TaskState::Assigned || state.is_terminal() || new.node.is_some();
    ensure!(placed, "an assigned task must have a node");
    Ok(())
}

/// The node, host ports and addresses of a task must exist and be free. A task that has ended holds
/// none.
pub(super) fn check_task_resources(
    state: &State,
    new: &Task,
    known: Option<&Task>,
) -> Result<(), Rejection> {
    if new.status.state.is_terminal() {
        return Ok(());
    }
    let had_node = known.is_some_and(|old| old.node.is_some());
    let had_addresses = known.is_some_and(|old| !old.addresses.is_empty());
    if let Some(id) = new.node.filter(|_| !had_node) {
        let key = ObjectKey::Node(id);
        state.node(id).ok_or_else(|| missing(&key))?;
        for (node, protocol, port) in state.ports_wanted(new) {
            if state.host_ports.get(&(node, protocol, port)).is_some_and(|it| **it != new.id) {
                let protocol = protocol.as_str();
                return broken(format!("port {port}/{protocol} is taken on node {node}"));
            }
        }
    }
    for it in new.addresses.iter().filter(|_| !had_addresses) {
        check_address_free(state, it.network, it.addr, IpAddressOwner::Task(new.id))?;
    }
    Ok(())
}
