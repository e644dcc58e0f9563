//! When a cluster volume may leave a node that does not respond.
//!
//! Stopping the node's tasks is not enough. A node that is cut off from the storage cannot unmount, and writes its cached
//! blocks when the network returns. So the volume waits for the node to confirm the unmount, unless the plugin's detach ends
//! the node's access (fencing). CSI has no capability that says so, and some plugins announce a detach that does nothing:
//! only an admin can declare it.
//!
//! A declaration is refused, or ignored, for a plugin without `PUBLISH_UNPUBLISH_VOLUME`. It also applies to running tasks, but
//! not on a node that is already lost. A volume does not leave a node whose daemon was stopped on purpose, because its container
//! keeps running. A node does not stop a task whose successor could not start (`successors`), nor one whose volume several nodes
//! may use at once: all tasks with the sharing `readonly` or `all`, and the readers with `onewriter`.

use swarm_domain::Node;
use swarm_domain::cluster_volume::spec::{VolumeAvailability, VolumeUsage};
use swarm_domain::cluster_volume::{AttachmentState, ClusterVolume, VolumeAttachment};
use swarm_domain::node::Reachability;
use swarm_domain::volume::lease::FencingMode;

use crate::{Change, State};

impl State {
    /// Whether a plugin is known to have no call that detaches a volume. A declaration that it fences is then void.
    pub fn csi_plugin_cannot_detach(&self, name: &str) -> bool {
        self.nodes.values().filter_map(|it| it.csi_controller(name)).any(|it| it.cannot_detach)
    }

    pub(super) fn csi_plugin_fences(&self, name: &str) -> bool {
        let declared = self.cluster.as_ref().and_then(|it| it.spec.fencing_csi_plugins.as_ref());
        declared.is_some_and(|it| it.contains(name)) && !self.csi_plugin_cannot_detach(name)
    }

    /// Whether an attachment may end without its node's confirmation, once the node has had the time to stop its tasks.
    pub fn can_fence(&self, volume: &ClusterVolume, attachment: &VolumeAttachment) -> bool {
        self.csi_plugin_fences(&volume.spec.driver)
            && attachment.users.values().all(|it| it.is_self_fencing)
    }

    /// If a volume stays on a node that is down until a person acts, returns why, and what to do.
    pub fn wait_for_lost_node(&self, volume: &ClusterVolume, node: &Node) -> Option<String> {
        let attachment = volume.status.attachments.get(&node.id)?;
        let is_in_use = !attachment.users.is_empty();
        let may_be_mounted = matches!(
            attachment.state,
            AttachmentState::Published | AttachmentState::PendingNodeUnpublish
        );
        if node.status.reachability != Reachability::Unreachable || !(is_in_use || may_be_mounted) {
            return None;
        }
        let keeps_tasks = is_in_use && node.has_stopped_fencing(FencingMode::Leader)
            || attachment.users.values().any(|it| !it.is_self_fencing);
        let host = node.title();
        let driver = &volume.spec.driver;
        let reason = if keeps_tasks {
            "a task may still run there".to_owned()
        } else if self.csi_plugin_fences(driver) {
            return None;
        } else if self.csi_plugin_cannot_detach(driver) {
            format!("it may still write, and the plugin {driver} cannot detach volumes")
        } else {
            format!("it may still write, and the plugin {driver} is not declared to fence")
        };
        let removal = self.node_removal_command(node);
        Some(format!(
            "{host}, which is down ({reason}): start or reconnect that node; if it is lost for good, make sure that it is \
             off and run `{removal}`"
        ))
    }

    /// Returns the changes that pause the volumes to which nodes that a recovery removes may still write. A recovery stops
    /// no containers, and the planner takes a removed node to be off.
    pub fn pause_cluster_volumes_of(&self, is_removed: impl Fn(&Node) -> bool) -> Vec<Change> {
        let paused = |volume: &ClusterVolume| {
            let options = &volume.spec.options;
            let mut nodes = volume.status.attachments.keys().filter_map(|id| self.node(*id));
            let host = nodes.find(|it| is_removed(it))?.title();
            if self.csi_plugin_fences(&volume.spec.driver)
                || !options.access_mode.is_exclusive_for(VolumeUsage::ReadWrite)
            {
                return None;
            }
            let mut volume = volume.clone();
            if options.availability == VolumeAvailability::Active {
                volume.spec.options.availability = VolumeAvailability::Pause;
            }
            volume.status.paused_for_host = Some(host);
            Some(Change::update_cluster_volume(volume))
        };
        self.cluster_volumes.values().filter_map(|it| paused(it)).collect()
    }
}

/// If a recovery has paused a volume, returns for which node, and what to do.
pub fn wait_for_removed_node(volume: &ClusterVolume) -> Option<String> {
    let host = volume.status.paused_for_host.as_ref()?;
    let name = &volume.spec.name;
    Some(format!(
        "{host}, which a recovery has removed (it may still write): unless that machine is a node again, run \
         `swarm leave --force` there or make sure that it is off; then an admin runs `swarm volume update --availability active {name}`"
    ))
}
