//! Containers get exactly the devices that their tasks are assigned, and never share one.

use std::path::Path;

use crate::lab::{IMAGE, Lab, tool};

/// The engines' directory for CDI spec files, on each host's own `/run`.
const CDI_DIRECTORY: &str = "/run/lab-cdi";
const CDI_SPEC: &str = "
cdiVersion: 0.6.0
kind: example.com/gpu
devices:
- {name: '0', containerEdits: {deviceNodes: [{path: /dev/gpu0, hostPath: /dev/zero}]}}
- {name: GPU-a, containerEdits: {deviceNodes: [{path: /dev/gpu0, hostPath: /dev/zero}]}}
- {name: '1', containerEdits: {deviceNodes: [{path: /dev/gpu1, hostPath: /dev/full}]}}
- {name: GPU-b, containerEdits: {deviceNodes: [{path: /dev/gpu1, hostPath: /dev/full}]}}
- name: all
  containerEdits:
    deviceNodes: [{path: /dev/gpu0, hostPath: /dev/zero}, {path: /dev/gpu1, hostPath: /dev/full}]
";
/// A spec file that the engine refuses, because its version is unknown.
const REFUSED_CDI_SPEC: &str =
    "{cdiVersion: 9.0.0, kind: a.com/gpu, devices: [{name: x, containerEdits: {env: [A=b]}}]}";

fn swarm(lab: &Lab, line: &str) -> String {
    lab.swarm(1, &line.split_whitespace().collect::<Vec<_>>())
}

fn create(lab: &Lab, name: &str, flags: &str) {
    swarm(
        lab,
        &format!("service create -d --no-resolve-image --name {name} {flags} {IMAGE} sleep 3600"),
    );
}

/// Returns the output of a shell command in each running container of a service on host 2, sorted.
fn in_containers(lab: &Lab, service: &str, command: &str) -> Vec<String> {
    let run =
        |(id, _): (String, String)| lab.try_docker(2, &["exec", &id, "sh", "-c", command]).out;
    let mut outputs: Vec<_> = lab.containers(2, service).into_iter().map(run).collect();
    outputs.sort();
    outputs
}

fn gpus(lab: &Lab, service: &str) -> Vec<String> {
    in_containers(lab, service, "echo /dev/gpu*")
}

fn wait_for_error(lab: &Lab, service: &str, error: &str) {
    lab.until(error, || swarm(lab, &format!("service ps --no-trunc {service}")).contains(error));
}

#[test]
fn each_container_gets_its_own_device() {
    let Some(dockerd) = tool("dockerd") else { return };
    let programs = Path::new(&dockerd).parent().unwrap().to_str().unwrap();
    let flags = format!(
        "--live-restore --cdi-spec-dir {CDI_DIRECTORY} --node-generic-resource licence=a --node-generic-resource licence=b \
         --node-generic-resource ssd=4"
    );
    let lab = Lab::cluster_with(2, 1, &[("LAB_ENGINE", programs), ("LAB_DOCKERD", &flags)]);
    create(
        &lab,
        "train",
        "--replicas 2 --gpus 1 --generic-resource licence=1 --generic-resource ssd=2 --stop-signal KILL",
    );
    wait_for_error(&lab, "train", "requested devices missing on 2 nodes");

    let install = format!("mkdir -p {CDI_DIRECTORY} && echo \"$1\" >{CDI_DIRECTORY}/$0");
    for (name, spec) in [("refused.yaml", REFUSED_CDI_SPEC), ("gpu.yaml", CDI_SPEC)] {
        assert!(lab.exec(2, &["sh", "-c", &install, name, spec]).ok);
    }
    lab.until("both tasks have a GPU", || gpus(&lab, "train") == ["/dev/gpu0", "/dev/gpu1"]);
    let variables =
        in_containers(&lab, "train", "echo $DOCKER_RESOURCE_LICENCE $DOCKER_RESOURCE_SSD");
    assert_eq!(variables, ["a 2", "b 2"]);
    assert!(swarm(&lab, "task inspect train.1").contains("\"GPU-"));
    assert_eq!(swarm(&lab, "node inspect --pretty host-2").matches("in use by task").count(), 7);

    swarm(
        &lab,
        "service update -q --update-order start-first --update-monitor 100ms --env-add A=b train",
    );
    assert_eq!(in_containers(&lab, "train", "echo $A /dev/gpu*"), ["b /dev/gpu0", "b /dev/gpu1"]);

    create(&lab, "every", "--device example.com/gpu=all --stop-grace-period 15s");
    wait_for_error(&lab, "every", "requested devices in use on 1 node");
    swarm(&lab, "service rm train");
    lab.until("one task has both GPUs", || gpus(&lab, "every") == ["/dev/gpu0 /dev/gpu1"]);

    check_returning_node_stops_the_old_holder_first(&lab);
}

/// The managers forget a removed service while its node is down, and assign its device again as soon as the node returns.
fn check_returning_node_stops_the_old_holder_first(lab: &Lab) {
    lab.act(&["cut", "2"]);
    lab.until("host 2 is down", || lab.ready() == 1);
    swarm(lab, "service rm every");
    create(lab, "next", "--gpus device=1 --stop-signal KILL");
    lab.act(&["mend", "2"]);
    wait_for_error(lab, "next", "its container still uses the device example.com/gpu=1");
    lab.until("the new task has the GPU", || gpus(lab, "next") == ["/dev/gpu1"]);
    assert!(lab.containers(2, "every").is_empty());
}
