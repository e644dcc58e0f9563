//! Updates the roles and settings of the cluster's nodes, and removes nodes.

use std::sync::Arc;

use swarm_domain::access::Permission;
use swarm_domain::cluster::MAX_MANAGERS;
use swarm_domain::labels::SSH;
use swarm_domain::node::builder::build_cache_bytes;
use swarm_domain::node::{Availability, Membership, NodeSpec, Reachability, Role};
use swarm_domain::{Labels, Node, Revision};
use swarm_planner::preview_node_update;
use swarm_state::scheduling::drain::TaskRelocation;
use swarm_state::{Change, Object, ObjectKey, Precondition, Rejection, State, View};

use super::error::{Error, ErrorKind, GrpcStatusCode};
use super::{App, Caller, ChangeOrigin, RequestStateSnapshot, lookup};

/// Updates a node's spec. Fails if the node has changed since revision `at`, which the client last read.
pub async fn update(
    app: &App,
    by: &ChangeOrigin,
    text: &str,
    at: Revision,
    spec: NodeSpec,
) -> Result<(), Error> {
    validate(&spec)?;
    let read = app.read_to_change().await?;
    let node = lookup::node(&read.view, text)?;
    check_update(&by.caller, &read.view, node, &spec)?;
    app.propose(&read.store, by, vec![put_spec(node, spec, at)]).await?;
    Ok(())
}

/// A change to the availability and the labels of a node, which leaves the rest of the node's spec as it is.
#[derive(Clone, Debug, Default)]
pub struct NodeSpecPatch {
    pub availability: Option<Availability>,
    pub add_labels: Labels,
    pub remove_labels: Vec<String>,
}

impl NodeSpecPatch {
    /// Returns a node's spec with this patch applied, if the spec is valid and the caller may store it.
    pub fn apply(&self, caller: &Caller, state: &State, node: &Node) -> Result<NodeSpec, Error> {
        let mut spec = node.spec.clone();
        spec.availability = self.availability.unwrap_or(spec.availability);
        spec.labels.extend(self.add_labels.clone());
        for key in &self.remove_labels {
            if spec.labels.remove(key).is_none() {
                return Err(Error::invalid(format!(
                    "node {} has no label {key:?}: `swarm node inspect {}` lists its labels",
                    node.title(),
                    state.node_reference(node)
                )));
            }
        }
        validate(&spec)?;
        check_update(caller, state, node, &spec)?;
        caller
            .authorize_changes(state, &[put_spec(node, spec.clone(), node.meta.spec_revision)])?;
        Ok(spec)
    }
}

/// Changes the availability and the labels of a node.
pub async fn patch(
    app: &App,
    by: &ChangeOrigin,
    text: &str,
    patch: &NodeSpecPatch,
) -> Result<(), Error> {
    let decide = |read: &RequestStateSnapshot| {
        let node = lookup::node(&read.view, text)?;
        let spec = patch.apply(&by.caller, &read.view, node)?;
        Ok(vec![put_spec(node, spec, node.meta.spec_revision)])
    };
    app.change(by, decide).await
}

/// Predicts what a change to the availability and the labels of a node would do to tasks. Nothing is changed.
pub async fn preview(
    app: &App,
    caller: &Caller,
    view: &View,
    text: &str,
    patch: &NodeSpecPatch,
) -> Result<Vec<TaskRelocation>, Error> {
    let node = lookup::node(view, text)?;
    let node = Node { spec: patch.apply(caller, view, node)?, ..(**node).clone() };
    let (view, now, zones) = (view.clone(), app.env.clock.now(), app.env.time_zones.database());
    let planned = app.scope.blocking(move || preview_node_update(&view, &node, now, zones)).await;
    planned.ok_or_else(|| {
        Error::new(ErrorKind::Internal, "the plan for the node's update could not be computed")
    })
}

fn put_spec(node: &Node, spec: NodeSpec, at: Revision) -> Change {
    let object = Object::Node(Arc::new(Node { spec, ..node.clone() }));
    Change::Put { object, expect: Precondition::SpecAt(at) }
}

fn validate(spec: &NodeSpec) -> Result<(), Error> {
    build_cache_bytes(&spec.labels).map_err(Error::invalid)?;
    spec.validate().map_err(|error| Error::control(GrpcStatusCode::InvalidArgument, error))
}

fn check_update(caller: &Caller, state: &State, node: &Node, spec: &NodeSpec) -> Result<(), Error> {
    // An admin's `swarm upgrade` logs in at this address, and may send it a password for sudo.
    if spec.labels.get(SSH) != node.spec.labels.get(SSH) {
        caller.authorize(Permission::Admin)?;
    }
    match (node.spec.role, spec.role) {
        (Role::Worker, Role::Manager) => check_promotion(state, node),
        (Role::Manager, Role::Worker) => check_demotion(state, node),
        (Role::Worker, Role::Worker) | (Role::Manager, Role::Manager) => Ok(()),
    }
}

fn check_promotion(state: &State, node: &Node) -> Result<(), Error> {
    if node.description.as_ref().is_some_and(|it| it.nat_addr.is_some()) {
        return Err(Error::invalid(format!(
            "node {} is behind NAT: a manager must be directly reachable by all nodes",
            node.title()
        )));
    }
    let managers = state.nodes.values().filter(|node| node.spec.role == Role::Manager).count();
    if managers >= MAX_MANAGERS {
        return Err(Rejection::TooManyManagers { max: MAX_MANAGERS }.into());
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
    let left = state.managers_without(leaving);
    if left.is_some_and(|it| it.reachable_others <= it.total.saturating_sub(1) / 2) {
        return refused("can't remove member from the raft: this would result in a loss of quorum");
    }
    Ok(())
}

pub async fn remove(
    app: &App,
    by: &ChangeOrigin,
    text: &str,
    removal: NodeRemovalMode,
) -> Result<(), Error> {
    let remove = |read: &RequestStateSnapshot| {
        let node = match lookup::node(&read.view, text) {
            Ok(node) => node,
            Err(error) => {
                let change = give_up_manager(&read.view, text).ok_or(error)?;
                return check_giving_up(text, removal).map(|()| vec![change]);
            }
        };
        check_removal(node, removal)?;
        if removal == NodeRemovalMode::IfDown {
            super::cluster_volumes::check_node_removal(&read.view, node)?;
            check_unfenced_tasks(&read.view, node)?;
        }
        let key = ObjectKey::Node(node.id);
        // The node may come back or be promoted in between: the check must hold at the removal.
        Ok(vec![Change::Delete { key, expect: Precondition::At(node.meta.revision) }])
    };
    app.change(by, remove).await
}

/// Refuses to remove a silent node without force if it does not stop a task that must never run twice.
fn check_unfenced_tasks(state: &State, node: &Node) -> Result<(), Error> {
    let mut tasks = state.tasks_on(node.id).filter(|_| node.is_silent());
    let task = tasks.find(|it| it.may_run() && node.may_exempt(it));
    let Some(service) = task.and_then(|it| state.service(it.service)) else { return Ok(()) };
    Err(Error::conflict(format!(
        "service {} must never run twice, and may still run on {}: make sure that this host is off, and add --force",
        service.name,
        node.title()
    )))
}

/// Returns the change that ends the wait for the volumes of a manager that a restore has removed, if the host is one.
fn give_up_manager(state: &State, hostname: &str) -> Option<Change> {
    let mut cluster = Arc::clone(state.cluster.as_ref()?);
    let expect = Precondition::At(cluster.meta.revision);
    let restore = Arc::make_mut(&mut cluster).spec.last_restore.as_mut()?;
    let was_awaited = restore.awaited_managers.remove(hostname);
    was_awaited.then_some(Change::Put { object: Object::Cluster(cluster), expect })
}

fn check_giving_up(hostname: &str, removal: NodeRemovalMode) -> Result<(), Error> {
    if removal == NodeRemovalMode::Forced {
        return Ok(());
    }
    let text = format!(
        "{hostname} was a manager before the cluster was restored, and may have newer data of \
         volumes: let it join again; or, if it is lost for good, `swarm node rm --force {hostname}`"
    );
    Err(Error::control(GrpcStatusCode::FailedPrecondition, text))
}

/// Whether a node may be removed while it is reachable, may still write to a cluster volume, or may have newer data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeRemovalMode {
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
        return Err(Error::control(GrpcStatusCode::NodeIsManager, text));
    }
    if removal == NodeRemovalMode::IfDown && node.status.reachability == Reachability::Reachable {
        let text = format!("node {} is not down and can't be removed", node.id);
        return Err(Error::control(GrpcStatusCode::FailedPrecondition, text));
    }
    Ok(())
}
