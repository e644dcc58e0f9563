//! Tests of service policies against privileged specs, including alternative spellings of paths.

use proptest::prelude::*;
use serde_json::json;

use super::*;

/// A spec with a container of that JSON.
fn spec(container: Value) -> ServiceSpec {
    let mut body = json!({"Name": "a", "TaskTemplate": {"ContainerSpec": {"Image": "a"}}});
    let Value::Object(members) = container else { panic!("an object") };
    for (name, value) in members {
        if name == "Networks" {
            body["TaskTemplate"]["Networks"] = value;
        } else {
            body["TaskTemplate"]["ContainerSpec"][name] = value;
        }
    }
    serde_json::from_value(body).unwrap()
}

fn bind(source: &str) -> Value {
    json!({"Mounts": [{"Type": "bind", "Source": source, "Target": "/x"}]})
}

fn volume(options: &Value) -> Value {
    let driver = json!({"Name": "local", "Options": options});
    let mount = json!({"Type": "volume", "Source": "v", "Target": "/x",
        "VolumeOptions": {"DriverConfig": driver}});
    json!({"Mounts": [mount]})
}

/// Bind mounts that the default policy rejects, each with the grant that the error names.
fn privileged_binds() -> Vec<(Value, Option<&'static str>)> {
    vec![
        (bind("/"), Some("docker-socket")),
        (bind("//"), Some("docker-socket")),
        (bind("/run"), Some("docker-socket")),
        (bind("/var"), Some("docker-socket")),
        (bind("/var/run"), Some("docker-socket")),
        (bind("/var/run/docker.sock"), Some("docker-socket")),
        (bind("/run/./docker.sock"), Some("docker-socket")),
        (bind("//run//docker.sock/"), Some("docker-socket")),
        (bind("/run/containerd/containerd.sock"), Some("docker-socket")),
        (bind("/run/containerd"), Some("docker-socket")),
        (bind("/run/podman/podman.sock"), Some("docker-socket")),
        (bind("/run/swarm/swarm.sock"), Some("docker-socket")),
        (bind("/var/run/swarm/swarm.sock"), Some("docker-socket")),
        (bind("/run/swarm"), None),
        (bind("/run/swarm/tasks"), None),
        (bind("/var/lib/swarm"), None),
        (bind("/var/lib/swarm/raft.key"), None),
        (bind("/var/lib/docker"), Some("bind-mount=/var/lib/docker")),
        (bind("/etc"), Some("bind-mount=/etc")),
        (bind("/etc/shadow"), Some("bind-mount=/etc/shadow")),
        (bind("/etc/localtime"), Some("bind-mount=/etc/localtime")),
        (bind("/root/.ssh"), Some("bind-mount=/root/.ssh")),
        (bind("/proc"), Some("bind-mount=/proc")),
        (bind("/sys/fs/cgroup"), Some("bind-mount=/sys/fs/cgroup")),
        (bind("/dev/mem"), Some("bind-mount=/dev/mem")),
        (bind("/home/user"), Some("bind-mount=/home/user")),
        (bind("/srvx"), Some("bind-mount=/srvx")),
        (bind("/opt/{{.Service.Name}}/data"), Some("bind-mount=/opt")),
        (bind("/{{.Service.Name}}"), Some("bind-mount=/")),
        (bind("/srv/{{index .Service.Labels \"path\"}}"), Some("bind-mount=/")),
        (bind("/srv/{{.Task.Slot | upper}}"), Some("bind-mount=/")),
        (bind("{{.Service.Name}}"), Some("bind-mount=/")),
        (bind("/srv/{{"), Some("bind-mount=/")),
        (bind("/srv/../etc"), Some("bind-mount=/")),
        (bind("/srv/a\nb"), Some("bind-mount=/")),
    ]
}

/// The same with volumes, capabilities, parameters, confinement and networks.
fn other_privileged_specs() -> Vec<(Value, Option<&'static str>)> {
    vec![
        (volume(&json!({"type": "none", "o": "bind", "device": "/etc"})), Some("bind-mount=/etc")),
        (volume(&json!({"o": "rbind,rw", "device": "/etc"})), Some("bind-mount=/etc")),
        (
            volume(&json!({"type": "nfs", "o": "addr=1.2.3.4, bind", "device": "/etc"})),
            Some("bind-mount=/etc"),
        ),
        (volume(&json!({"device": "/etc"})), Some("bind-mount=/etc")),
        (volume(&json!({"type": "ext4", "device": "/dev/sda1"})), Some("bind-mount=/dev/sda1")),
        (
            volume(&json!({"type": "none", "o": "bind", "device": "/run/docker.sock"})),
            Some("docker-socket"),
        ),
        (
            volume(&json!({"type": "overlay", "device": "overlay", "o": "lowerdir=/etc"})),
            Some("docker-socket"),
        ),
        (volume(&json!({"type": "proc", "device": "proc"})), Some("docker-socket")),
        // A container may have created this device node in a directory that the container can write.
        (volume(&json!({"type": "ext4", "device": "/srv/made"})), Some("docker-socket")),
        (volume(&json!({"type": "ext4", "device": "/dev/../srv/made"})), Some("docker-socket")),
        // These mount types ignore the device.
        (volume(&json!({"type": "sysfs", "device": "/srv/a"})), Some("docker-socket")),
        (
            volume(&json!({"type": "overlay", "device": "/srv/a", "o": "lowerdir=/etc:/root"})),
            Some("docker-socket"),
        ),
        (
            volume(&json!({"type": "overlay", "device": "/srv/a", "o": "{{.Service.Name}}"})),
            Some("docker-socket"),
        ),
        (
            volume(&json!({"type": "tmpfs", "device": "{{index .Service.Labels \"x\"}}"})),
            Some("docker-socket"),
        ),
        (
            volume(
                &json!({"type": "none", "o": "{{index .Service.Labels \"x\"}}", "device": "/etc"}),
            ),
            Some("bind-mount=/etc"),
        ),
        (json!({"CapabilityAdd": ["SYS_ADMIN"]}), Some("capability=SYS_ADMIN")),
        (json!({"CapabilityAdd": ["cap_sys_admin"]}), Some("capability=SYS_ADMIN")),
        (json!({"CapabilityAdd": ["CAP_NET_ADMIN"]}), Some("capability=NET_ADMIN")),
        (json!({"CapabilityAdd": ["ALL"]}), Some("capability=ALL")),
        (json!({"CapabilityAdd": ["all"]}), Some("capability=ALL")),
        (json!({"CapabilityAdd": ["CHOWN", "BPF"]}), Some("capability=BPF")),
        (json!({"Sysctls": {"kernel.shmmax": "1"}}), Some("sysctl=kernel.shmmax")),
        (json!({"Sysctls": {"kernel/core_pattern": "|/x"}}), Some("sysctl=kernel.core_pattern")),
        (json!({"Sysctls": {"fs.mqueue.msg_max": "1"}}), Some("sysctl=fs.mqueue.msg_max")),
        (json!({"Sysctls": {"network": "1"}}), Some("sysctl=network")),
        (json!({"Privileges": {"Seccomp": {"Mode": "unconfined"}}}), Some("unconfined")),
        (
            json!({"Privileges": {"Seccomp": {"Mode": "custom", "Profile": "e30="}}}),
            Some("unconfined"),
        ),
        (json!({"Privileges": {"Seccomp": {"Mode": 7}}}), Some("unconfined")),
        (json!({"Privileges": {"AppArmor": {"Mode": "disabled"}}}), Some("unconfined")),
        (json!({"Privileges": {"SELinuxContext": {"Disable": true}}}), Some("unconfined")),
        (json!({"Privileges": {"SELinuxContext": {"Type": "spc_t"}}}), Some("unconfined")),
        (json!({"Privileges": {"SELinuxContext": {"Level": "s0:c1"}}}), Some("unconfined")),
        (json!({"Networks": [{"Target": "host"}]}), Some("host-network")),
        (json!({"Devices": [{"PathOnHost": "/dev/sda"}]}), Some("device=/dev/sda")),
        (json!({"Devices": [{"PathOnHost": "/dev//snd/"}]}), Some("device=/dev/snd")),
        (json!({"Devices": [{"PathOnHost": "/dev/../x"}]}), Some("device=/")),
    ]
}

fn privileged_specs() -> Vec<(Value, Option<&'static str>)> {
    [privileged_binds(), other_privileged_specs()].concat()
}

fn first(policy: &SpecPolicy, container: Value) -> Option<Violation> {
    policy.violations(&spec(container)).into_iter().next()
}

#[test]
fn the_default_policy_rejects_privileged_specs() {
    for (container, grant) in privileged_specs() {
        let violation = first(&SpecPolicy::default(), container.clone());
        let violation = violation.unwrap_or_else(|| panic!("{container} is permitted"));
        let named = violation.grant.map(|grant| grant.to_string());
        assert_eq!(named.as_deref(), grant, "{container}");
    }
}

#[test]
fn the_empty_policy_is_strictest_and_no_policy_exposes_daemon_directories() {
    for (container, grant) in privileged_specs() {
        assert!(first(&SpecPolicy::nothing(), container.clone()).is_some(), "{container}");
        let refused = first(&SpecPolicy::everything(), container.clone()).is_some();
        assert_eq!(refused, grant.is_none(), "{container}");
    }
}

#[test]
fn adding_the_missing_grants_admits_a_rejected_spec() {
    let all: Vec<_> =
        privileged_specs().into_iter().map(|(container, _)| spec(container)).collect();
    let alone = all.iter().map(std::slice::from_ref);
    for specs in alone.chain([&all[..]]) {
        let mut policy = SpecPolicy::default();
        policy.lacks(specs).iter().for_each(|grant| policy.allow(grant));
        policy.validate().unwrap();
        for spec in specs {
            let left = policy.violations(spec);
            assert!(left.iter().all(|it| it.grant.is_none()), "{spec:?}: {left:?}");
        }
    }
    // One command lists every missing permission, and none twice.
    let bind = |source: &str, read_only: bool| json!({"Type": "bind", "Source": source, "Target": source, "ReadOnly": read_only});
    let monitor = spec(json!({
        "Mounts": [bind("/var/run", false), bind("/opt/a", true), bind("/opt", true), bind("/etc", false)],
        "CapabilityAdd": ["NET_ADMIN"],
    }));
    let lacks: Vec<_> =
        SpecPolicy::default().lacks([&monitor, &monitor]).iter().map(ToString::to_string).collect();
    let grants = [
        "docker-socket",
        "bind-mount=/run",
        "bind-mount=/opt:ro",
        "bind-mount=/etc",
        "capability=NET_ADMIN",
    ];
    assert_eq!(lacks, grants);
}

#[test]
fn the_default_policy_permits_what_ordinary_services_have() {
    let read_only = |source: &str| json!({"Mounts": [{"Type": "bind", "Source": source, "Target": "/x", "ReadOnly": true}]});
    for container in [
        json!({}),
        bind("/srv"),
        bind("/srv/{{.Service.Name}}/{{.Task.Slot}}"),
        bind("/mnt/nfs/app/"),
        bind("/data//pg"),
        read_only("/etc/localtime"),
        json!({"Mounts": [{"Type": "volume", "Source": "v", "Target": "/x"}]}),
        json!({"Mounts": [{"Type": "tmpfs", "Target": "/x"}]}),
        volume(&json!({"type": "nfs", "o": "addr=10.0.0.9,rw", "device": ":/export"})),
        volume(&json!({"type": "cifs", "o": "username=a", "device": "//server/share"})),
        volume(&json!({"type": "tmpfs", "device": "tmpfs", "o": "size=1m"})),
        json!({"CapabilityAdd": ["NET_BIND_SERVICE", "cap_chown"], "CapabilityDrop": ["ALL"]}),
        json!({"Sysctls": {"net.core.somaxconn": "100", "net/ipv4/ip_forward": "1"}}),
        json!({"Privileges": {"NoNewPrivileges": true, "Seccomp": {"Mode": "default"}}}),
        json!({"Privileges": {"SELinuxContext": {"Disable": false, "User": ""}, "AppArmor": null}}),
        json!({"Networks": [{"Target": "none"}]}),
    ] {
        assert_eq!(first(&SpecPolicy::default(), container.clone()), None, "{container}");
    }
}

#[test]
fn read_only_entries_permit_reading_alone() {
    let mut policy = SpecPolicy::nothing();
    policy.allow(&"bind-mount=/etc/ssl:ro".parse().unwrap());
    policy.bind("/etc/ssl/certs", MountAccess::Read).unwrap();
    let refused = policy.bind("/etc/ssl/certs", MountAccess::Write).unwrap_err();
    assert_eq!(
        refused.to_string(),
        "TaskTemplate.ContainerSpec.Mounts: a writable mount of /etc/ssl/certs is not permitted"
    );
    policy.bind("/etc/ssl2", MountAccess::Read).unwrap_err();
    let mut container = bind("/etc/ssl");
    container["Mounts"][0]["ReadOnly"] = json!(true);
    assert_eq!(first(&policy, container.clone()), None);
    container["Mounts"][0]["BindOptions"] = json!({"ReadOnlyNonRecursive": true});
    assert!(first(&policy, container).unwrap().what.contains("writable"));
}

#[test]
fn a_volume_is_checked_as_writable_since_later_mounts_may_write() {
    let mut container = volume(&json!({"type": "none", "o": "bind", "device": "/proc"}));
    container["Mounts"][0]["ReadOnly"] = json!(true);
    let mut policy = SpecPolicy::nothing();
    policy.allow(&"bind-mount=/proc:ro".parse().unwrap());
    policy.bind("/proc", MountAccess::Read).unwrap();
    let refused = first(&policy, container.clone()).unwrap();
    assert_eq!(refused.what, "a volume that is a writable mount of /proc");
    policy.allow(&refused.grant.unwrap());
    assert_eq!(first(&policy, container), None);
}

#[test]
fn a_backup_directory_is_checked_like_a_mount() {
    let mut container = volume(&json!({}));
    container["Mounts"][0]["VolumeOptions"]["Labels"] = json!({"swarm.backup.to": "/etc"});
    let mut policy = SpecPolicy::nothing();
    let refused = first(&policy, container.clone()).unwrap();
    assert_eq!(refused.what, "a writable mount of /etc, which a volume's backups require,");
    policy.allow(&refused.grant.unwrap());
    assert_eq!(first(&policy, container), None);
}

#[test]
fn grants_round_trip_through_text() {
    for text in [
        "everything",
        "docker-socket",
        "host-network",
        "unconfined",
        "bind-mount=/",
        "bind-mount=/a b:ro",
        "capability=NET_ADMIN",
        "sysctl=net.*",
        "sysctl=*",
        "device=/dev/ttyUSB0",
    ] {
        assert_eq!(text.parse::<Grant>().unwrap().to_string(), text);
    }
    let same = |text: &str| text.parse::<Grant>().unwrap().to_string();
    assert_eq!(same("capability=cap_net_admin"), "capability=NET_ADMIN");
    assert_eq!(same("bind-mount=/var/run//x/"), "bind-mount=/run/x");
    assert_eq!(same("sysctl=kernel/shmmax"), "sysctl=kernel.shmmax");
    for wrong in [
        "",
        "privileged",
        "bind-mount=",
        "bind-mount=a",
        "bind-mount=/a/..",
        "capability=",
        "sysctl=a*b",
        "docker-socket=yes",
        "device=ttyUSB0",
    ] {
        let error = wrong.parse::<Grant>().unwrap_err().to_string();
        assert!(error.contains("expected"), "{wrong}: {error}");
    }
}

#[test]
fn an_unknown_capability_can_be_denied_but_not_allowed() {
    for name in ["ALL", "cap_net_admin", "CHOWN", "SYS_PTRACE"] {
        Grant::to_permit(&format!("capability={name}")).unwrap();
    }
    let typo = "capability=NET_ADMN";
    let error = Grant::to_permit(typo).unwrap_err().to_string();
    assert!(error.contains("no such capability"), "{error}");
    let mut policy = SpecPolicy { capabilities: vec!["NET_ADMN".into()], ..SpecPolicy::default() };
    policy.validate().unwrap();
    policy.deny(&typo.parse().unwrap()).unwrap();
    assert_eq!(policy, SpecPolicy::default());
}

#[test]
fn denying_what_is_not_there_is_an_error() {
    let mut policy = SpecPolicy::default();
    policy.deny(&"bind-mount=/data".parse().unwrap()).unwrap();
    assert!(policy.bind("/data", MountAccess::Read).is_err());
    let error = policy.deny(&"bind-mount=/data".parse().unwrap()).unwrap_err().to_string();
    assert!(
        error.starts_with(
            "bind-mount=/data is not an entry of the policy (entries of this kind: /srv"
        ),
        "{error}"
    );
    policy.deny(&Grant::Everything).unwrap();
    assert_eq!(policy, SpecPolicy::nothing());
}

#[test]
fn invalid_policy_entries_are_rejected() {
    let read = |json: Value| serde_json::from_value::<SpecPolicy>(json).unwrap();
    assert_eq!(read(json!({})), SpecPolicy::default());
    let error = read(json!({"Privileged": true})).validate().unwrap_err();
    assert_eq!(error.field, "Policy.Privileged");
    for (json, field) in [
        (json!({"BindMounts": ["srv"]}), "Policy.BindMounts"),
        (json!({"BindMounts": ["/srv/"]}), "Policy.BindMounts"),
        (json!({"BindMounts": ["/var/run"]}), "Policy.BindMounts"),
        (json!({"Capabilities": ["CAP_SYS_ADMIN"]}), "Policy.Capabilities"),
        (json!({"Sysctls": ["net.*.x"]}), "Policy.Sysctls"),
        (json!({"Devices": ["/dev/"]}), "Policy.Devices"),
    ] {
        assert_eq!(read(json.clone()).validate().unwrap_err().field, field, "{json}");
    }
    SpecPolicy::everything().validate().unwrap();
    SpecPolicy::default().validate().unwrap();
}

#[test]
fn devices_need_their_own_permission() {
    let device = |path: &str| json!({"Devices": [{"PathOnHost": path}]});
    let grant = |text: &str| text.parse::<Grant>().unwrap();
    let mut policy = SpecPolicy::default();
    policy.allow(&grant("bind-mount=/dev"));
    assert!(first(&policy, device("/dev/snd/seq")).is_some(), "a mount is less than a device");
    policy.allow(&grant("device=/dev/snd"));
    assert_eq!(first(&policy, device("/dev/snd/seq")), None);
    assert!(first(&policy, device("/dev/sndx")).is_some());
    // A policy that permits everything lists no devices, like those of earlier releases.
    let mut open = SpecPolicy::everything();
    open.allow(&grant("device=/dev/snd"));
    assert_eq!(open, SpecPolicy::everything());
    open.deny(&grant("docker-socket")).unwrap();
    assert_eq!(first(&open, device("/dev/sda")), None);
    open.deny(&grant("device=/")).unwrap();
    assert!(first(&open, device("/dev/sda")).is_some());
    assert!(open.deny(&grant("device=/dev")).is_err());
}

/// Paths of a few parts that matter.
fn paths() -> impl Strategy<Value = String> {
    let part = prop::sample::select(vec![
        "",
        ".",
        "..",
        "srv",
        "srvx",
        "etc",
        "var",
        "run",
        "docker.sock",
        "lib",
        "swarm",
        "a",
        "{{.Task.Slot}}",
    ]);
    prop::collection::vec(part, 0..6).prop_map(|parts| format!("/{}", parts.join("/")))
}

proptest! {
    /// The policy reads a path like the kernel does, or refuses the path.
    #[test]
    fn no_spelling_escapes_its_directory(path in paths()) {
        let mut policy = SpecPolicy::nothing();
        policy.allow(&Grant::BindMount("/srv".to_owned()));
        let mut at: Vec<&str> = Vec::new();
        for part in path.split('/') {
            match part {
                "" | "." => {}
                ".." => drop(at.pop()),
                part => at.push(part),
            }
        }
        if policy.bind(&path, MountAccess::Write).is_ok() {
            prop_assert_eq!(at.first(), Some(&"srv"));
            prop_assert!(!path.split('/').any(|part| part == ".."));
        }
    }

    #[test]
    fn a_normal_path_stays_as_it_is(path in paths()) {
        if let Some(normal) = normalise(&path) {
            prop_assert_eq!(normalise(&normal), Some(normal));
        }
    }

    #[test]
    fn arbitrary_mount_sources_are_checked(source in ".{0,40}") {
        // The default policy permits only sources that begin like one of its own paths.
        if SpecPolicy::default().bind(&source, MountAccess::Read).is_ok() {
            prop_assert!(source.trim_start_matches(['/', '.']).starts_with(['s', 'd', 'm', 'e']));
        }
    }

    #[test]
    fn every_parsed_grant_round_trips(text in "(bind-mount|capability|sysctl|device)=[ -~]{0,12}") {
        if let Ok(grant) = text.parse::<Grant>() {
            prop_assert_eq!(grant.to_string().parse::<Grant>().unwrap(), grant.clone());
            let mut policy = SpecPolicy::default();
            policy.allow(&grant);
            policy.validate().unwrap();
        }
    }
}
