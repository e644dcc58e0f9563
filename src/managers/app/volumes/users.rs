//! Finds the tasks that use a volume, and the node that a volume name refers to.

use std::sync::Arc;

use swarm_domain::container::MountKind;
use swarm_domain::volume::mount::VolumeAffinity;
use swarm_domain::volume::volume_name;
use swarm_domain::{Node, NodeId, ServiceSpec, Task};
use swarm_state::State;

use crate::Error;

/// The tasks on a node that mount a volume and may still run, each with its spec.
pub(super) fn tasks_using<'a>(
    state: &'a State,
    node: NodeId,
    volume: &'a str,
) -> impl Iterator<Item = (&'a Arc<Task>, &'a Arc<ServiceSpec>)> {
    state.tasks_on(node).filter(|task| task.may_run()).filter_map(move |task| {
        let spec = &state.spec(task.service, task.spec)?.spec;
        let mounts = spec.task_template.containers().flat_map(|it| &it.mounts);
        let mut sources = mounts.filter(|it| it.kind == MountKind::Volume).map(|it| &it.source);
        let is_meant = |source: &String| {
            volume_name(source, &spec.name, task.slot).is_some_and(|it| it == volume)
        };
        sources.any(is_meant).then_some((task, spec))
    })
}

/// Whether the orchestrator stops a task automatically when one of the task's volumes is moved or restored.
pub(super) fn yields_to_maintenance(
    state: &State,
    task: &Task,
    spec: &ServiceSpec,
    volume: &str,
) -> bool {
    tie_of(state, task, spec, volume).is_some()
}

/// Returns the kind of volume affinity that binds a task to the node of a volume, or `None` if the volume does not bind
/// the task.
pub(super) fn tie_of(
    state: &State,
    task: &Task,
    spec: &ServiceSpec,
    volume: &str,
) -> Option<VolumeAffinity> {
    let current = state.service(task.service).and_then(|it| state.current_spec(it));
    let sources = spec.tied_sources(&current.map_or(spec, Arc::as_ref).labels);
    let mut volumes = sources.iter().filter_map(|it| it.of_slot(&spec.name, task.slot));
    volumes.find(|it| it.name == volume).map(|it| it.tie)
}

/// Returns the node that has the current copy of a volume, for requests that name no node. If several nodes qualify, the
/// node in the parameter `but` is excluded.
pub(super) fn node_with_volume(
    state: &State,
    name: &str,
    but: Option<NodeId>,
) -> Result<NodeId, Error> {
    let data = state.data();
    let all = |is_meant: &dyn Fn(NodeId) -> bool| -> Vec<NodeId> {
        state.nodes.values().map(|node| node.id).filter(|node| is_meant(*node)).collect()
    };
    let is_used = |node| {
        data.claimed_copy(node, name).is_some() || tasks_using(state, node, name).next().is_some()
    };
    let has_data = |node| {
        data.reported(node, name).is_some_and(|it| !it.empty)
            && data.other_copy(node, name).is_none()
    };
    let mut nodes: Vec<_> = data.current_copies(name).iter().map(|copy| copy.node()).collect();
    if nodes.is_empty() {
        nodes = all(&is_used);
    }
    if nodes.is_empty() {
        nodes = all(&has_data);
    }
    if nodes.len() > 1 {
        nodes.retain(|node| Some(*node) != but);
    }
    match nodes.as_slice() {
        [one] => Ok(*one),
        [] => Err(Error::invalid(format!(
            "no node has a current copy of a volume {name}: `swarm volume ls` lists the volumes; name one as NODE/{name}"
        ))),
        several => {
            let names: Vec<_> =
                several.iter().map(|id| state.volume_reference(*id, name)).collect();
            let text =
                format!("several nodes have a volume {name}: specify one of {}", names.join(", "));
            Err(Error::invalid(text))
        }
    }
}

/// The name of a node's volume as users write it: `NODE/VOLUME`.
pub(super) fn qualified_name(node: &Node, volume: &str) -> String {
    format!("{}/{volume}", node.title())
}
