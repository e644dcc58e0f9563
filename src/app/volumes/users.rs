//! The services that use a volume, and how they follow it to another node: by their constraints,
//! which users read and change in the same way.

use std::sync::Arc;

use crate::app::{App, Error, Fault, Read, Requester, lookup, services};
use crate::domain::container::{MountKind, RegistryAuth};
use crate::domain::placement::Constraint;
use crate::domain::policy::UpdateOrder;
use crate::domain::volume::VolumeSwitch;
use crate::domain::{Claim, Format, Node, NodeId, ServiceSpec};
use crate::health::name_of;
use crate::state::{Change, View};

/// A service that was led to another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LedService {
    /// The service's name.
    pub(super) name: String,
    /// Its constraints until then.
    pub(super) before: Vec<String>,
}

/// The manager that brings data over while services stand still.
#[derive(Clone, Copy, Debug)]
pub(super) struct Carrier {
    pub(super) by: NodeId,
    /// The most bytes per second; 0 is no limit.
    pub(super) rate: u64,
}

/// The way of the claims on a volume.
#[derive(Clone, Copy, Debug)]
struct ClaimWay<'a> {
    volume: &'a str,
    from: NodeId,
    to: NodeId,
    carrier: Option<Carrier>,
    /// Whether they return, as the move is given up.
    returns: bool,
}

/// The names of the services whose live tasks mount a volume, with the tasks' nodes.
pub(super) fn users(view: &View, volume: &str) -> Vec<(String, NodeId)> {
    let using = view.tasks.values().filter(|task| task.is_live()).filter_map(|task| {
        let spec = &view.spec(task.service, task.spec)?.spec;
        let mut mounts = spec.task_template.containers().flat_map(|it| &it.mounts);
        let uses = mounts.any(|it| it.kind == MountKind::Volume && it.source == volume);
        Some((view.service(task.service)?.name.clone(), task.node.filter(|_| uses)?))
    });
    let mut using: Vec<_> = using.collect();
    using.sort_unstable();
    using.dedup();
    using
}

/// The names of the services that a volume belongs to, with the nodes where it is: those whose tasks
/// use it, and those that wait for it, as on a drained node.
pub(super) fn owners(view: &View, volume: &str) -> Vec<(String, NodeId)> {
    let waits = |claim: &&Arc<Claim>| {
        let service = view.service_named(&claim.service).filter(|it| !it.removing);
        let version = service.and_then(|it| view.spec(it.id, it.current));
        let mounts = |spec: &ServiceSpec| {
            let mut mounts = spec.task_template.containers().flat_map(|it| &it.mounts);
            mounts.any(|it| it.kind == MountKind::Volume && it.source == claim.source)
        };
        claim.volume == volume && !claim.detached && version.is_some_and(|it| mounts(&it.spec))
    };
    let waiting = view.claims.values().filter(waits).map(|it| (it.service.clone(), it.node));
    let mut owners: Vec<_> = users(view, volume).into_iter().chain(waiting).collect();
    owners.sort_unstable();
    owners.dedup();
    owners
}

/// The node whose volume a name means, if the client named none. `but` is out of the question.
pub(super) fn holder(view: &View, name: &str, but: Option<NodeId>) -> Result<NodeId, Error> {
    let is_meant = |node: &NodeId| Some(*node) != but;
    let claims = view.claims.values().filter(|it| it.volume == name && !it.detached);
    let claimed = claims.map(|it| it.node);
    let used = users(view, name).into_iter().map(|(_, node)| node);
    let mut nodes: Vec<_> = used.chain(claimed).filter(is_meant).collect();
    if nodes.is_empty() {
        let has = |node: &Node| node.volumes().iter().any(|it| it.name == name && !it.empty);
        let holders = view.nodes.values().filter(|node| has(node));
        nodes = holders.map(|node| node.id).filter(is_meant).collect();
    }
    nodes.sort_unstable();
    nodes.dedup();
    match nodes.as_slice() {
        [one] => Ok(*one),
        [] => Err(Error::invalid(format!(
            "no other node has a volume {name}: `swarm volume ls` lists them"
        ))),
        several => {
            let names = several.iter().filter_map(|id| view.node(*id));
            let names: Vec<_> = names.map(|node| format!("{}/{name}", name_of(node))).collect();
            let text =
                format!("several nodes have a volume {name}: say which: {}", names.join(", "));
            Err(Error::invalid(text))
        }
    }
}

/// Checks whether the services that use a volume on a node can follow it.
///
/// # Errors
/// What the user can do about a service that cannot.
pub(super) fn check(view: &View, volume: &str, node: NodeId) -> Result<(), Error> {
    for (name, _) in owners(view, volume).into_iter().filter(|(_, home)| *home == node) {
        let Some(service) = view.service_named(&name) else { continue };
        let Some(version) = view.spec(service.id, service.current) else { continue };
        let spec = &version.spec;
        let order = spec.update_config.as_ref().and_then(|it| it.order);
        if !matches!(spec.replicas(), Some(0 | 1)) {
            return Err(Error::invalid(format!(
                "{name} has not just one task, so it cannot follow one volume: copy the volume instead"
            )));
        }
        if order == Some(UpdateOrder::StartFirst) {
            return Err(Error::invalid(format!(
                "{name} starts new tasks before it stops old ones, so two would use the volume; first: swarm service update --update-order stop-first {name}"
            )));
        }
    }
    Ok(())
}

/// The images of the services that a volume on a node belongs to, with the credentials to get them.
pub(super) fn images(
    view: &View,
    volume: &str,
    node: NodeId,
) -> Vec<(String, Option<RegistryAuth>)> {
    let mut images = Vec::new();
    for (name, _) in owners(view, volume).into_iter().filter(|(_, home)| *home == node) {
        let version = view.service_named(&name).and_then(|it| view.spec(it.id, it.current));
        let needed = version.iter().flat_map(|it| it.spec.task_template.images());
        images.extend(needed.map(|(image, auth)| (image.to_owned(), auth)));
    }
    images
}

/// Leads the services that a volume belongs to from one node to another, with their claims on it.
/// `carrier` brings the data over, unless it is there already.
pub(super) async fn lead(
    app: &App,
    volume: &str,
    (from, to): (NodeId, NodeId),
    carrier: Option<Carrier>,
) -> Result<Vec<LedService>, Error> {
    let view = app.read_to_change().await?.view;
    let from = lookup::node(&view, &from.to_string())?;
    let to = lookup::node(&view, &to.to_string())?;
    let way = ClaimWay { volume, from: from.id, to: to.id, carrier, returns: false };
    let mut all = Vec::new();
    for (name, _) in owners(&view, volume).into_iter().filter(|(_, home)| *home == from.id) {
        let mut before = Vec::new();
        let follow = |spec: &mut ServiceSpec| {
            let placement = spec.task_template.placement.get_or_insert_default();
            before.clone_from(&placement.constraints);
            placement.constraints = led(&before, from, &only_on(&view, to));
        };
        edit(app, &name, Some(way), follow).await?;
        all.push(LedService { name, before });
    }
    if all.is_empty() {
        // A removed service finds its data when it is created again.
        app.change(&Requester::daemon(), |read| way.changes(read)).await?;
    }
    Ok(all)
}

/// Gives services the constraints and claims that they had before they were led `from` a node `to`
/// another.
///
/// # Errors
/// Also when another manager than `carrier` goes on with the move.
pub(super) async fn lead_back(
    app: &App,
    services: &[LedService],
    volume: &str,
    (from, to): (NodeId, NodeId),
    carrier: Carrier,
) -> Result<(), Error> {
    let way = ClaimWay { volume, from: to, to: from, carrier: Some(carrier), returns: true };
    for LedService { name, before } in services {
        let return_home = |spec: &mut ServiceSpec| {
            spec.task_template.placement.get_or_insert_default().constraints.clone_from(before);
        };
        match edit(app, name, Some(way), return_home).await {
            // The service was removed meanwhile; the claims return below.
            Err(error) if error.fault == Fault::Missing => {}
            outcome => outcome?,
        }
    }
    app.change(&Requester::daemon(), |read| way.changes(read)).await
}

/// Replaces the tasks of a service.
pub(super) async fn restart(app: &App, name: &str) -> Result<(), Error> {
    edit(app, name, None, |spec| spec.task_template.force_update += 1).await
}

/// Changes the spec of a service, and lets the claims on a volume follow it from a node to another
/// in the same moment: a task that starts in between would go back.
async fn edit(
    app: &App,
    name: &str,
    way: Option<ClaimWay<'_>>,
    mut edit: impl FnMut(&mut ServiceSpec) + Send,
) -> Result<(), Error> {
    let changes = |read: &Read| {
        let Some(service) = read.view.service_named(name) else { return Ok(Vec::new()) };
        let mut spec = ServiceSpec::clone(&services::current(read, service)?.spec);
        edit(&mut spec);
        let changed = services::changed(read, service, spec)?;
        let mut changes = services::with_precondition(changed, service.meta.spec_revision);
        if let Some(way) = way {
            changes.extend(way.changes(read)?);
        }
        Ok(changes)
    };
    app.change(&Requester::daemon(), changes).await
}

impl ClaimWay<'_> {
    fn changes(&self, read: &Read) -> Result<Vec<Change>, Error> {
        let Self { volume, from, to, carrier, returns } = *self;
        let view = &read.view;
        let to = lookup::node(view, &to.to_string())?;
        if returns {
            let by = |it: &Arc<Claim>| it.switch.as_ref().map(|it| it.by);
            let mut others = view.claims_on(from, volume).filter_map(by);
            if others.any(|by| carrier.is_none_or(|it| it.by != by)) {
                let text =
                    "another manager goes on with the move: `swarm volume ls` shows where it is";
                return Err(Error::unavailable(text));
            }
            return Ok(view.move_claims(volume, from, to, |_| None));
        }
        let carrier = carrier.filter(|_| view.format().has(Format::SWITCHES));
        Ok(view.move_claims(volume, from, to, |claim| {
            let Carrier { by, rate } = carrier?;
            let constraints = constraints(view, &claim.service);
            Some(VolumeSwitch { from, by, rate, constraints })
        }))
    }
}

/// The constraints of a service, by its name.
fn constraints(view: &View, service: &str) -> Vec<String> {
    let service = view.service_named(service);
    let version = service.and_then(|it| view.spec(it.id, it.current));
    let placement = version.and_then(|it| it.spec.task_template.placement.as_ref());
    placement.map(|it| it.constraints.clone()).unwrap_or_default()
}

/// The constraint that only one node meets, by its host name if no other node has it.
fn only_on(view: &View, node: &Node) -> String {
    let hostname = |node: &Node| node.description.as_ref().map(|it| it.hostname.clone());
    let name = hostname(node).unwrap_or_default();
    let namesakes = view.nodes.values().filter(|it| hostname(it).as_ref() == Some(&name));
    match namesakes.count() {
        1 if !name.is_empty() => format!("node.hostname=={name}"),
        _ => format!("node.id=={}", node.id),
    }
}

/// The constraints with which a service runs on another node: the ones that name the old node give
/// way to a new one.
fn led(constraints: &[String], from: &Node, new: &str) -> Vec<String> {
    let names_node = |text: &String| {
        let is_name = text.starts_with("node.hostname") || text.starts_with("node.id");
        is_name && text.contains("==") && Constraint::parse(text).is_ok_and(|it| it.matches(from))
    };
    let others = constraints.iter().filter(|text| !names_node(text) && *text != new);
    others.cloned().chain([new.to_owned()]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::node::Description;
    use crate::state::fixtures::node;

    #[test]
    fn a_constraint_that_names_the_old_node_names_the_new_one() {
        let description = Description { hostname: "host-2".to_owned(), ..Description::default() };
        let from = Node { description: Some(description), ..node(1) };
        let constraints =
            ["node.labels.disk==ssd", "node.hostname == host-2", "node.role!=manager"];
        let led = led(&constraints.map(str::to_owned), &from, "node.hostname==host-3");
        assert_eq!(led, ["node.labels.disk==ssd", "node.role!=manager", "node.hostname==host-3"]);
    }
}
