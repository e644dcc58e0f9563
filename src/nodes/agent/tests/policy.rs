//! Tests of a node's policy, and of the permissions in its run directory.

use std::os::unix::fs::PermissionsExt as _;

use swarm_domain::SpecPolicy;
use swarm_domain::admission::VolumeHostPathLimit;
use swarm_transport::TunnelError;
use swarm_wire::node::tunnel_request::Kind as Asked;
use swarm_wire::node::{VolumeBackup, VolumeRestore};

use super::*;

#[tokio::test]
async fn stricter_policy_rejects_new_tasks_and_keeps_running_ones() {
    let mut world = TestNode::new();
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let (old, new) = (task(1, TaskState::Running), task(2, TaskState::Running));
    let spec = spec(&["sleep"]);
    manager.assign(set(1, &[(old.clone(), spec.clone())])).await;
    manager.until(&world.env, old.id, TaskState::Running).await;
    life.kill().await;

    let policy = SpecPolicy { host_network: false, ..SpecPolicy::everything() };
    world.node_policy = NodeAdmissionPolicyEnforcer::new(policy, &[], std::path::Path::new(""));
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    manager.assign(set(2, &[(old.clone(), spec.clone()), (new.clone(), spec)])).await;
    let rejected = manager.until(&world.env, new.id, TaskState::Rejected).await;
    assert_eq!(
        rejected.error,
        "TaskTemplate.Networks: the network of the host is not permitted by the policy of this \
         node ([policy] in its settings)"
    );
    let kept = manager.until(&world.env, old.id, TaskState::Running).await;
    assert_eq!(kept.error, "");
    assert_eq!(
        world.engine.calls(),
        [RecordedEngineCall::Create(old.id), RecordedEngineCall::Start(old.id)]
    );
    life.kill().await;
}

#[tokio::test]
async fn run_directory_is_accessible_but_its_secrets_are_private() {
    let world = TestNode::new();
    let run = world.dir.path().join("run");
    std::fs::create_dir(&run).unwrap();
    std::fs::set_permissions(&run, std::fs::Permissions::from_mode(0o755)).unwrap();
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let (id, running) = one(1, TaskState::Running, &spec(&["sleep"]));
    manager.assign(running).await;
    manager.until(&world.env, id, TaskState::Running).await;
    let mode = |path: &str| std::fs::metadata(run.join(path)).unwrap().permissions().mode() & 0o777;
    // The run directory has the API's socket, which a group may use.
    assert_eq!(mode(""), 0o755);
    assert_eq!((mode("tasks"), mode(&format!("tasks/{id}/secrets"))), (0o700, 0o700));
    assert_eq!(mode("ledger.key"), 0o600);
    life.kill().await;
}

#[tokio::test]
async fn backup_locations_must_satisfy_the_node_policy() {
    let mut world = TestNode::new();
    let dir = world.dir.path().canonicalize().unwrap();
    let path = |name: &str| dir.join(name).to_str().unwrap().to_owned();
    let policy = SpecPolicy { bind_mounts: vec![path("backup")], ..SpecPolicy::everything() };
    world.node_policy = NodeAdmissionPolicyEnforcer::new(policy, &[], std::path::Path::new(""));
    let mut life = world.start().await;
    let manager = life.manager().await;
    for (place, expected) in [("other", "the policy of this node"), ("backup", "no volume db")] {
        let (volume, file) = ("db".to_owned(), path(place));
        let wanted = VolumeBackup { directory: file.clone(), volume, ..VolumeBackup::default() };
        std::fs::create_dir(&file).unwrap();
        let mut line = manager.call(&world, Asked::VolumeBackup(wanted)).await;
        let ended = loop {
            match line.from.next().await {
                Ok(_) => {}
                Err(error) => break error,
            }
        };
        let TunnelError::Refused(text) = ended else { panic!("{ended:?}") };
        assert!(text.contains(expected), "{text}");
    }
    let file = path("other/db.tar.zst");
    let wanted = VolumeRestore { file, volume: "db".to_owned(), ..VolumeRestore::default() };
    let mut line = manager.call(&world, Asked::VolumeRestore(wanted)).await;
    let refused = line.from.next().await.unwrap_err().to_string();
    assert!(refused.contains("the policy of this node"), "{refused}");
    life.kill().await;
}

/// The spec of a service with one mount.
fn mounting(name: &str, mount: &Value) -> Value {
    let mut spec = spec(&["sleep"]);
    spec["Name"] = json!(name);
    spec["TaskTemplate"]["ContainerSpec"]["Mounts"] = json!([mount]);
    spec
}

fn volume(options: &Value) -> Value {
    let driver = json!({"Name": "local", "Options": options});
    json!({"Type": "volume", "Source": "kept", "Target": "/x",
        "VolumeOptions": {"DriverConfig": driver}})
}

#[tokio::test]
async fn existing_volume_is_checked_regardless_of_mount_options() {
    let world = TestNode::new();
    let data = world.dir.path().canonicalize().unwrap().join("shared");
    std::fs::create_dir(&data).unwrap();
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let first = volume(&json!({"type": "none", "o": "bind", "device": data}));
    let later = json!({"Type": "volume", "Source": "kept", "Target": "/x"});
    let running = |number| task(number, TaskState::Running);
    let mut tasks = vec![(running(1), mounting("a", &first)), (running(2), mounting("b", &later))];
    manager.assign(set(1, &tasks[..1])).await;
    manager.until(&world.env, tasks[0].0.id, TaskState::Running).await;
    manager.assign(set(2, &tasks)).await;
    manager.until(&world.env, tasks[1].0.id, TaskState::Running).await;

    std::fs::remove_dir(&data).unwrap();
    std::os::unix::fs::symlink("/", &data).unwrap();
    tasks.push((running(3), mounting("c", &later)));
    manager.assign(set(3, &tasks)).await;
    let rejected = manager.until(&world.env, tasks[2].0.id, TaskState::Rejected).await;
    let told = format!(
        "existing volume kept on this node: a mount of {} is not permitted: it is a link to /, \
         which was not checked against the policy of the swarm",
        data.display()
    );
    assert_eq!(rejected.error, told);
    life.kill().await;
}

#[tokio::test]
async fn existing_volume_must_stay_within_the_limit_of_its_mount() {
    let world = TestNode::new();
    let data = world.dir.path().canonicalize().unwrap().join("shared");
    std::fs::create_dir(&data).unwrap();
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let first = volume(&json!({"type": "none", "o": "bind", "device": data}));
    let creator = (task(1, TaskState::Running), mounting("a", &first));
    manager.assign(set(1, std::slice::from_ref(&creator))).await;
    manager.until(&world.env, creator.0.id, TaskState::Running).await;
    let policy = |path: &str| VolumeHostPathLimit::Policy {
        bind_mounts: vec![path.to_owned()],
        docker_socket: false,
    };
    for (number, source, limit, refusal) in [
        (2, "kept", VolumeHostPathLimit::NoHostPaths, "only an admin may give"),
        (3, "{{.Service.Name}}", VolumeHostPathLimit::NoHostPaths, "only an admin may give"),
        (4, "kept", policy("/srv"), "`swarm policy allow bind-mount="),
        (5, "kept", policy(data.to_str().unwrap()), ""),
        (6, "plain", VolumeHostPathLimit::NoHostPaths, ""),
    ] {
        let spec = mounting("kept", &json!({"Type": "volume", "Source": source, "Target": "/x"}));
        let task = task(number, TaskState::Running);
        let mut assigned = set(number.into(), &[creator.clone(), (task.clone(), spec)]);
        let mut version = SpecVersion::clone(assigned.spec(task.service, 1).unwrap());
        version.volume_limits.insert(source.to_owned(), limit);
        assigned.insert(AssignmentItem::SpecVersion(Arc::new(version)));
        manager.assign(assigned).await;
        let state = if refusal.is_empty() { TaskState::Running } else { TaskState::Rejected };
        let status = manager.until(&world.env, task.id, state).await;
        assert!(status.error.contains(refusal), "{source}: {}", status.error);
    }
    life.kill().await;
}

#[tokio::test]
async fn template_cannot_expand_to_the_engine_socket() {
    let source = "/run/{{.Service.Name}}.sock";
    for mount in [
        json!({"Type": "bind", "Source": source, "Target": "/x", "ReadOnly": true}),
        volume(&json!({"type": "none", "o": "bind", "device": source})),
    ] {
        let world = TestNode::new();
        let mut life = world.start().await;
        let mut manager = life.manager().await;
        let (id, set) = one(1, TaskState::Running, &mounting("docker", &mount));
        manager.assign(set).await;
        let rejected = manager.until(&world.env, id, TaskState::Rejected).await;
        assert_eq!(
            rejected.error,
            "a mount of /run/{{.Service.Name}}.sock is not permitted: on this node it expands \
             to /run/docker.sock, which was not checked against the policy of the swarm"
        );
        life.kill().await;
    }
}

#[tokio::test]
async fn network_share_is_not_a_host_path() {
    let mut world = TestNode::new();
    let policy = SpecPolicy { host_network: true, ..SpecPolicy::nothing() };
    world.node_policy = NodeAdmissionPolicyEnforcer::new(policy, &[], std::path::Path::new(""));
    let mut life = world.start().await;
    let mut manager = life.manager().await;
    let options = json!({"type": "cifs", "o": "username=a", "device": "//server/share"});
    let (id, running) = one(1, TaskState::Running, &mounting("web", &volume(&options)));
    manager.assign(running).await;
    manager.until(&world.env, id, TaskState::Running).await;
    life.kill().await;
}
