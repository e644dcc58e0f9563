//! Takes the cluster volumes of a real Docker Swarm over, and gives them back.

use serde_json::Value;

use super::advice::{CREATE, IMAGE, import_image, output};
use super::{MIGRATE, docker_swarm};
use crate::cluster_volumes::plugin::TestPlugin;
use crate::lab::Lab;
use crate::pasted_advice::advised;
use crate::ssh_hosts::on_host;

const DRIVER: &str = "example/csi:swarm";
/// The end of a command that creates a service, whose tasks write their slots to the volume.
const WRITER: &str = "sh -c 'printf $SLOT >>/data/log; sleep $TIME'";

fn deploy(lab: &Lab) {
    import_image(lab);
    lab.until("the nodes report the plugin", || {
        lab.docker(1, &["node", "inspect", "host-1", "host-2"]).matches("PluginName").count() == 2
    });
    let volume = format!("docker volume create --driver {DRIVER} --type");
    let service = format!("{CREATE} --env SLOT={{{{.Task.Slot}}}} --mount type=cluster,dst=/data");
    on_host(lab, 1, &format!(
        "set -e; key=$(echo token | docker secret create key -)
        {volume} mount data; {volume} mount dumps; {volume} mount --group pool one; {volume} mount --group pool two; {volume} block raw
        {volume} mount --availability drain --label a=b --opt c=d --secret token=$key --required-bytes 1M --topology-required zone=a spare
        {service},src=data --name db --env TIME=inf --constraint node.hostname==host-2 {IMAGE} {WRITER}
        {service},src=group:pool --name shard --env TIME=inf --replicas 2 {IMAGE} {WRITER}
        {service},src=dumps --name backup --env TIME=1 --restart-delay 24h {IMAGE} {WRITER}"
    ));
    lab.until("the tasks run, and one holds its volume until tomorrow", || {
        let states =
            on_host(lab, 1, "docker service ps --format {{.CurrentState}} db shard backup");
        states.matches("Running").count() == 3 && states.contains("Complete")
    });
    lab.docker(1, &["volume", "update", "--availability", "pause", "data"]);
}

/// Returns the settings of the volume that no service mounts.
fn spare_settings(inspected: &str) -> Vec<Value> {
    let all: Value = serde_json::from_str(inspected).unwrap();
    let (volume, details) = (&all[0], &all[0]["ClusterVolume"]);
    let of_spec = ["Availability", "CapacityRange", "AccessibilityRequirements"]
        .map(|it| &details["Spec"][it]);
    let others = [
        &details["ID"],
        &volume["Driver"],
        &volume["Labels"],
        &volume["Options"],
        &details["Info"]["VolumeID"],
    ];
    of_spec.into_iter().chain(others).cloned().collect()
}

#[test]
fn cluster_volumes_are_taken_over_and_come_back() {
    take_over_and_give_back(|_| ());
}

pub(super) fn take_over_and_give_back(configure: impl FnOnce(&TestPlugin)) {
    let engines = [("LAB_BARE", "1:latest-engine 2:latest-engine"), ("LAB_ENGINE", "")];
    let Some(lab) = docker_swarm(2, 1, &engines) else { return };
    let plugin = TestPlugin::managed(&lab, 2, DRIVER);
    configure(&plugin);
    deploy(&lab);
    let spare = spare_settings(&lab.docker(1, &["volume", "inspect", "spare"]));
    let refusal = output(&lab, MIGRATE);
    for words in ["volume update", "volume rm"] {
        on_host(&lab, 1, advised(&refusal, words));
    }

    let said = lab.laptop(MIGRATE);
    assert!(
        said.contains("cluster volumes: ") && said.contains("Nothing is known that will break"),
        "{said}"
    );
    let log = |task| lab.laptop(&format!("swarm exec {task} cat /data/log"));
    assert_eq!(["db.1", "shard.1", "shard.2"].map(log), ["11", "11", "22"]);
    let inspected = lab.laptop("swarm volume inspect spare");
    assert!(spare_settings(&inspected) == spare && inspected.contains("\"key\""), "{inspected}");
    // Docker Swarm detaches the volume of each task that ends, without unstaging it.
    plugin.storage().violations.retain(|it| !(it.starts_with("Detach") && it.contains("Staged")));

    lab.laptop("swarm service update --constraint-rm node.hostname==host-2 --constraint-add node.hostname==host-1 db");
    let id = lab.laptop("swarm volume inspect --format {{.ClusterVolume.ID}} data");
    assert_eq!(on_host(&lab, 2, &format!("grep -hs {id} /proc/[0-9]*/mountinfo; :")), "");
    let said = lab.laptop("swarm migrate --undo --yes");
    assert!(said.contains("service db was changed") && !said.contains("was added"), "{said}");
    assert_eq!(on_host(&lab, 2, "docker exec $(docker ps -qf name=db.1) cat /data/log"), "1111");
    assert_eq!(spare_settings(&lab.docker(1, &["volume", "inspect", "spare"])), spare);
    assert!(lab.docker(1, &["volume", "inspect", "dumps"]).contains("\"active\""));
    assert!(!lab.docker(1, &["volume", "ls", "--cluster"]).contains("swarm-undo"));
    let storage = plugin.storage();
    assert_eq!((storage.volumes.len(), &storage.violations), (6, &Vec::new()));
}
