//! Queries about volume claims, and about the earlier tasks that a task waits for.

use std::sync::Arc;

use swarm_domain::container::Mount;
use swarm_domain::volume::lease::FencingMode;
use swarm_domain::volume::{ReportedVolume, options_digest};
use swarm_domain::{Labels, Node, NodeId, ServiceSpec, Task, TaskState, VolumeClaim};

use crate::State;

/// The digest of the options that a mount sets for its volume; `None` if it sets none, or if they contain templates.
fn wanted_options(mount: &Mount) -> Option<String> {
    let driver = mount.extra.get("VolumeOptions")?.get("DriverConfig")?;
    let options: Labels = serde_json::from_value(driver.get("Options")?.clone()).ok()?;
    let is_fixed = !options.values().chain([&mount.source]).any(|text| text.contains("{{"));
    let name = driver.get("Name").and_then(serde_json::Value::as_str).unwrap_or_default();
    (is_fixed && !options.is_empty()).then(|| options_digest(name, &options))
}

impl State {
    /// Returns the volume claims on one node's copy of a volume. Each claim records that a service replica has its data
    /// there.
    pub fn claims_on<'a>(
        &'a self,
        node: NodeId,
        volume: &'a str,
    ) -> impl Iterator<Item = &'a Arc<VolumeClaim>> {
        self.claim_table.on_copy(node, volume)
    }

    /// How a task's node says that it keeps the task from running beside its successor; `None` if the task may run twice.
    pub fn fencing_of(&self, task: &Task) -> Option<FencingMode> {
        let node = self.node(task.node?)?;
        let version = self.spec(task.service, task.spec)?;
        FencingMode::of_task(
            task,
            &version.spec,
            |it| node.fencing_of(it),
            |it| node.may_exempt(it),
        )
    }

    /// Returns a node as a restore of this state must store it, if that differs. The lost changes may have exempted any of its
    /// tasks from fencing, so all count as exempt until it reports again.
    pub fn with_presumed_exemptions(&self, node: &Node) -> Option<Node> {
        let is_fenced =
            |it: &&Arc<Task>| it.is_live() && self.fencing_of(it) == Some(FencingMode::Leader);
        let tasks: Vec<_> = self.tasks_on(node.id).filter(is_fenced).map(|it| it.id).collect();
        if tasks.is_empty() {
            return None;
        }
        let mut node = node.clone();
        node.description.as_mut()?.volume_leases.exempt.extend(tasks);
        Some(node)
    }

    /// Returns what an admin must do before a volume can be given another current copy, if a task may write to the copy on
    /// a silent node for ever.
    pub fn unfenced_writer_advice(&self, node: NodeId, volume: &str) -> Option<String> {
        let node = self.node(node).filter(|it| {
            // The node may follow a withdrawal that it has not confirmed yet.
            let mut standbys =
                self.claims_on(it.id, volume).filter_map(|claim| claim.standby.as_ref());
            let is_withdrawn = standbys.any(|standby| standby.is_withdrawn);
            it.is_silent()
                && (is_withdrawn || it.fencing_of(volume) == Some(FencingMode::NoSuccessor))
        })?;
        let writes = |task: &&Arc<Task>| {
            let version = self.spec(task.service, task.spec).filter(|_| task.may_run());
            version.is_some_and(|it| {
                it.spec.is_once() && it.spec.written_volumes(task.slot).any(|it| it == volume)
            })
        };
        self.tasks_on(node.id).find(writes)?;
        let (host, removal) = (node.title(), self.node_removal_command(node));
        Some(format!("make sure that {host} is switched off, and run `{removal}`"))
    }

    /// Whether a task is on an unreachable node, so that its status may be out of date.
    pub fn is_on_unreachable_node(&self, task: &Task) -> bool {
        task.node.is_some_and(|id| self.unreachable_nodes.get(&id).is_some())
    }

    /// Whether a task cannot start yet because an earlier task of its slot is still stopping.
    pub fn waits_for_predecessor(&self, task: &Task) -> bool {
        let stops = |it: &Arc<Task>| {
            it.slot == task.slot && it.may_run() && it.desired > TaskState::Running
        };
        task.desired == TaskState::Ready
            && !task.status.state.is_terminal()
            && self.tasks_of(task.service).any(stops)
    }

    /// Describes a conflict between a spec's volume options and existing volumes of the same name. An engine never
    /// changes the options of a volume.
    pub fn volume_options_conflict(&self, spec: &ServiceSpec) -> Option<String> {
        let mut mounts = spec.task_template.containers().flat_map(|it| &it.mounts);
        mounts.find_map(|mount| {
            let wanted = wanted_options(mount)?;
            let other = |it: &&ReportedVolume| {
                it.name == mount.source && !it.options.is_empty() && it.options != wanted
            };
            let nodes = self.nodes.values();
            let found = nodes.filter_map(|node| Some((node, node.volumes().iter().find(other)?)));
            let found: Vec<_> = found.collect();
            let hosts: Vec<String> = found.iter().map(|(node, _)| node.title()).collect();
            let copies: Vec<_> =
                found.iter().map(|(node, it)| self.volume_reference(node.id, &it.name)).collect();
            let is_share = found.iter().all(|(_, volume)| volume.share);
            let consequence = match is_share {
                true => "the data on its server is kept",
                false => "this deletes its data",
            };
            (!found.is_empty()).then(|| {
                format!(
                    "volume {0} was created with other options on {1}, and options cannot be \
                     changed: give it another name, or remove the services that mount it and run \
                     `swarm volume rm {2}` ({consequence})",
                    mount.source,
                    hosts.join(", "),
                    copies.join(" ")
                )
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixtures::{commit, create, node};

    #[test]
    fn conflicting_volume_options_are_reported_with_their_nodes() {
        let share = |server: &str| {
            let options = json!({"type": "nfs", "o": server, "device": ":/srv"});
            let mount = json!({
                "Type": "volume", "Source": "data", "Target": "/data",
                "VolumeOptions": {"DriverConfig": {"Name": "local", "Options": options}},
            });
            let spec = json!({"TaskTemplate": {"ContainerSpec": {"Mounts": [mount]}}});
            serde_json::from_value::<ServiceSpec>(spec).unwrap()
        };
        let mut state = State::default();
        let mut has = node(4);
        let mount = &share("addr=10.0.0.8").task_template.container_spec.mounts[0];
        let (name, options) = ("data".to_owned(), wanted_options(mount).unwrap());
        let volume = ReportedVolume { name, options, share: true, ..ReportedVolume::default() };
        has.description.as_mut().unwrap().volumes.push(volume);
        commit(&mut state, vec![create(node(5)), create(has)]).0.unwrap();
        assert_eq!(state.volume_options_conflict(&share("addr=10.0.0.8")), None);
        let told = state.volume_options_conflict(&share("addr=10.0.0.9")).unwrap();
        assert!(told.starts_with("volume data was created with other options on n4, "), "{told}");
        assert!(
            told.ends_with("`swarm volume rm n4/data` (the data on its server is kept)"),
            "{told}"
        );
    }
}
