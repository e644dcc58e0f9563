//! Tests of the choice of devices, and of their count towards a quota.

use serde_json::{Value, json};

use super::*;
use crate::Precondition;
use crate::fixtures::{commit, node, put, small};

fn node_with(devices: Vec<Device>) -> Node {
    let mut node = node(1);
    node.description.as_mut().unwrap().devices = devices;
    node
}

fn reserving(requests: &Value) -> Value {
    json!({"Reservations": {"CDIDevices": requests}})
}

fn template(requests: &Value) -> TaskTemplate {
    serde_json::from_value(json!({"Resources": reserving(requests)})).unwrap()
}

/// Returns the chosen names with their containers, or the request that is not satisfied.
fn choose(template: &TaskTemplate, node: &Node, held: &[&str]) -> String {
    let held = node.devices().iter().filter(|it| held.contains(&it.name.as_str()));
    let needs = DeviceNeeds::of(template);
    match needs.choose(node, &held.cloned().collect::<Vec<_>>()) {
        Ok(chosen) => {
            let names = chosen.iter().map(|it| format!("{}:{}", it.container, it.device.name));
            names.collect::<Vec<_>>().join(" ")
        }
        Err(shortage) => format!("lacks {shortage}, {} available", shortage.available()),
    }
}

#[test]
fn a_gpu_is_taken_under_all_its_names() {
    let node = node_with(Device::nvidia_gpus(2));
    let count = |count: u32| template(&json!([{"Kind": "gpu", "Count": count}]));
    let named = |name: &str| template(&json!([{"Kind": "nvidia.com/gpu", "Name": name}]));
    assert_eq!(choose(&count(2), &node, &[]), ":GPU-f0 :GPU-f1");
    assert_eq!(choose(&count(3), &node, &[]), "lacks 3 gpu, 2 available");
    assert_eq!(choose(&count(1), &node, &["0"]), ":GPU-f1");
    assert_eq!(choose(&count(1), &node, &["all"]), "lacks 1 gpu, 0 available");
    assert_eq!(choose(&named("1"), &node, &["GPU-f0"]), ":1");
    assert!(choose(&named("0"), &node, &["GPU-f0"]).starts_with("lacks nvidia.com/gpu=0"));
    assert!(choose(&named("all"), &node, &["1"]).starts_with("lacks"));
    assert_eq!(DeviceNeeds::of(&count(1)).capacity(&node, &[]), 2);
    assert_eq!(DeviceNeeds::of(&named("all")).capacity(&node, &[]), 1);
}

#[test]
fn all_works_with_and_without_a_device_of_that_name() {
    let all = template(&json!([{"Kind": "a.com/fpga", "Name": "all"}]));
    let two = node_with(vec![Device::cdi("a.com/fpga=x", &[]), Device::cdi("a.com/fpga=y", &[])]);
    assert_eq!(choose(&all, &two, &[]), ":x :y");
    let only_all = node_with(vec![Device::cdi("a.com/gpu=all", &["/dev/dxg"])]);
    assert_eq!(choose(&template(&json!([{"Kind": "gpu", "Count": 1}])), &only_all, &[]), ":all");
}

#[test]
fn sidecars_get_their_own_devices_and_init_containers_reuse_them() {
    let any = reserving(&json!([{"Kind": "gpu", "Count": 1}]));
    let first = reserving(&json!([{"Kind": "gpu", "Name": "1"}]));
    let task: TaskTemplate = serde_json::from_value(json!({"Resources": any, "Companions": [
        {"Name": "warm", "Role": "init", "Resources": any},
        {"Name": "side", "Role": "beside", "Resources": first},
    ]}))
    .unwrap();
    let node = node_with(Device::nvidia_gpus(3));
    assert_eq!(choose(&task, &node, &["0"]), "side:1 :GPU-f2 warm:GPU-f1");
    assert_eq!(small().most_devices_of_task(&task, &DeviceKind::any_gpu()), 2);
}

#[test]
fn generic_resources_are_assigned_by_name_only_where_the_node_lists_names() {
    let generic = json!([{"DiscreteResourceSpec": {"Kind": "fpga", "Value": 1}}]);
    let task = json!({"Resources": {"Reservations": {"GenericResources": generic}}});
    let task: TaskTemplate = serde_json::from_value(task).unwrap();
    let unit = |name| Device { source: DeviceSource::GenericResource, ..Device::cdi(name, &[]) };
    assert_eq!(choose(&task, &node_with(vec![unit("fpga=a"), unit("fpga=b")]), &["a"]), ":b");
    assert_eq!(choose(&task, &node(1), &[]), "");
    assert_eq!(DeviceNeeds::of(&task).capacity(&node(1), &[]), u64::MAX);
}

#[test]
fn all_counts_as_the_devices_of_the_largest_node() {
    let mut state = small();
    let (all, gpu) = (template(&json!([{"Kind": "gpu", "Name": "all"}])), DeviceKind::any_gpu());
    assert_eq!(state.most_devices_of_task(&all, &gpu), 1);
    commit(&mut state, vec![put(node_with(Device::nvidia_gpus(4)), Precondition::Any)]).0.unwrap();
    assert_eq!(state.most_devices_of_task(&all, &gpu), 4);
    assert_eq!(state.most_devices_of_task(&all, &"a.com/fpga".parse().unwrap()), 0);
}
