//! Tests of `shm_size` and the options of mounts.

use serde_json::json;
use swarm_domain::container::Mount;

use super::{spec_at, world};

const MOUNTS: &str = "/TaskTemplate/ContainerSpec/Mounts";

/// The warnings about a service with one more line, or the error.
fn messages(line: &str) -> String {
    let text = format!("services:\n  web:\n    image: a\n    {line}\n");
    let converted = world([("/app/stack.yml", text.as_str())]).stack(&["stack.yml"]);
    converted.map_or_else(|error| format!("error: {error}"), |(_, notes)| notes.concat())
}

#[test]
fn shm_size_becomes_a_tmpfs_mount() {
    let tmpfs = json!([{"Type": "tmpfs", "Target": "/dev/shm", "TmpfsOptions": {"Mode": 0o1777, "SizeBytes": 1 << 28}}]);
    for size in ["256m", "'256MB'", "268435456", "0.25g"] {
        assert_eq!(spec_at(&format!("    shm_size: {size}"), MOUNTS), tmpfs);
    }
    assert_eq!(spec_at("    shm_size: 0", MOUNTS), json!(null));
    assert_eq!(messages("shm_size: 1g"), "");
    assert!(messages("shm_size: 1g\n    tmpfs: [/dev/shm]").contains("a mount covers /dev/shm"));
    for size in ["-1", "big", "1x", "99999999999t"] {
        let message = messages(&format!("shm_size: {size}"));
        assert!(
            message.starts_with("error") && message.contains("services.web.shm_size"),
            "{message}"
        );
    }
}

#[test]
fn sidecars_share_the_shared_memory_of_their_main_container_unless_they_have_a_size() {
    let text = "
services:
  web: {image: a, shm_size: 1m}
  other: {image: a, network_mode: 'service:web', shm_size: 2m}
  same: {image: a, network_mode: 'service:web'}
";
    let (stack, _) = world([("/app/stack.yml", text)]).stack(&["stack.yml"]).unwrap();
    let task = &stack.services["web"].spec.task_template;
    let mounts: Vec<&Mount> = task.containers().flat_map(|it| &it.mounts).collect();
    let shared = Mount::task_memory_volume("shm", "/dev/shm", Some(1 << 20), None);
    assert_eq!([mounts[0], mounts[2]], [&shared, &shared]);
    assert_eq!(mounts[1].extra["TmpfsOptions"]["SizeBytes"], 2 << 20);
}

#[test]
fn mount_options_are_converted_named_or_refused() {
    let bind =
        "    volumes: [{type: bind, source: /srv/a, target: /a, bind: {create_host_path: true}}]";
    assert_eq!(spec_at(bind, MOUNTS)[0]["BindOptions"], json!({"CreateMountpoint": true}));
    assert_eq!(
        messages("tmpfs: ['/a:rw,noexec,nosuid,size=1m']\n    volumes: ['/b:/b:rw,cached']"),
        ""
    );
    for (line, expected) in [
        ("tmpfs: ['/a:exec,uid=1000']", "tmpfs option exec"),
        ("volumes: ['/a:/a:z']", "mount option z"),
        ("volumes: [{type: bind, source: /a, target: /a, bind: {selinux: Z}}]", "selinux"),
        (
            "volumes: [{source: a, target: /a, volume: {subpath: ../b}}]",
            "volume.subpath: the subpath",
        ),
        ("volumes: [{target: /a, volume: {subpath: b}}]", "needs a named volume"),
        (
            "volumes: [{source: a, target: /a, tmpfs: {size: 1m}}]",
            "only to a mount with `type: tmpfs`",
        ),
    ] {
        assert!(messages(line).contains(expected), "{line}: {}", messages(line));
    }
}

#[test]
fn relative_sources_are_recorded_through_includes_extends_and_sidecars() {
    let main = "
include: [parts/db.yml]
services:
  web:
    extends: {file: ../common/base.yml, service: base}
    volumes:
      - ./site/:/srv:ro
      - {type: bind, source: conf, target: /conf}
      - ${PWD}/a:/pwd
      - ~/.ssh:/home
      - /app/absolute:/absolute
      - ./logs/{{.Task.Slot}}:/logs
      - /mnt:/replaced
  proxy: {image: a, network_mode: 'service:web', volumes: ['.:/all:ro']}";
    let mut world = world([
        ("/app/stack.yml", main),
        ("/app/parts/db.yml", "services: {db: {image: a, volumes: ['./data:/data']}}"),
        ("/common/base.yml", "services: {base: {image: a, volumes: ['./x:/x', './y:/replaced']}}"),
    ]);
    let recorded = |world: &super::World| {
        let (stack, _) = world.stack(&["stack.yml"]).unwrap();
        let mounts = stack.services.values().flat_map(|it| &it.relative_mounts);
        let texts = mounts.map(|it| format!("{}:{}{}", it.path.name, it.auxiliary, it.target));
        texts.collect::<Vec<_>>().join(" ")
    };
    assert!(!recorded(&world).contains("/pwd"));
    world.variables.insert("PWD", "/app");
    assert_eq!(
        recorded(&world),
        "./parts/data:/data ../common/x:/x ./site:/srv ./conf:/conf ./a:/pwd .:proxy/all"
    );
}
