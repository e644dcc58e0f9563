//! Cluster volumes on real hosts, with a CSI plugin that loses responses and checks the order of the calls.

mod full;
mod managed_plugin;
pub(crate) mod plugin;

use std::path::Path;
use std::time::Duration;

use self::plugin::TestPlugin;
use super::lab::{self, IMAGE, Lab};

/// Starts a cluster with one manager, in which every host has the plugin `test`.
fn cluster(hosts: usize) -> (Lab, TestPlugin) {
    cluster_with(hosts, TestPlugin::SETTINGS)
}

fn cluster_with(hosts: usize, settings: &str) -> (Lab, TestPlugin) {
    let lab = Lab::hosts_of(hosts, Path::new(crate::lab::program()), settings);
    let plugin = TestPlugin::start(&lab, hosts);
    lab.form(1);
    (lab, plugin)
}

fn swarm(lab: &Lab, line: &str) -> String {
    lab.swarm(1, &line.split(' ').collect::<Vec<_>>())
}

fn deploy(lab: &Lab, stack: &str, file: &str) -> String {
    let path = lab::state().join("stack.yml");
    std::fs::write(&path, file.replace("IMAGE", IMAGE)).unwrap();
    swarm(lab, &format!("stack deploy --resolve-image never -c {} {stack}", path.display()))
}

/// Runs a shell command in the container of a service on a host.
fn shell(lab: &Lab, host: usize, service: &str, command: &str) -> String {
    lab.docker(host, &["exec", &lab.containers(host, service)[0].0, "sh", "-c", command])
}

fn has_fenced_task(lab: &Lab) -> bool {
    let status = lab.try_swarm(1, &["status", "--format", "json"]).out;
    !serde_json::from_str::<serde_json::Value>(&status).unwrap()["Cluster"]["SelfFencing"].is_null()
}

const STACK: &str = "
services:
  db:
    image: IMAGE
    command: [sleep, '600']
    stop_grace_period: 1s
    volumes: ['data:/data']
volumes:
  data:
    driver: test
    x-cluster-spec: {capacity_range: {required_bytes: 1M}}
";

#[test]
fn data_follows_its_task_off_a_host_that_is_cut_off() {
    let (lab, plugin) = cluster(2);
    swarm(&lab, "node update --availability pause host-1");
    assert!(deploy(&lab, "shop", STACK).contains("Creating volume shop_data"));
    shell(&lab, 2, "shop_db", "echo row > /data/table");
    assert!(deploy(&lab, "shop", STACK).contains("is up to date"));
    swarm(&lab, "node update --availability active host-1");

    // The declaration reaches a task that runs already.
    lab.until("the task is exempt from fencing", || !has_fenced_task(&lab));
    swarm(&lab, "update --fencing-csi-plugins test");
    lab.until("the node fences the task", || has_fenced_task(&lab));
    plugin.storage().lost_nodes.insert("host-2".to_owned());
    lab.act(&["isolate", "2"]);
    lab.until("the task runs on the other host", || !lab.containers(1, "shop_db").is_empty());
    assert_eq!(lab.containers(2, "shop_db"), []);
    assert!(
        !lab.exec(2, &["grep", "swarm-csi", "/proc/self/mountinfo"]).ok,
        "the host has unmounted the volume"
    );
    assert_eq!(shell(&lab, 1, "shop_db", "cat /data/table"), "row");
    lab.act(&["heal"]);

    swarm(&lab, "stack rm shop");
    assert_eq!(lab.stock(1, &["volume", "ls", "--cluster", "--quiet"]), "shop_data");
    lab.stock(1, &["volume", "rm", "shop_data"]);
    let storage = plugin.storage();
    assert_eq!((storage.volumes.len(), &storage.violations), (0, &Vec::new()));
}

#[test]
fn tasks_that_could_have_no_successor_outlive_the_only_manager_and_a_partition() {
    let (lab, _plugin) = cluster(2);
    for (paused, stack) in [("host-1", "shop"), ("host-2", "blog")] {
        swarm(&lab, &format!("node update --availability pause {paused}"));
        deploy(&lab, stack, STACK);
        swarm(&lab, &format!("node update --availability active {paused}"));
    }
    lab.web(
        1,
        "pinned",
        1,
        &["--once", "--stop-grace-period=1s", "--constraint=node.role==worker"],
    );
    let containers = || ["shop_db", "blog_db", "pinned"].map(|it| lab.all_containers(&[1, 2], it));
    let before = containers();
    lab.until("the tasks are exempt from fencing", || !has_fenced_task(&lab));
    // Assignments arrive in order, so a node that runs a later task knows of the exemptions.
    swarm(
        &lab,
        &format!(
            "service create --no-resolve-image --mode global-job --name later {IMAGE} sh -c :"
        ),
    );

    lab.act(&["kill", "1", "daemon"]);
    std::thread::sleep(Duration::from_secs(25));
    lab.act(&["isolate", "2"]);
    lab.act(&["signal", "2", "swarm", "KILL"]);
    lab.act(&["start", "1", "daemon"]);
    lab.until("the status names the remedy", || {
        lab.try_swarm(1, &["status"]).out.contains("swarm node rm --force host-2")
    });
    assert!(lab.try_swarm(1, &["node", "rm", "host-2"]).err.contains("start or reconnect"));
    lab.act(&["heal"]);
    lab.until("the node is back", || lab.ready() == 2);
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(containers(), before);
}

#[test]
fn a_new_volume_of_a_split_plugin_is_empty_and_has_its_owner_from_the_image() {
    let (lab, plugin) = cluster_with(1, TestPlugin::SPLIT_SETTINGS);
    let script = "mkdir /data && chown 1000:1001 /data && chmod 750 /data";
    lab.docker(1, &["run", "--name", "base", "--network", "none", IMAGE, "sh", "-c", script]);
    lab.docker(1, &["commit", "--change", "USER 1000", "base", "owned:1"]);
    deploy(&lab, "shop", &STACK.replace("IMAGE", "owned:1"));
    let command = "touch /data/table && ls -A /data && stat -c %u:%g:%a /data";
    assert_eq!(shell(&lab, 1, "shop_db", command), "table\n1000:1001:750");
    assert_eq!(lab.docker(1, &["ps", "--all", "--quiet", "--filter", "name=[.]image$"]), "");
    assert_eq!(plugin.storage().violations, Vec::<String>::new());
}
