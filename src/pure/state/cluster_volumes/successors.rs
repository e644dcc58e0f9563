//! Where a task's successor could get its cluster volumes, if the task's node were lost and nobody intervened.

use std::collections::BTreeMap;

use swarm_domain::cluster_volume::ClusterVolume;
use swarm_domain::cluster_volume::mount::ClusterVolumeRequest;
use swarm_domain::{Node, NodeId};

use crate::State;

/// Finds the volumes of successors. It remembers which plugins fence, since that depends on all nodes.
#[derive(Debug)]
pub struct SuccessorVolumes<'a> {
    state: &'a State,
    fences: BTreeMap<&'a str, bool>,
    /// The volumes under their names and under those of their groups; filled at the first use.
    by_name: BTreeMap<&'a str, Vec<&'a ClusterVolume>>,
}

impl<'a> SuccessorVolumes<'a> {
    pub const fn new(state: &'a State) -> Self {
        Self { state, fences: BTreeMap::new(), by_name: BTreeMap::new() }
    }

    /// Returns a test for the nodes on which all requests could be met without the node `lost`; `None` if one of them could
    /// be met nowhere.
    pub fn without(
        &mut self,
        lost: NodeId,
        requests: &[ClusterVolumeRequest],
    ) -> Option<impl Fn(&Node) -> bool + use<'a>> {
        let mut choices: Vec<Vec<&ClusterVolume>> = Vec::new();
        for request in requests {
            let named = self.named(request.selector.name()).into_iter();
            let matching = named.filter(|it| request.selector.matches(&it.spec));
            let free: Vec<_> =
                matching.filter(|it| self.would_be_free(it, request, lost)).collect();
            choices.push(Some(free).filter(|it| !it.is_empty())?);
        }
        Some(move |node: &Node| {
            choices.iter().all(|volumes| volumes.iter().any(|it| is_accessible(it, node)))
        })
    }

    fn named(&mut self, name: &str) -> Vec<&'a ClusterVolume> {
        if self.by_name.is_empty() {
            for volume in self.state.cluster_volumes.values() {
                for key in [&volume.spec.name, &volume.spec.options.group] {
                    self.by_name.entry(key).or_default().push(volume);
                }
            }
        }
        self.by_name.get(name).cloned().unwrap_or_default()
    }

    fn would_be_free(
        &mut self,
        volume: &'a ClusterVolume,
        request: &ClusterVolumeRequest,
        lost: NodeId,
    ) -> bool {
        if !volume.spec.options.access_mode.is_exclusive_for(request.usage) {
            return true;
        }
        let Some(attachment) = volume.status.attachments.get(&lost) else {
            return volume.conflicting_user(request.usage).is_none();
        };
        let (state, driver) = (self.state, volume.spec.driver.as_str());
        *self.fences.entry(driver).or_insert_with(|| state.csi_plugin_fences(driver))
            && attachment.users.values().all(|it| volume.is_exclusive_user(it))
    }
}

/// A plugin that is down counts, since it may be back when a successor needs it.
fn is_accessible(volume: &ClusterVolume, node: &Node) -> bool {
    node.csi_plugin(&volume.spec.driver).is_some_and(|it| {
        it.has_node_service() && it.accessible_topology.is_within(volume.accessible_topology())
    })
}
