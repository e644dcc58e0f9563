//! Estimates the encoded size of objects, by which a plan is cut into batches.

use swarm_domain::Task;
use swarm_domain::node::device::AssignedDevice;
use swarm_state::Object;

use super::MAX_BATCH_BYTES;

/// Estimates the encoded size of a state object in bytes, erring on the high side.
pub(super) fn size(object: &Object) -> usize {
    match object {
        Object::Task(task) => task_size(task),
        Object::SpecVersion(version) => {
            64 + serde_json::to_vec(&*version.spec).map_or(4096, |json| json.len())
        }
        Object::Node(node) => {
            let json =
                |value: Result<Vec<u8>, serde_json::Error>| value.map_or(4096, |it| it.len());
            256 + json(serde_json::to_vec(&node.spec))
                + json(serde_json::to_vec(&node.description))
                + node.status.message.len()
        }
        Object::Service(service) => {
            let update = service.update.as_ref().map_or(0, |it| it.message.len());
            let names: usize = service.ports.iter().map(|port| port.name.len() + 48).sum();
            let scaled = service.scaled.as_ref().map_or(0, |it| it.message.len());
            let places = 40 * (service.virtual_ips.len() + service.slot_commands.len());
            let runs: usize =
                service.cron_history.runs.iter().map(|run| run.error.len() + 64).sum();
            256 + service.name.len() + update + scaled + names + places + runs
        }
        Object::Network(network) => {
            let all = network.labels.iter().chain(&network.options);
            let labels: usize = all.map(|(k, v)| k.len() + v.len() + 8).sum();
            128 + network.name.len() + labels
        }
        Object::NetworkNode(_) => 64,
        Object::ClusterVolume(volume) => {
            let json = serde_json::to_vec(&(&volume.spec, &volume.status));
            64 + json.map_or(MAX_BATCH_BYTES, |it| it.len())
        }
        Object::Claim(claim) => {
            let standby = claim.standby.as_ref().map_or(0, |it| 256 + it.error.len());
            let names = claim.service.len() + claim.source.len() + claim.volume.len();
            let failover = claim.last_failover.as_ref().map_or(0, |it| 52 + it.from_host.len());
            360 + names + standby + failover + 64 * claim.superseded.len()
        }
        Object::Cluster(_)
        | Object::GitSource(_)
        | Object::Secret(_)
        | Object::Config(_)
        | Object::ClusterImage(_)
        | Object::Stack(_)
        | Object::StackContent(_)
        | Object::Audit(_) => MAX_BATCH_BYTES,
    }
}

pub(super) fn task_size(task: &Task) -> usize {
    let status = &task.status;
    let container = status.container.as_ref().map_or(0, |it| it.id.len() + 32);
    144 + task.addresses.len() * 40
        + status.message.len()
        + status.error.len()
        + status.check_output.len()
        + status.ports.len() * 32
        + task.volumes.iter().map(|it| 32 + it.name.len()).sum::<usize>()
        + task.devices.iter().map(device_size).sum::<usize>()
        + task.cluster_volumes.iter().map(|it| 48 + it.source.len()).sum::<usize>()
        + container
}

fn device_size(assigned: &AssignedDevice) -> usize {
    let device = &assigned.device;
    let paths = device.host_paths.iter().map(|it| it.len() + 4).sum::<usize>();
    24 + assigned.container.len() + device.kind.len() + device.name.len() + paths
}
