//! A host runs out of a resource, or a file system of it hangs.

use super::{on, sh, status, status_names};
use crate::lab::{IMAGE, Lab};

#[test]
fn host_that_runs_out_of_something_says_so_and_is_avoided() {
    let lab = Lab::cluster(2, 1);
    let volumes = sh(&lab, 2, "docker info --format '{{.DockerRootDir}}/volumes'");
    sh(&lab, 2, &format!("mount -t tmpfs -o size=600M,nr_inodes=9000 tmpfs {volumes}"));
    lab.web(1, "stays", 1, &[&on(2), "--stop-grace-period=1s"]);
    let before = lab.containers(2, "stays");
    let shortages = [
        ("seq 9000 | xargs touch || :", "run out of inodes on the file system of", "ls | xargs rm"),
        (
            "mount -o remount,size=10M .",
            "run out of space on the file system of",
            "mount -o remount,size=600M .",
        ),
        ("mount -o remount,ro .", "is read-only: check `dmesg`", "mount -o remount,rw ."),
    ];
    for (index, (cause, message, remedy)) in shortages.into_iter().enumerate() {
        sh(&lab, 2, &format!("cd {volumes}; {cause}"));
        status_names(&lab, &["host-2", message, &volumes]);
        let name = format!("new-{index}");
        lab.web(1, &name, 2, &[]);
        assert_eq!(lab.containers(1, &name).len(), 2, "{message}");
        if index == 2 {
            // The update would stop the task, and could not start its successor.
            lab.swarm(1, &["service", "update", "--detach", "--force", "stays"]);
            lab.web(1, "later", 1, &[]);
        }
        assert_eq!(lab.containers(2, "stays"), before);
        sh(&lab, 2, &format!("cd {volumes}; {remedy}"));
        lab.until("the node is well", || lab.ready() == 2);
    }
    lab.until("the update goes on", || {
        let now = lab.containers(2, "stays");
        now.len() == 1 && now != before
    });
}

#[test]
fn logs_are_rotated_unless_the_engine_or_the_service_says_otherwise() {
    let lab = Lab::hosts(1);
    lab.add(2, &[("LAB_DOCKERD", "--log-opt max-size=1g")]);
    lab.add(3, &[("LAB_DOCKERD", "--log-driver local")]);
    lab.form(1);
    (2..=3).for_each(|host| lab.join(host, "worker"));
    lab.until("all are ready", || lab.ready() == 3);
    let services: [(&str, &[&str]); 4] = [
        ("plain", &[]),
        ("second", &[]),
        ("json", &["--log-driver=json-file"]),
        ("own", &["--log-driver=json-file", "--log-opt=max-size=5m"]),
    ];
    let configs = services.map(|(name, flags)| {
        lab.swarm(
            1,
            &[
                &["service", "create", "--mode=global", "--name", name],
                flags,
                &[IMAGE, "sleep", "9999"],
            ]
            .concat(),
        );
        [1, 2, 3].map(|host| {
            let (id, _) = &lab.containers(host, name)[0];
            lab.docker(host, &["inspect", "--format={{.HostConfig.LogConfig}}", id])
        })
    });
    let (rotated, of_engine) =
        ("{json-file map[max-file:3 max-size:10m]}", "{json-file map[max-size:1g]}");
    let plain = [rotated, of_engine, "{local map[]}"];
    assert_eq!(
        configs,
        [plain, plain, [rotated, of_engine, rotated], ["{json-file map[max-size:5m]}"; 3]]
    );
    check_large_log_is_named(&lab);
}

fn check_large_log_is_named(lab: &Lab) {
    // The container gets the settings that an earlier release gave it. The log of host 2 has a limit.
    let (id, life) = &lab.containers(1, "plain")[0];
    lab.act(&["kill", "1", "dockerd"]);
    let grow = |host, id: &str| {
        let root = crate::lab::disk(host);
        let directory = sh(
            lab,
            host,
            &format!("find {} -maxdepth 3 -path '*/containers/{id}'", root.display()),
        );
        sh(lab, host, &format!("truncate -s 289M {directory}/{id}-json.log"));
        directory
    };
    let directory = grow(1, id);
    sh(
        lab,
        1,
        &format!(r#"sed -i 's/"max-file":"3","max-size":"10m"//' {directory}/hostconfig.json"#),
    );
    lab.act(&["start", "1", "dockerd"]);
    grow(2, &lab.containers(2, "plain")[0].0);
    status_names(
        lab,
        &["host-1 has large logs", "plain (289 MiB)", "swarm service update --force plain"],
    );
    assert_eq!(&lab.containers(1, "plain")[0].1, life);
    lab.swarm(
        1,
        &[
            "service",
            "update",
            "--force",
            "--stop-grace-period=0s",
            "--update-parallelism=0",
            "plain",
        ],
    );
    sh(lab, 1, "docker container prune --force --filter label=com.docker.swarm.service.name=plain");
    assert!(!std::path::Path::new(&directory).exists());
    lab.until("no log is named", || !status(lab).contains("large logs"));
}

#[test]
fn task_whose_bind_mount_hangs_names_the_path() {
    let lab = Lab::cluster(1, 1);
    // A FUSE file system whose server never responds.
    let mount = "mkdir /run/share; exec 3<>/dev/fuse; \
                 mount -i -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0 share /run/share; \
                 sleep 600 >/dev/null 2>&1 & echo $!";
    let server = sh(&lab, 1, mount);
    let mounts =
        ["--mount=type=bind,src=/etc,dst=/a", "--mount=type=bind,src=/run/share/data,dst=/b"];
    lab.web(1, "files", 1, &[&["--detach"][..], &mounts].concat());
    let message = "the host path /run/share/data has not responded for 10 s";
    lab.until(message, || {
        lab.swarm(1, &["service", "ps", "--no-trunc", "files"]).contains(message)
    });
    lab.web(1, "other", 1, &[]);
    assert_eq!(lab.ready(), 1);
    sh(&lab, 1, &format!("kill {server}; umount -l /run/share; mkdir /run/share/data"));
    lab.until("the task runs", || lab.replicas(1, "files") == "1/1");
}
