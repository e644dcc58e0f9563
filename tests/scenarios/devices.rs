//! GPUs in scenarios: `gpus=2` on a node; `gpus=2`, `gpus=all` or `gpus=@0` (by name) on a service.

use std::collections::BTreeMap;

use swarm_domain::Format;
use swarm_domain::container::device_request::{DeviceKind, DeviceRequest};
use swarm_domain::node::Description;
use swarm_domain::node::device::{Device, DeviceSource};
use swarm_domain::service::TaskTemplate;
use swarm_state::State;

/// Gives a node GPUs, each under an index and a UUID, and together as `all`.
pub(crate) fn install(description: &mut Description, count: usize) {
    let device = |name: String, indexes: std::ops::Range<usize>| Device {
        source: DeviceSource::Cdi,
        kind: "example.com/gpu".to_owned(),
        name,
        host_paths: indexes.map(|index| format!("/dev/gpu{index}")).collect(),
    };
    let names = (0..count).flat_map(|index| {
        [index.to_string(), format!("GPU-{index}")].map(|name| device(name, index..index + 1))
    });
    description.devices = names.chain([device("all".to_owned(), 0..count)]).collect();
    description.agent_format = Some(Format::NEWEST.0);
}

/// Replaces the GPUs that the tasks of a service request.
pub(crate) fn request(template: &mut TaskTemplate, value: &str) {
    let request = match value.strip_prefix('@') {
        Some(name) => DeviceRequest::named(DeviceKind::any_gpu(), name).map(Some),
        None => DeviceRequest::counted(DeviceKind::any_gpu(), value),
    };
    template.remove_device_requests(|_| true);
    template.add_device_requests(request.unwrap());
}

/// Checks that every placed task has the GPUs that it requests, and that no two unfinished tasks have the same one.
pub(crate) fn check_exclusive(state: &State) {
    let mut holders = BTreeMap::new();
    for task in state.tasks.values().filter(|task| task.may_run()) {
        let template = &state.spec(task.service, task.spec).unwrap().spec.task_template;
        assert_eq!(
            template.device_requests().next().is_none(),
            task.devices.is_empty(),
            "{task:?}"
        );
        for path in task.devices.iter().flat_map(|it| &it.device.host_paths) {
            assert_eq!(
                holders.insert((task.node, path), task.id),
                None,
                "{path} is assigned twice"
            );
        }
    }
}
