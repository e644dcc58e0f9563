//! Updates the roles and settings of the cluster's nodes, and removes nodes.

use std::sync::Arc;

use super::error::{Error, GrpcStatusCode};
use super::{App, ChangeOrigin, RequestStateSnapshot, lookup};
use crate::domain::access::Permission;
use crate::domain::cluster::MANAGERS_MAX;
use crate::domain::labels::SSH;
use crate::domain::node::{Membership, NodeSpec, Reachability, Role};
use crate::domain::{Node, Revision};
use crate::state::{Change, Object, ObjectKey, Precondition, Rejection, State};

/// Updates a node's spec. Fails if the node has changed since revision `at`, which the client last read.
pub(crate) async fn update(
    app: &App,
    by: &ChangeOrigin,
    (text, at): (&str, Revision),
    spec: NodeSpec,
) -> Result<(), Error> {
    spec.validate().map_err(|error| Error::control(GrpcStatusCode::InvalidArgument, error))?;
    let read = app.read_to_change().await?;
    let node = lookup::node(&read.view, text)?;
    // An admin's `swarm upgrade` logs in at this address, and may send it a password for sudo.
    if spec.labels.get(SSH) != node.spec.labels.get(SSH) {
        by.caller.authorize(Permission::Admin)?;
    }
    match (node.spec.role, spec.role) {
        (Role::Worker, Role::Manager) => check_promotion(&read.view, node)?,
        (Role::Manager, Role::Worker) => check_demotion(&read.view, node)?,
        (Role::Worker, Role::Worker) | (Role::Manager, Role::Manager) => {}
    }
    let changed = Node { spec, ..(**node).clone() };
    let object = Object::Node(Arc::new(changed));
    let change = Change::Put { object, expect: Precondition::SpecAt(at) };
    app.propose(&read.store, by, vec![change]).await?;
    Ok(())
}

fn check_promotion(state: &State, node: &Node) -> Result<(), Error> {
    if node.description.as_ref().is_some_and(|it| it.nat_addr.is_some()) {
        return Err(Error::invalid(format!(
            "node {} is behind NAT: a manager must be directly reachable by all nodes",
            node.title()
        )));
    }
    let managers = state.nodes.values().filter(|node| node.spec.role == Role::Manager).count();
    if managers >= MANAGERS_MAX {
        return Err(Rejection::TooManyManagers { max: MANAGERS_MAX }.into());
    }
    Ok(())
}

/// Checks that the remaining managers would still have a quorum after a manager is demoted.
fn check_demotion(state: &State, leaving: &Node) -> Result<(), Error> {
    let refused = |text| Err(Error::control(GrpcStatusCode::FailedPrecondition, text));
    let managers = state.nodes.values().filter(|node| node.spec.role == Role::Manager).count();
    if managers <= 1 {
        return refused("attempting to demote the last manager of the swarm");
    }
    let others = state.nodes.values().filter(|node| {
        let votes = node.manager.is_some_and(|it| it.membership == Membership::Voter);
        votes && node.id != leaving.id
    });
    let (mut members, mut reachable) = (0usize, 0usize);
    for node in others {
        members += 1;
        reachable += usize::from(node.is_heard_as_manager());
    }
    let was_voter = leaving.manager.is_some_and(|it| it.membership == Membership::Voter);
    if was_voter && reachable < members / 2 + 1 {
        return refused("can't remove member from the raft: this would result in a loss of quorum");
    }
    Ok(())
}

/// Removes a node.
pub(crate) async fn remove(
    app: &App,
    by: &ChangeOrigin,
    text: &str,
    removal: NodeRemovalMode,
) -> Result<(), Error> {
    let remove = |read: &RequestStateSnapshot| {
        let node = lookup::node(&read.view, text)?;
        check_removal(node, removal)?;
        let key = ObjectKey::Node(node.id);
        // The node may come back or be promoted in between: the check must hold at the removal.
        Ok(vec![Change::Delete { key, expect: Precondition::At(node.meta.revision) }])
    };
    app.change(by, remove).await
}

/// Whether a node may be removed while it is reachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeRemovalMode {
    IfDown,
    Forced,
}

fn check_removal(node: &Node, removal: NodeRemovalMode) -> Result<(), Error> {
    let is_member = node.manager.is_some_and(|it| it.membership != Membership::Removed);
    if node.spec.role == Role::Manager || is_member {
        let text = format!(
            "node {} is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal",
            node.id
        );
        return Err(Error::control(GrpcStatusCode::FailedPrecondition, text));
    }
    if removal == NodeRemovalMode::IfDown && node.status.reachability == Reachability::Reachable {
        let text = format!("node {} is not down and can't be removed", node.id);
        return Err(Error::control(GrpcStatusCode::FailedPrecondition, text));
    }
    Ok(())
}
