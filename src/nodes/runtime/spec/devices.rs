//! The devices of a container: paths of the host, assigned CDI devices, and the variables for generic resources.

use std::collections::BTreeMap;

use bollard::models::{DeviceMapping, DeviceRequest};
use swarm_domain::container::HostDevice;
use swarm_domain::container::resources::GenericResource;
use swarm_domain::labels::DEVICES;
use swarm_domain::node::device::{Device, DeviceSource, granted_generic_resources};

use super::{ContainerCreationInput, some};

pub(super) fn mapping(device: &HostDevice) -> DeviceMapping {
    DeviceMapping {
        path_on_host: Some(device.path_on_host.clone()),
        path_in_container: Some(device.path_in_container.clone()),
        cgroup_permissions: Some(device.cgroup_permissions.clone()),
    }
}

/// Returns the engine's request for the CDI devices of a container. Its CDI driver refuses a count and options.
pub(super) fn cdi_requests(plan: &ContainerCreationInput) -> Option<Vec<DeviceRequest>> {
    let devices = plan.task.devices_of(&plan.part).filter(|it| it.source == DeviceSource::Cdi);
    let names = some(devices.map(ToString::to_string).collect())?;
    let driver = Some("cdi".to_owned());
    Some(vec![DeviceRequest { driver, device_ids: Some(names), ..DeviceRequest::default() }])
}

/// Returns a `DOCKER_RESOURCE_KIND=VALUE,…` entry for each kind of generic resource of a container, as Docker Swarm does.
pub(super) fn generic_resource_variables(plan: &ContainerCreationInput) -> Vec<String> {
    let resources = plan.spec.task_template.resources.as_ref();
    let requested = resources.and_then(|it| it.reservations.as_ref());
    let assigned = plan.task.devices_of(&plan.part);
    let mut by_kind = BTreeMap::<String, Vec<String>>::new();
    for resource in granted_generic_resources(assigned, requested, &plan.node.resources) {
        let (kind, value) = match resource {
            GenericResource::Named { kind, value } => (kind, value),
            GenericResource::Discrete { kind, value } => (kind, value.to_string()),
        };
        by_kind.entry(kind.to_uppercase()).or_default().push(value);
    }
    by_kind.iter().map(|(kind, all)| format!("DOCKER_RESOURCE_{kind}={}", all.join(","))).collect()
}

/// Returns the label that lists all devices of the container's task, so that they count as used while any container runs.
pub(super) fn label(plan: &ContainerCreationInput) -> Option<(&'static str, String)> {
    let devices: Vec<&Device> = some(plan.task.devices.iter().map(|it| &it.device).collect())?;
    Some((DEVICES, serde_json::to_string(&devices).ok()?))
}

/// Returns the devices that the value of a container's label `swarm.devices` lists.
pub(crate) fn devices_of_label(value: &str) -> Vec<Device> {
    serde_json::from_str(value).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;
    use swarm_domain::node::device::AssignedDevice;

    use super::*;
    use crate::spec::create_body;
    use crate::spec::fixtures::plan_of;

    #[test]
    fn each_container_gets_only_its_own_devices_and_variables() {
        let counted =
            |kind: &str, value: u8| json!({"DiscreteResourceSpec": {"Kind": kind, "Value": value}});
        let reserved = json!({"GenericResources": [counted("nvidia-gpu", 2), counted("ssd", 3)]});
        let spec = json!({"Name": "web", "TaskTemplate": {
            "ContainerSpec": {"Image": "app"},
            "Resources": {"Reservations": reserved},
            "Companions": [{"Name": "side", "ContainerSpec": {"Image": "side"}}],
        }});
        let mut plan = plan_of(serde_json::from_value(spec).unwrap());
        plan.node.resources.generic =
            vec![GenericResource::Discrete { kind: "ssd".into(), value: 9 }];
        let assigned = [
            ("", DeviceSource::Cdi, "a.com/gpu=0"),
            ("side", DeviceSource::Cdi, "a.com/gpu=1"),
            ("", DeviceSource::GenericResource, "nvidia-gpu=GPU-a"),
            ("", DeviceSource::GenericResource, "nvidia-gpu=GPU-b"),
        ];
        let assigned = assigned.map(|(container, source, name)| AssignedDevice {
            container: container.to_owned(),
            device: Device { source, ..Device::cdi(name, &[]) },
        });
        Arc::make_mut(&mut plan.task).devices = assigned.to_vec();
        let bodies: Vec<_> =
            plan.parts().iter().map(|it| json!(create_body(it).unwrap())).collect();
        let request = |name: &str| json!([{"Driver": "cdi", "DeviceIDs": [name]}]);
        let requests: Vec<_> =
            bodies.iter().map(|it| &it["HostConfig"]["DeviceRequests"]).collect();
        assert_eq!(json!(requests), json!([null, request("a.com/gpu=1"), request("a.com/gpu=0")]));
        let variables: Vec<_> = bodies.iter().map(|it| &it["Env"]).collect();
        let of_main = ["DOCKER_RESOURCE_NVIDIA-GPU=GPU-a,GPU-b", "DOCKER_RESOURCE_SSD=3"];
        assert_eq!(json!(variables), json!([null, null, of_main]));
        assert_eq!(devices_of_label(bodies[0]["Labels"][DEVICES].as_str().unwrap()).len(), 4);
    }
}
