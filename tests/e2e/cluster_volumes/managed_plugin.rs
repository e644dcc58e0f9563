//! Cluster volumes of a managed plugin, whose mounts the engine removes whenever it stops the plugin.

use super::plugin::TestPlugin;
use super::{STACK, deploy, shell, swarm};
use crate::lab::{IMAGE, Lab};
use crate::pasted_advice::advised;

const NAME: &str = "registry.example:5000/storage/csi";

/// Installs the plugin in a running cluster, and deploys a service that has written a row.
fn cluster_with_data() -> (Lab, TestPlugin) {
    let lab = Lab::cluster(1, 1);
    let plugin = TestPlugin::managed(&lab, 1, NAME);
    deploy_shop(&lab);
    shell(&lab, 1, "shop_db", "echo row > /data/table");
    (lab, plugin)
}

fn deploy_shop(lab: &Lab) -> String {
    deploy(lab, "shop", &STACK.replace("driver: test", &format!("driver: {NAME}:latest")))
}

fn assert_new_task_has_data(lab: &Lab) {
    swarm(lab, "service update --no-resolve-image --force shop_db");
    assert_eq!(shell(lab, 1, "shop_db", "cat /data/table"), "row");
}

fn refusal(lab: &Lab, line: &str) -> String {
    let said = lab.try_swarm(1, &line.split(' ').collect::<Vec<_>>());
    assert!(!said.ok, "{line}");
    said.err
}

#[test]
fn tasks_have_their_data_whatever_happens_to_the_plugin() {
    let (lab, plugin) = cluster_with_data();
    let status = || lab.try_swarm(1, &["status"]).out;
    let container = lab.containers(1, "shop_db").remove(0).0;
    lab.stock(1, &["plugin", "disable", NAME]);
    // The mount that a starting container would get now.
    let read = [
        "run",
        "--rm",
        "--network=none",
        "--volumes-from",
        &container,
        IMAGE,
        "cat",
        "/data/table",
    ];
    assert_eq!(lab.docker(1, &read), "row");
    let alarm = lab.until_some("the status says how to enable the plugin", || {
        Some(status()).filter(|it| it.contains("`docker "))
    });
    lab.stock(1, &Vec::from_iter(advised(&alarm, "docker ").split(' ').skip(1)));
    lab.until("the alarm ends", || !status().contains("disabled"));
    assert_new_task_has_data(&lab);

    lab.stock(1, &["plugin", "rm", "--force", NAME]);
    lab.until("the plugin is no longer reported", || {
        !swarm(&lab, "node inspect self").contains("CSIInfo")
    });
    TestPlugin::install(&lab, 1, NAME);
    assert_new_task_has_data(&lab);

    for part in ["dockerd", "daemon", "host"] {
        lab.act(&["kill", "1", part]);
        lab.act(&["start", "1", part]);
        lab.until("the service runs", || {
            lab.try_docker(1, &["ps"]).out.contains("shop_db") && lab.ready() == 1
        });
        assert_new_task_has_data(&lab);
    }

    let id = lab.stock(1, &["plugin", "inspect", "--format", "{{.ID}}", NAME]);
    let mount =
        format!("type=bind,source=/var/lib/docker/plugins/{id}/propagated-mount,target=/all");
    swarm(
        &lab,
        &format!(
            "service create --detach --no-resolve-image --name all --mount {mount} {IMAGE} sleep 600"
        ),
    );
    lab.until("the node refuses the plugin's directory", || {
        swarm(&lab, "service ps --no-trunc all").contains("mounts cluster volumes there")
    });
    swarm(&lab, "stack rm shop");
    swarm(&lab, "volume rm shop_data");
    assert!(!lab.exec(1, &["grep", "csi-storage", "/proc/self/mountinfo"]).ok);
    assert_eq!(plugin.storage().violations, Vec::<String>::new());
}

#[test]
fn a_volume_that_was_removed_without_its_data_can_be_adopted() {
    let (lab, plugin) = cluster_with_data();
    assert!(!deploy_shop(&lab).contains("cannot change"));
    let id = plugin.storage().volumes.keys().next().unwrap().clone();
    let adopt = |id: &str, name: &str| format!("volume create --driver {NAME} --adopt {id} {name}");
    assert!(refusal(&lab, &adopt("wrong", "other")).contains("no such volume"));
    let duplicate = refusal(&lab, &adopt(&id, "other"));
    let advice = duplicate.split('`').find_map(|it| it.strip_prefix("swarm ")).unwrap();
    assert!(refusal(&lab, advice).contains("in use by service shop_db"));
    swarm(&lab, "stack rm shop");
    swarm(&lab, advice);
    assert_eq!(swarm(&lab, "volume ls --cluster --quiet"), "");
    assert!(plugin.storage().volumes[&id].nodes.is_empty());

    swarm(&lab, &adopt(&id, "shop_data"));
    deploy_shop(&lab);
    assert_eq!(shell(&lab, 1, "shop_db", "cat /data/table"), "row");
    let storage = plugin.storage();
    assert_eq!((storage.volumes.len(), &storage.violations), (1, &Vec::new()));
}
