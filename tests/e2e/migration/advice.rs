//! Runs the commands that the plan and the errors of a migration print, and sees each problem end.

use serde_json::json;

use super::{MIGRATE, docker_swarm};
use crate::lab::{Lab, image_tar, state};
use crate::pasted_advice::advised;
use crate::ssh_hosts::on_host;

pub(super) const IMAGE: &str = "127.0.0.1:5000/app";
/// The start of a command that creates a service of Docker Swarm.
pub(super) const CREATE: &str = "docker service create -d --no-resolve-image --stop-signal KILL";

/// Returns all that a command prints, whether it succeeds or not.
pub(super) fn output(lab: &Lab, line: &str) -> String {
    lab.try_laptop(&format!("{line} </dev/null 2>&1")).out
}

/// Gives the first two hosts the image.
pub(super) fn import_image(lab: &Lab) {
    let tar = image_tar().display().to_string();
    lab.laptop(&format!("{}/scripts/lab/make-image.sh >{tar}", env!("CARGO_MANIFEST_DIR")));
    for host in [1, 2] {
        lab.docker(host, &["import", &tar, IMAGE]);
    }
}

fn create_problems(lab: &Lab) {
    lab.docker(1, &["node", "update", "--availability", "drain", "host-3"]);
    // No node fits, so none tries to pull the plugin.
    let task = json!({"Runtime": "plugin", "PluginSpec": {"name": "a"}, "Placement": {"Constraints": ["node.id==none"]}});
    let plugin = json!({"Name": "driver", "Mode": {"Global": {}}, "TaskTemplate": task});
    on_host(
        lab,
        1,
        &format!(
            r#"set -e; mkdir -p /root/.docker/buildx; echo {{}} >/root/.docker/config.json
        printf '{{"Key":"unix:///var/run/docker.sock","Name":"multi","Global":false}}' >/root/.docker/buildx/current
        printf '[Unit]\nAfter=docker.service\n[Service]\nExecStart=/usr/bin/env docker ps\n[Install]\nWantedBy=multi-user.target\n' \
            >'/etc/systemd/system/my\x2dapp.service'
        systemctl enable 'my\x2dapp.service'
        curl -sS --fail-with-body --unix-socket /run/docker.sock -H content-type:application/json -d '{plugin}' http://localhost/services/create
        {CREATE} --name updater --constraint node.hostname==host-1 --mount type=bind,src=/root/.docker/config.json,dst=/config.json {IMAGE} sleep inf
        {CREATE} --name db --constraint node.hostname==host-2 --mount src=data,dst=/data {IMAGE} sleep inf
        {CREATE} --name web --restart-delay 1s {IMAGE} sleep inf"#
        ),
    );
    lab.until("the services run", || lab.docker(1, &["service", "ls"]).matches("1/1").count() == 3);
    on_host(
        lab,
        1,
        "docker service update -d --constraint-rm node.hostname==host-2 db && docker service update -d --args false web",
    );
    on_host(lab, 3, "docker swarm leave --force");
    lab.until("the update pauses, and the manager is down", || {
        lab.docker(1, &["service", "inspect", "web"]).contains("paused")
            && lab.docker(1, &["node", "ls"]).contains("Down")
    });
}

pub(super) fn assert_advice_works() {
    let Some(lab) = docker_swarm(3, 3, &[("LAB_DOCKERD", "--experimental")]) else { return };
    import_image(&lab);
    create_problems(&lab);
    let dry_run = format!("{MIGRATE} --dry-run");
    let plan = output(&lab, &dry_run);
    for words in ["node demote", "service rm", "DOCKER_CONTEXT", "systemctl", "service rollback"] {
        on_host(&lab, 1, advised(&plan, words));
    }
    lab.docker(1, &["node", "rm", "--force", "host-3"]);
    lab.until("the updates are over", || !output(&lab, &dry_run).contains("in progress"));
    let said = lab.laptop(MIGRATE);
    assert!(said.contains("Nothing is known that will break"), "{said}");
    lab.laptop(advised(&said, "swarm update"));
    let builder = || on_host(&lab, 1, "cat /root/.docker/buildx/current");
    assert!(builder().contains(r#""swarm-node","Name":"multi""#));
    // The host's client stands in for that of the task, with the file and the variable that a new task gets.
    let variable = lab.laptop("swarm exec updater.1 env | grep ^DOCKER_");
    let copy = state().display().to_string();
    on_host(
        &lab,
        1,
        &format!(
            "cp /root/.docker/config.json {copy}; export DOCKER_CONFIG={copy}; ! docker ps && {variable} docker ps"
        ),
    );

    lab.laptop(
        "swarm node add --manager ssh://root@host-3 && swarm volume move host-2/data host-1",
    );
    let undo = "swarm migrate --undo ssh://root@host-1";
    let refusal = output(&lab, undo);
    for words in ["volume move", "node demote", "node update"] {
        lab.laptop(advised(&refusal, words));
    }
    on_host(&lab, 3, advised(&refusal, "swarm leave"));
    lab.laptop(advised(&refusal, "node rm"));
    assert!(lab.laptop(advised(&output(&lab, undo), "--yes")).contains("Docker Swarm runs again"));
    assert!(builder().contains(r#"docker.sock","Name":"multi""#));
}
