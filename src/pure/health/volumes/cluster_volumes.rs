//! The alarms for cluster volumes that are stuck, and for CSI plugins that do not respond.

use swarm_domain::node::Reachability;
use swarm_state::State;

use crate::alarm::{Alarm, AlarmName};
use crate::facts::name_of;

pub(crate) fn alarms(state: &State) -> Vec<Alarm> {
    let mut found = Vec::new();
    for volume in state.cluster_volumes.values() {
        let problems = state.cluster_volume_problems(volume);
        if !problems.is_empty() {
            let (subject, text) = (volume.spec.name.clone(), problems.join("; "));
            found.push(Alarm { name: AlarmName::ClusterVolumeStuck, subject, text });
        }
    }
    for node in state.nodes.values().filter(|it| it.status.reachability == Reachability::Reachable)
    {
        for plugin in node.description.iter().flat_map(|it| &it.csi_plugins) {
            let Some(error) = &plugin.error else { continue };
            found.push(Alarm {
                name: AlarmName::CsiPluginDown,
                subject: format!("{}/{}", name_of(node), plugin.plugin_name),
                text: format!("{error}: start the plugin, or remove it from the node"),
            });
        }
    }
    found
}
