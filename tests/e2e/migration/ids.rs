//! The IDs that panels store: Portainer finds its stacks by the cluster's, and CapRover holds an app with data by its node's.

use serde_json::{Value, json};

use crate::lab::Lab;
use crate::ssh_hosts::on_host;

const API: &str = "curl -s --unix-socket /run/swarm/swarm.sock http://docker";

/// Lists the IDs of the running cluster and its objects, and the volume whose name consists of IDs.
pub(super) fn list(lab: &Lab) -> String {
    let commands = [
        "info --format 'cluster {{.Swarm.Cluster.ID}} on {{.Swarm.NodeID}}'",
        "node ls --format '{{.ID}} {{.Hostname}}'",
        "service inspect --format '{{.ID}} {{.Spec.Name}}' shop_db shop_web shop_agent shop_once",
        "network inspect --format '{{.Id}} {{.Name}}' shop_back shop_default",
        "secret ls --format '{{.ID}} {{.Name}}'",
        "config ls --format '{{.ID}} {{.Name}}'",
        "volume ls -q | grep ^own-",
    ];
    on_host(lab, 1, &commands.map(|it| format!("docker {it}")).join(" && "))
}

/// Returns a spec that refers to a node, networks, a secret and a config by their IDs in Docker Swarm.
pub(super) fn stored_spec(lab: &Lab) -> Value {
    let template = |service| -> Value {
        let text = lab
            .docker(1, &["service", "inspect", "--format", "{{json .Spec.TaskTemplate}}", service]);
        serde_json::from_str(&text).unwrap()
    };
    let node = lab.docker(2, &["info", "--format", "{{.Swarm.NodeID}}"]);
    let mut task = template("shop_web");
    task["ContainerSpec"]["Secrets"] = template("shop_db")["ContainerSpec"]["Secrets"].take();
    task["Placement"] = json!({"Constraints": [format!("node.id == {node}")]});
    json!({"Name": "app", "TaskTemplate": task})
}

/// Checks that the new cluster has the `stored` IDs, and runs a stored spec.
pub(super) fn assert_kept(lab: &Lab, stored: &str, spec: &Value) {
    assert_eq!(list(lab), stored);
    let cluster: Value = serde_json::from_str(&on_host(lab, 1, &format!("{API}/swarm"))).unwrap();
    assert!(stored.starts_with(&format!("cluster {} ", cluster["ID"].as_str().unwrap())));
    let created = on_host(lab, 1, &format!("{API}/services/create -d '{spec}'"));
    assert!(created.contains("\"ID\""), "{created}");
    lab.until("the app runs on its node", || {
        lab.laptop("swarm service ps --format '{{.Node}} {{.CurrentState}}' app")
            .starts_with("host-2 Running")
    });
    lab.laptop("swarm exec app.1 ls /run/secrets/key /www/index.html && swarm service rm app");
}
