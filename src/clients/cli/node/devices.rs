//! The devices of a node in the output of `swarm node inspect --pretty`.

use std::collections::BTreeSet;

use swarm_client::reply::ApiNode;
use swarm_domain::node::device::Device;

/// Returns a line for each device name of a node, with the tasks that hold the device under any of its names.
pub(super) fn lines(node: &ApiNode) -> Vec<String> {
    let line = |device: &Device| {
        let holders = node.assigned_devices.iter().filter(|it| it.device.conflicts_with(device));
        let tasks: BTreeSet<&str> = holders.map(|it| it.task_id.as_str()).collect();
        match tasks.into_iter().collect::<Vec<_>>().join(", ") {
            tasks if tasks.is_empty() => format!("  {device}\tfree"),
            tasks => format!("  {device}\tin use by task {tasks}"),
        }
    };
    let devices = &node.description.machine.devices;
    let heading = (!devices.is_empty()).then(|| " Devices:".to_owned());
    heading.into_iter().chain(devices.iter().map(line)).collect()
}

#[cfg(test)]
mod tests {
    use swarm_domain::node::device::HeldDevice;

    use super::*;

    #[test]
    fn a_held_device_is_in_use_under_every_name() {
        let mut node = ApiNode::default();
        assert!(lines(&node).is_empty());
        node.description.machine.devices = Device::nvidia_gpus(2);
        let device = node.description.machine.devices[1].clone();
        node.assigned_devices = vec![HeldDevice { task_id: "t1".to_owned(), device }];
        let expected = " Devices:
  nvidia.com/gpu=0\tin use by task t1
  nvidia.com/gpu=GPU-f0\tin use by task t1
  nvidia.com/gpu=1\tfree
  nvidia.com/gpu=GPU-f1\tfree
  nvidia.com/gpu=all\tin use by task t1";
        assert_eq!(lines(&node).join("\n"), expected);
    }
}
