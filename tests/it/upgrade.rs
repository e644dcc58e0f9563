//! This release must read every message that any release wrote to a log, a snapshot or an assignment journal.
//!
//! `format-1.txt` holds the bytes of one instance of every kind, in hexadecimal. When the written
//! format changes on purpose, that file stays and a new one is added, because old data must remain
//! readable for ever (docs/contributing/decisions.md#specs).

mod fixture;
mod format_5;
mod format_6;
mod format_7;
mod format_8;
mod format_9;
mod samples;

use std::collections::BTreeMap;
use std::fmt::Write as _;

use prost::Message as _;
use swarm_domain::admission::{AllowedMountPaths, VolumeLimits};
use swarm_domain::network::endpoint::EndpointsChange;
use swarm_domain::node::assignment::{AssignmentDiff, AssignmentItem};
use swarm_domain::{NetworkId, Service, ServiceId, SpecVersion, TaskId};
use swarm_raft::object::{
    decode_change, decode_object, decode_rejection, encode_change, encode_object, encode_rejection,
};
use swarm_state::{Change, Object};
use swarm_wire::types;

/// The bytes in a file of samples, by the samples' names.
fn parse(file: &str) -> BTreeMap<String, Vec<u8>> {
    let byte = |hex: &[u8]| u8::from_str_radix(std::str::from_utf8(hex).unwrap(), 16).unwrap();
    let lines = file.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let named = lines.map(|line| line.split_once(' ').unwrap());
    named
        .map(|(name, hex)| (name.to_owned(), hex.as_bytes().chunks(2).map(byte).collect()))
        .collect()
}

fn render(samples: &BTreeMap<String, Vec<u8>>) -> String {
    let mut text =
        "# One instance of every kind of message; see mod.rs. Never edited.\n".to_owned();
    for (name, bytes) in samples {
        write!(text, "{name} ").unwrap();
        bytes.iter().for_each(|byte| write!(text, "{byte:02x}").unwrap());
        text.push('\n');
    }
    text
}

/// The object as the first release encoded it: the sample of a service had a time in its update
/// that no release has ever set.
fn with_retired_fields(object: &[u8]) -> Vec<u8> {
    let mut object = types::Object::decode(object).unwrap();
    if let Some(types::object::Kind::Service(service)) = &mut object.kind
        && let Some(update) = &mut service.update
    {
        update.batch_done_at = 15;
    }
    object.encode_to_vec()
}

/// A claim with only the fields that format 4 has.
fn format_4_claim() -> swarm_domain::VolumeClaim {
    swarm_domain::VolumeClaim {
        id: swarm_domain::ClaimId::from_bytes([1; 16]),
        meta: swarm_domain::Meta::default(),
        service: "db".into(),
        slot: swarm_domain::task::Slot::Number(2),
        source: "a".into(),
        node: swarm_domain::NodeId::from_bytes([3; 16]),
        host: "h".into(),
        engine: "e".into(),
        switch: None,
        volume: "b".into(),
        generation: 4,
        since: swarm_domain::Timestamp(5),
        detached: true,
        standby: None,
        role: None,
        data_set: None,
        presence: swarm_domain::volume::claim::VolumeExistenceCertainty::Used,
        superseded: Vec::new(),
        failover: None,
        last_failover: None,
        vanished_in_use: false,
        usage: Default::default(),
        maintenance: None,
    }
}

fn encoded() -> BTreeMap<String, Vec<u8>> {
    let mut all = BTreeMap::new();
    for (name, object) in samples::objects() {
        all.insert(format!("object.{name}"), with_retired_fields(&encode_object(&object)));
    }
    for (name, change) in samples::changes() {
        all.insert(format!("change.{name}"), encode_change(&change));
    }
    for (name, item) in samples::items() {
        all.insert(format!("item.{name}"), types::Item::from(&item).encode_to_vec());
    }
    for (name, rejection) in samples::rejections() {
        let bytes = encode_rejection(&rejection).encode_to_vec();
        all.insert(format!("rejection.{name}"), bytes);
    }
    let diff = types::AssignmentDiff::from(&samples::diff()).encode_to_vec();
    all.insert("diff".to_owned(), diff);
    all
}

#[test]
fn format_1_encoding_is_stable() {
    expect_test::expect_file!["upgrade/format-1.txt"].assert_eq(&render(&encoded()));
}

#[test]
fn format_1_is_read() {
    let bytes = parse(include_str!("upgrade/format-1.txt"));
    for (name, object) in samples::objects() {
        assert_eq!(decode_object(&bytes[&format!("object.{name}")]), Ok::<Object, _>(object));
    }
    for (name, change) in samples::changes() {
        assert_eq!(decode_change(&bytes[&format!("change.{name}")]), Ok::<Change, _>(change));
    }
    for (name, item) in samples::items() {
        let message = types::Item::decode(&*bytes[&format!("item.{name}")]).unwrap();
        assert_eq!(AssignmentItem::try_from(message), Ok(item), "{name}");
    }
    for (name, rejection) in samples::rejections() {
        let message = types::Rejection::decode(&*bytes[&format!("rejection.{name}")]).unwrap();
        assert_eq!(decode_rejection(message), rejection, "{name}");
    }
    let message = types::AssignmentDiff::decode(&*bytes["diff"]).unwrap();
    assert_eq!(AssignmentDiff::try_from(message), Ok(samples::diff()));
}

/// The lock of a cluster came after `format-1.txt`: two fields at the end of the cluster.
#[test]
fn locked_cluster_encoding_is_stable() {
    let (_, object) = samples::objects().into_iter().find(|(name, _)| *name == "cluster").unwrap();
    let Object::Cluster(cluster) = object else { panic!("not a cluster") };
    let key = Some(swarm_domain::UnlockKey::new([7; 32]));
    let autolock = swarm_domain::Autolock { generation: 5, key };
    let locked = swarm_domain::Cluster { autolock, ..(*cluster).clone() };
    let object = Object::Cluster(std::sync::Arc::new(locked));
    let bytes = encode_object(&object);
    let appended = [&[0x78, 5, 0x82, 0x01, 32][..], &[7; 32]].concat();
    assert!(bytes.ends_with(&appended), "{bytes:02x?}");
    assert_eq!(decode_object(&bytes), Ok::<Object, _>(object));
}

/// The health check of a new version (`ServiceVersionHealth`) came with format 3: a field at the end of services.
#[test]
fn version_health_check_encoding_is_stable() {
    let (_, object) = samples::objects().into_iter().find(|(name, _)| *name == "service").unwrap();
    let Object::Service(service) = object else { panic!("not a service") };
    let trial = swarm_domain::service::versions::ServiceVersionHealth::Failed;
    let object = Object::Service(std::sync::Arc::new(Service { trial, ..(*service).clone() }));
    let bytes = encode_object(&object);
    assert!(bytes.ends_with(&[0x50, 2]), "{bytes:02x?}");
    assert_eq!(decode_object(&bytes), Ok::<Object, _>(object));
}

/// The reach of mounts (`AllowedMountPaths`) came with format 3: a field at the end of spec versions.
#[test]
fn unrestricted_mounts_encoding_is_stable() {
    let spec = std::sync::Arc::new(swarm_domain::ServiceSpec::default());
    let (service, mount_scope) = (ServiceId::from_bytes([2; 16]), AllowedMountPaths::Anywhere);
    let version = SpecVersion {
        service,
        number: 1,
        spec,
        mount_scope,
        volume_limits: VolumeLimits::new(),
        restricted_images: [].into(),
        route_claims: swarm_domain::route::RouteHostOwnership::default(),
        unmounted: Vec::new(),
    };
    let object = Object::SpecVersion(std::sync::Arc::new(version));
    let bytes = encode_object(&object);
    assert!(bytes.ends_with(&[0x20, 1]), "{bytes:02x?}");
    assert_eq!(decode_object(&bytes), Ok::<Object, _>(object));
}

/// Authorship came with format 5: a field at the end of spec versions, and one at the end of services.
#[test]
fn authorship_encoding_is_stable() {
    use swarm_domain::admission::VolumeHostPathLimit;
    let id = ServiceId::from_bytes([2; 16]);
    let spec = swarm_domain::ServiceSpec::default();
    let (mut service, mut version) = swarm_domain::Service::create(id, spec);
    version.volume_limits.insert("a".to_owned(), VolumeHostPathLimit::NoHostPaths);
    service.deployer_rules.push("deny a --to b".parse().unwrap());
    for (object, end) in [
        (Object::SpecVersion(version.into()), &b"\x2a\x13{\"a\":\"NoHostPaths\"}"[..]),
        (Object::Service(service.into()), &b"\xda\x05\x0ddeny a --to b"[..]),
    ] {
        let bytes = encode_object(&object);
        assert!(bytes.ends_with(end), "{bytes:02x?}");
        assert_eq!(decode_object(&bytes), Ok::<Object, _>(object));
    }
}

/// Route claims came with format 5: a field at the end of spec versions.
#[test]
fn route_claims_encoding_is_stable() {
    use swarm_domain::route::{RouteHostOwnership, RouteLabelAuthorRole};
    let spec = std::sync::Arc::new(swarm_domain::ServiceSpec::default());
    let (service, mount_scope) = (ServiceId::from_bytes([2; 16]), AllowedMountPaths::default());
    let ranks = [("a.test".to_owned(), 2)].into();
    let route_claims = RouteHostOwnership { author: RouteLabelAuthorRole::Deployer, ranks };
    let version = SpecVersion {
        service,
        number: 1,
        spec,
        mount_scope,
        route_claims,
        unmounted: Vec::new(),
        volume_limits: VolumeLimits::new(),
        restricted_images: [].into(),
    };
    let object = Object::SpecVersion(std::sync::Arc::new(version));
    let bytes = encode_object(&object);
    assert!(bytes.ends_with(b"\x52\x2a{\"author\":\"Deployer\",\"ranks\":{\"a.test\":2}}"));
    assert_eq!(decode_object(&bytes), Ok::<Object, _>(object));
}

/// Autoscaling came with format 3: two fields at the end of services.
#[test]
fn autoscaling_encoding_is_stable() {
    use swarm_domain::service::autoscale::{Autoscale, AutoscaleState};
    let (_, object) = samples::objects().into_iter().find(|(name, _)| *name == "service").unwrap();
    let Object::Service(service) = object else { panic!("not a service") };
    let start_period = swarm_domain::Nanos(0);
    let policy =
        Autoscale { min: 2, cpu: Some(70), memory: Some(80), start_period, ..Autoscale::up_to(10) };
    let at = swarm_domain::Timestamp(1);
    let scaled =
        AutoscaleState { replicas: 4, before: 2, spec_replicas: 3, at, message: "x".to_owned() };
    let service = Service { autoscale: Some(policy), scaled: Some(scaled), ..(*service).clone() };
    let object = Object::Service(std::sync::Arc::new(service));
    let bytes = encode_object(&object);
    let scaled = [0x6a, 11, 8, 4, 16, 2, 24, 3, 32, 1, 42, 1, b'x'];
    assert!(bytes.ends_with(&scaled), "{bytes:02x?}");
    let policy = [0x62, 21, 8, 2, 16, 10, 24, 70, 32, 80, 40];
    assert!(bytes.windows(policy.len()).any(|part| part == policy), "{bytes:02x?}");
    assert_eq!(decode_object(&bytes), Ok::<Object, _>(object));
}

/// The number of restarts came with format 4: two fields at the end of tasks.
#[test]
fn task_restarts_encoding_is_stable() {
    let (_, object) = samples::objects().into_iter().find(|(name, _)| *name == "task").unwrap();
    let Object::Task(task) = object else { panic!("not a task") };
    let since = swarm_domain::Timestamp(5);
    let restarts = swarm_domain::task::CrashLoopState { count: 3, since };
    let task = swarm_domain::Task { restarts, ..(*task).clone() };
    let object = Object::Task(std::sync::Arc::new(task));
    let bytes = encode_object(&object);
    assert!(bytes.ends_with(&[0x60, 3, 0x68, 5]), "{bytes:02x?}");
    assert_eq!(decode_object(&bytes), Ok::<Object, _>(object));
}

/// Instances outside of the cluster came with format 3: a field at the end of services, and one of
/// names.
#[test]
fn external_instance_encoding_is_stable() {
    use swarm_domain::service::instance::{ExternalInstance, InstanceHealth, Registration};
    let (_, object) = samples::objects().into_iter().find(|(name, _)| *name == "service").unwrap();
    let Object::Service(service) = object else { panic!("not a service") };
    let at = "192.0.2.5:80".parse().unwrap();
    let registration = Registration { name: "a".into(), ..Registration::default() };
    let mut instance = ExternalInstance::new(at, registration, swarm_domain::Timestamp(2));
    (instance.health, instance.message) = (InstanceHealth::Unhealthy, "x".to_owned());
    let service = swarm_domain::Service { instances: vec![instance], ..(*service).clone() };
    let object = Object::Service(std::sync::Arc::new(service));
    let bytes = encode_object(&object);
    let said = br#"{"Name":"a","Address":""}"#;
    let instance =
        [&b"\x0a\x0c192.0.2.5:80\x12\x19"[..], said, b"\x20\x02\x28\x02\x32\x01x"].concat();
    let field = [&[0x72, 48][..], &instance].concat();
    assert!(bytes.ends_with(&field), "{:?}", String::from_utf8_lossy(&bytes));
    assert_eq!(decode_object(&bytes), Ok::<Object, _>(object));

    let (_, item) = samples::items().into_iter().find(|(name, _)| *name == "endpoints").unwrap();
    let AssignmentItem::Endpoints(set) = item else { panic!("not a name") };
    let set =
        swarm_domain::network::endpoint::EndpointSet { external_addrs: vec![at], ..(*set).clone() };
    let message = types::EndpointSet::from(&set);
    assert!(message.encode_to_vec().ends_with(b"\x52\x0c192.0.2.5:80"));
    assert_eq!(swarm_domain::network::endpoint::EndpointSet::try_from(message), Ok(set));
}

/// Autoscaling by requests and by schedule came with format 3: two fields at the end of the policy.
#[test]
fn request_and_schedule_autoscaling_encoding_is_stable() {
    use swarm_domain::service::autoscale::Autoscale;
    use swarm_domain::service::scaling_schedule::ScalingSchedule;
    let (_, object) = samples::objects().into_iter().find(|(name, _)| *name == "service").unwrap();
    let Object::Service(service) = object else { panic!("not a service") };
    let [start, end, timezone] = ["a", "b", "c"].map(str::to_owned);
    let schedules = vec![ScalingSchedule { start, end, timezone, min: Some(1), max: None }];
    let start_period = swarm_domain::Nanos(0);
    let policy = Autoscale { requests: Some(5), schedules, start_period, ..Autoscale::up_to(10) };
    let service = Service { autoscale: Some(policy), ..(*service).clone() };
    let object = Object::Service(std::sync::Arc::new(service));
    let bytes = encode_object(&object);
    let schedule = [10, 1, b'a', 18, 1, b'b', 26, 1, b'c', 32, 1];
    let appended = [&[0x38, 5, 0x42, 11][..], &schedule].concat();
    assert!(bytes.ends_with(&appended), "{bytes:02x?}");
    assert_eq!(decode_object(&bytes), Ok::<Object, _>(object));
}

/// Commands for single slots came with format 4: a field at the end of services, and one of tasks.
#[test]
fn slot_command_encoding_is_stable() {
    use swarm_domain::service::slot_command::ReplicaCommandKind;
    use swarm_domain::task::Slot;
    let (_, object) = samples::objects().into_iter().find(|(name, _)| *name == "service").unwrap();
    let Object::Service(service) = object else { panic!("not a service") };
    let service = service.with_slot_command(Slot::Number(2), ReplicaCommandKind::Stopped);
    let object = Object::Service(std::sync::Arc::new(
        service.with_slot_command(Slot::Number(3), ReplicaCommandKind::Remove),
    ));
    let bytes = encode_object(&object);
    assert!(bytes.ends_with(&[0xa2, 1, 2, 8, 2, 0xa2, 1, 4, 8, 3, 24, 3]), "{bytes:02x?}");
    assert_eq!(decode_object(&bytes), Ok::<Object, _>(object));

    let (_, object) = samples::objects().into_iter().find(|(name, _)| *name == "task").unwrap();
    let Object::Task(task) = object else { panic!("not a task") };
    let task = swarm_domain::Task { paused: true, ..(*task).clone() };
    let object = Object::Task(std::sync::Arc::new(task));
    let bytes = encode_object(&object);
    assert!(bytes.ends_with(&[0x78, 1]), "{bytes:02x?}");
    assert_eq!(decode_object(&bytes), Ok::<Object, _>(object));
}

/// Firing alerts came with format 3: a field at the end of the cluster.
#[test]
fn firing_alert_encoding_is_stable() {
    let (_, object) = samples::objects().into_iter().find(|(name, _)| *name == "cluster").unwrap();
    let Object::Cluster(cluster) = object else { panic!("not a cluster") };
    let json = concat!(
        r#"[{"Alert":"busy","Measure":"cpu","Kind":"node","ID":"x","Name":"n1","Text":"t","Since":7,"#,
        r#""Posted":true}]"#
    );
    let firing = serde_json::from_str(json).unwrap();
    let cluster = swarm_domain::Cluster { firing, ..(*cluster).clone() };
    let object = Object::Cluster(std::sync::Arc::new(cluster));
    let bytes = encode_object(&object);
    let appended = [&[0xa2, 1, u8::try_from(json.len()).unwrap()][..], json.as_bytes()].concat();
    assert!(bytes.ends_with(&appended), "{}", String::from_utf8_lossy(&bytes));
    assert_eq!(decode_object(&bytes), Ok::<Object, _>(object));
}

/// The notifications of alerts came with format 8: a field at the end of the cluster.
#[test]
fn notification_log_encoding_is_stable() {
    let (_, object) = samples::objects().into_iter().find(|(name, _)| *name == "cluster").unwrap();
    let Object::Cluster(cluster) = object else { panic!("not a cluster") };
    let json = concat!(
        r#"{"Incidents":[{"Alert":"a","Cause":{"Kind":"service","Subject":"web"},"Attempt":"2","Title":"t","#,
        r#""IsCritical":true,"Findings":["f"],"Remedies":["r"],"Task":"x","Since":7,"Ended":8,"Posted":true}],"#,
        r#""Deliveries":[{"Alert":"a","Channel":"heartbeat","Address":"https://a.test","At":9,"Error":"e"}]}"#
    );
    let notifications = serde_json::from_str(json).unwrap();
    let object = Object::Cluster(std::sync::Arc::new(swarm_domain::Cluster {
        notifications,
        ..(*cluster).clone()
    }));
    let bytes = encode_object(&object);
    let before = bytes.strip_suffix(json.as_bytes()).unwrap();
    assert!(matches!(before, [.., 0xaa, 1, _, _]), "{before:?}");
    assert_eq!(decode_object(&bytes), Ok::<Object, _>(object));
}

/// Incremental changes of a DNS record came after `format-1.txt`: a field at the end of diffs. A release that does not
/// know the field reads the rest, and receives the whole record with its next session.
#[test]
fn dns_record_change_encoding_is_stable() {
    let (network, service) = (NetworkId::from_bytes([1; 16]), ServiceId::from_bytes([2; 16]));
    let remove = vec![TaskId::from_bytes([3; 16])];
    let change = EndpointsChange { network, service, put: Vec::new(), remove };
    let diff = AssignmentDiff { endpoints: vec![change], ..samples::diff() };
    let bytes = types::AssignmentDiff::from(&diff).encode_to_vec();
    let id = |field: u8, byte| [&[field << 3 | 2, 16][..], &[byte; 16]].concat();
    let appended = [vec![0x2a, 54], id(1, 1), id(2, 2), id(4, 3)].concat();
    assert!(bytes.ends_with(&appended), "{bytes:02x?}");
    let message = types::AssignmentDiff::decode(&*bytes).unwrap();
    assert_eq!(AssignmentDiff::try_from(message), Ok(diff));
}

/// The reason why no manager may write a new field before every manager knows it
/// (docs/contributing/decisions.md#formats): a release that reads an unknown field and writes the object again
/// loses the field.
#[test]
fn unknown_fields_are_lost_on_rewrite() {
    let (_, object) = samples::objects().into_iter().find(|(name, _)| *name == "cluster").unwrap();
    let Object::Cluster(cluster) = object else { panic!("not a cluster") };
    let known = types::Cluster::from(&*cluster).encode_to_vec();
    let field_of_the_future = [0xf8, 0x07, 1]; // number 127, value 1
    let newer = [&known[..], &field_of_the_future[..]].concat();
    let read = types::Cluster::decode(&*newer).unwrap();
    assert_eq!(read.encode_to_vec(), known);
}

/// The rotation of the root certificate came with format 2: fields at the end of the cluster and of
/// nodes, and a verb.
#[test]
fn root_rotation_encoding_is_stable() {
    use swarm_domain::cluster::{CertificateAuthority, Cluster, RootRotation, TrustBundle};
    let sample =
        |wanted| samples::objects().into_iter().find(|(name, _)| *name == wanted).unwrap().1;
    let Object::Cluster(cluster) = sample("cluster") else { panic!("not a cluster") };
    let next = CertificateAuthority {
        root_pem: "NEXT".into(),
        key_pem: swarm_domain::secret::Sensitive::new(b"KEY2"),
    };
    let rotation = Some(RootRotation { next, cross_pem: "CROSS".into() });
    let cluster = Cluster { trust: TrustBundle { generation: 3, rotation }, ..(*cluster).clone() };
    let object = Object::Cluster(std::sync::Arc::new(cluster));
    let bytes = encode_object(&object);
    let rotation = [&[0x0a, 4][..], b"NEXT", &[0x12, 4], b"KEY2", &[0x1a, 5], b"CROSS"].concat();
    let appended = [&[0x88, 0x01, 3, 0x92, 0x01, 19][..], &rotation].concat();
    assert!(bytes.ends_with(&appended), "{bytes:02x?}");
    assert_eq!(decode_object(&bytes), Ok::<Object, _>(object));

    let Object::Node(node) = sample("node") else { panic!("not a node") };
    let id = node.id;
    let node = swarm_domain::Node { trust: 3, ..(*node).clone() };
    let object = Object::Node(std::sync::Arc::new(node));
    let bytes = encode_object(&object);
    assert!(bytes.ends_with(&[0x60, 3]), "{bytes:02x?}");
    assert_eq!(decode_object(&bytes), Ok::<Object, _>(object));

    let report = Change::ReportTrust { node: id, trust: 3 };
    let bytes = encode_change(&report);
    let written = [&[0xa2, 0x01, 20, 0x0a, 16][..], &id.low_bytes(), &[0x10, 3]].concat();
    assert_eq!(bytes, written);
    assert_eq!(decode_change(&bytes), Ok(report));
}

/// Several address pools came with format 3: a field at the end of the cluster.
#[test]
fn multiple_address_pools_encoding_is_stable() {
    let (_, object) = samples::objects().into_iter().find(|(name, _)| *name == "cluster").unwrap();
    let Object::Cluster(cluster) = object else { panic!("not a cluster") };
    let base = [172, 16, 0, 0].into();
    let pool = swarm_domain::cluster::AddressPool { base, prefix: 12, subnet_size: 24 };
    let more = swarm_domain::Cluster { more_pools: vec![pool], ..(*cluster).clone() };
    let object = Object::Cluster(std::sync::Arc::new(more));
    let bytes = encode_object(&object);
    let appended = [0x9a, 1, 10, 0x0a, 4, 172, 16, 0, 0, 0x10, 12, 0x18, 24];
    assert!(bytes.ends_with(&appended), "{bytes:02x?}");
    assert_eq!(decode_object(&bytes), Ok::<Object, _>(object));
}

/// IPv6 addresses came with format 4: fields at the end of networks.
#[test]
fn dual_stack_network_encoding_is_stable() {
    let (_, object) = samples::objects().into_iter().find(|(name, _)| *name == "network").unwrap();
    let Object::Network(network) = object else { panic!("not a network") };
    let object = Object::Network(std::sync::Arc::new(swarm_domain::Network {
        ipv6: "fd00:1::/64".parse().ok(),
        gateway6: "fd00:1::1".parse().ok(),
        ..(*network).clone()
    }));
    let bytes = encode_object(&object);
    let base = [0xfd, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let subnet = [&[0x92, 1, 16][..], &base, &[0, 0x98, 1, 64]].concat();
    let gateway = [&[0xa2, 1, 16][..], &base, &[1]].concat();
    assert!(bytes.ends_with(&[subnet, gateway].concat()), "{bytes:02x?}");
    assert_eq!(decode_object(&bytes), Ok::<Object, _>(object));
}

/// User-defined networks came with format 3: fields at the end of networks, services, ports and
/// names.
#[test]
fn user_defined_network_encoding_is_stable() {
    let sample =
        |wanted| samples::objects().into_iter().find(|(name, _)| *name == wanted).unwrap().1;
    let Object::Network(network) = sample("network") else { panic!("not a network") };
    let object = Object::Network(std::sync::Arc::new(swarm_domain::Network {
        internal: true,
        attachable: true,
        options: [("a".to_owned(), "b".to_owned())].into(),
        mtu: 1400,
        ip_range: Some(swarm_domain::network::Subnet { base: [10, 0, 1, 0].into(), prefix: 24 }),
        gateway: Some([10, 0, 0, 1].into()),
        removing: true,
        ..(*network).clone()
    }));
    let bytes = encode_object(&object);
    let flags = [0x48, 1, 0x50, 1, 0x5a, 6, 0x0a, 1, b'a', 0x12, 1, b'b', 0x60, 0xf8, 0x0a];
    let addresses = [0x6a, 4, 10, 0, 1, 0, 0x70, 24, 0x7a, 4, 10, 0, 0, 1, 0x80, 1, 1];
    assert!(bytes.ends_with(&[&flags[..], &addresses[..]].concat()), "{bytes:02x?}");
    assert_eq!(decode_object(&bytes), Ok::<Object, _>(object));

    let port = swarm_domain::service::PortConfig {
        target_port: 80,
        published_port: 30000,
        host_ip: Some([127, 0, 0, 1].into()),
        ..Default::default()
    };
    let addr = [10, 0, 0, 5].into();
    let vip = swarm_domain::task::TaskAddress { network: network.id, addr };
    let Object::Service(service) = sample("service") else { panic!("not a service") };
    let object = Object::Service(std::sync::Arc::new(swarm_domain::Service {
        virtual_ips: vec![vip],
        ports: vec![port],
        ..(*service).clone()
    }));
    let bytes = encode_object(&object);
    let id = [&[0x0a, 16][..], &network.id.low_bytes()].concat();
    let vip = [&[0x42, 24][..], &id, &[0x12, 4, 10, 0, 0, 5]].concat();
    let port = [0x4a, 12, 0x18, 80, 0x20, 0xb0, 0xea, 1, 0x32, 4, 127, 0, 0, 1];
    assert!(bytes.ends_with(&[&vip[..], &port[..]].concat()), "{bytes:02x?}");
    assert_eq!(decode_object(&bytes), Ok::<Object, _>(object));

    let (_, item) = samples::items().into_iter().find(|(name, _)| *name == "endpoints").unwrap();
    let AssignmentItem::Endpoints(set) = item else { panic!("not a name") };
    let set = swarm_domain::network::endpoint::EndpointSet {
        vip: Some([10, 0, 0, 5].into()),
        balance: swarm_domain::network::endpoint::BalanceAlgorithm::SourceAddress,
        ..(*set).clone()
    };
    let message = types::EndpointSet::from(&set);
    let bytes = message.encode_to_vec();
    assert!(bytes.ends_with(&[0x42, 4, 10, 0, 0, 5, 0x48, 1]), "{bytes:02x?}");
    assert_eq!(swarm_domain::network::endpoint::EndpointSet::try_from(message), Ok(set));
}

/// Claims on volumes came with format 4: a kind of object.
#[test]
fn volume_claim_encoding_is_stable() {
    let claim = format_4_claim();
    let object = Object::Claim(std::sync::Arc::new(claim));
    let bytes = encode_object(&object);
    let id = |field: u8, byte| [&[field << 3 | 2, 16][..], &[byte; 16]].concat();
    let names = b"\x12\x00\x1a\x02db\x20\x02\x32\x01a".to_vec();
    let rest = b"\x42\x01b\x48\x04\x50\x05\x58\x01\x62\x01h\x6a\x01e".to_vec();
    let fields = [id(1, 1), names, id(7, 3), rest].concat();
    assert_eq!(bytes, [&[0x52, u8::try_from(fields.len()).unwrap()][..], &fields].concat());
    assert_eq!(decode_object(&bytes), Ok::<Object, _>(object));
}

/// Nodes report all their addresses, and firewalls that drop clients, since format 4: a field at the end of peers, and
/// members of descriptions.
#[test]
fn multiple_node_addresses_encoding_is_stable() {
    use swarm_domain::node::assignment::OverlayPeer;
    let (_, item) = samples::items().into_iter().find(|(name, _)| *name == "peer").unwrap();
    let AssignmentItem::Peer(peer) = item else { panic!("not a peer") };
    let peer = OverlayPeer { others: vec![[192, 0, 2, 9].into()], ..(*peer).clone() };
    let message = types::Peer::from(&peer);
    assert!(message.encode_to_vec().ends_with(&[0x2a, 4, 192, 0, 2, 9]));
    assert_eq!(OverlayPeer::try_from(message), Ok(peer));

    let said = serde_json::json!({"Addresses": ["192.0.2.9"], "Shut": "x"});
    let read: swarm_domain::node::Description = serde_json::from_value(said.clone()).unwrap();
    let written = serde_json::to_value(read).unwrap();
    assert_eq!((&written["Addresses"], &written["Shut"]), (&said["Addresses"], &said["Shut"]));
}

#[test]
fn every_object_kind_has_a_recorded_encoding() {
    let kinds: std::collections::BTreeSet<_> =
        samples::objects().into_iter().map(|(_, it)| it.key().kind()).collect();
    assert_eq!(kinds.len(), 9);
    assert_eq!(samples::items().len(), 8);
    assert_eq!(samples::rejections().len(), 7);
}

#[test]
fn spec_round_trips_unchanged() {
    let json = include_str!("upgrade/service-spec.json");
    let sent: serde_json::Value = serde_json::from_str(json).unwrap();
    let spec: swarm_domain::ServiceSpec = serde_json::from_str(json).unwrap();
    assert_eq!(serde_json::to_value(spec).unwrap(), sent);
}
