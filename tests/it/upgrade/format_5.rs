//! The fields that format 5 added to stored objects, with their bytes.

use std::sync::Arc;

use swarm_domain::cluster_image::{ClusterImage, ContentDigest};
use swarm_domain::container::resources::Reservations;
use swarm_domain::git_source::GitSource;
use swarm_domain::node::device::AssignedDevice;
use swarm_domain::secret::Sensitive;
use swarm_domain::stack::{Stack, StackContent};
use swarm_domain::task::eviction::EvictionReason;
use swarm_domain::volume::claim::{
    MaintenanceOperation, SupersededCopy, VolumeClaimRole, VolumeExistenceCertainty,
    VolumeMaintenance,
};
use swarm_domain::volume::data_set::{TaskVolume, VolumeDataSetId};
use swarm_domain::volume::lineage::VolumeLineage;
use swarm_domain::{NodeId, StackContentId, Task, TaskId, Timestamp, VolumeClaim};
use swarm_raft::object::{decode_object, encode_object};
use swarm_state::Object;

use super::{format_4_claim, samples};

const DATA_SET: &str = "new-0000002a";

fn data_set() -> VolumeDataSetId {
    DATA_SET.parse().unwrap()
}

/// A length-delimited field of protobuf with an encoded key.
fn field(key: &[u8], content: &[u8]) -> Vec<u8> {
    [key, &[u8::try_from(content.len()).unwrap()], content].concat()
}

fn assert_ends_with(object: Object, end: &[u8]) {
    let bytes = encode_object(&object);
    assert!(bytes.ends_with(end), "{bytes:02x?}");
    assert_eq!(decode_object(&bytes), Ok(object));
}

#[test]
fn a_claim_stores_its_data_set_its_former_copies_and_its_move() {
    let node = |byte| NodeId::from_bytes([byte; 16]);
    let former = SupersededCopy { node: node(6), data_set: Some(data_set()), until: Timestamp(7) };
    let work = MaintenanceOperation::Move { to: node(9), rate: 10 };
    let claim = VolumeClaim {
        role: Some(VolumeClaimRole::Writer),
        data_set: Some(data_set()),
        presence: VolumeExistenceCertainty::Reported,
        superseded: vec![former],
        maintenance: Some(VolumeMaintenance { by: node(8), began: Timestamp(9), work }),
        ..format_4_claim()
    };
    let former = [field(&[0x0a], &[6; 16]), field(&[0x12], DATA_SET.as_bytes()), vec![0x18, 7]];
    let work = [field(&[0x0a], &[8; 16]), vec![0x10, 9], field(&[0x1a], &[9; 16]), vec![0x20, 10]];
    let end = [
        vec![0x80, 1, 3],
        field(&[0x8a, 1], DATA_SET.as_bytes()),
        vec![0x90, 1, 2],
        field(&[0x9a, 1], &former.concat()),
        field(&[0xa2, 1], &work.concat()),
    ];
    assert_ends_with(Object::Claim(Arc::new(claim)), &end.concat());
}

#[test]
fn a_claim_stores_its_failover_policy_and_its_last_failover() {
    use swarm_domain::volume::failover::{FailoverPolicy, FailoverRecord};
    let [every, max_age] = [30, 90].map(std::time::Duration::from_secs);
    let [at, copied, lost_at] = [9, 7, 8].map(Timestamp);
    let claim = VolumeClaim {
        failover: Some(FailoverPolicy { every, max_age, rate: 5 }),
        last_failover: Some(FailoverRecord {
            at,
            from_host: "n1".to_owned(),
            copied,
            lost_at,
            fenced_at: None,
        }),
        ..format_4_claim()
    };
    let record = [vec![0x08, 9], field(&[0x12], b"n1"), vec![0x18, 7, 0x20, 8]];
    let end =
        [field(&[0xaa, 1], &[0x08, 30, 0x10, 90, 0x18, 5]), field(&[0xb2, 1], &record.concat())];
    assert_ends_with(Object::Claim(Arc::new(claim)), &end.concat());
}

#[test]
fn a_cluster_image_stores_its_name_its_content_and_its_holders() {
    let blob = format!(r#"{{"Digest":"{}","Size":5}}"#, ContentDigest([4; 32]));
    let layer = format!(r#"{{"DiffID":"{}","Blob":{blob}}}"#, ContentDigest([6; 32]));
    let content = format!(
        r#"{{"Platforms":[{{"Platform":{{"OS":"linux","Architecture":"arm","Variant":"v7"}},"Config":{blob},"Layers":[{layer}]}}]}}"#
    );
    let image = ClusterImage {
        meta: swarm_domain::Meta::default(),
        repository: "shop/web".parse().unwrap(),
        digest: ContentDigest([3; 32]),
        tags: ["v1".to_owned()].into(),
        content: serde_json::from_str(&content).unwrap(),
        holders: [NodeId::from_bytes([7; 16])].into(),
        pushed_at: Timestamp(9),
    };
    let mut content_key = vec![0x2a];
    prost::encode_length_delimiter(content.len(), &mut content_key).unwrap();
    let end = [
        field(&[0x12], b"shop/web"),
        field(&[0x1a], &[3; 32]),
        field(&[0x22], b"v1"),
        content_key,
        content.into_bytes(),
        field(&[0x32], &[7; 16]),
        vec![0x38, 9],
    ];
    assert_ends_with(Object::ClusterImage(Arc::new(image)), &end.concat());
}

#[test]
fn a_task_stores_why_it_was_evicted() {
    let (_, object) = samples::objects().into_iter().find(|(name, _)| *name == "task").unwrap();
    let Object::Task(task) = object else { panic!("not a task") };
    let by = swarm_domain::ServiceId::from_bytes([9; 16]);
    for (reason, end) in [
        (EvictionReason::Preempted(by), [vec![0xe0, 3, 1], field(&[0xea, 3], &[9; 16])].concat()),
        (EvictionReason::NodeDrained, vec![0xe0, 3, 2]),
        (EvictionReason::NodeDown, vec![0xe0, 3, 3]),
        (EvictionReason::NodeRemoved, vec![0xe0, 3, 4]),
        (EvictionReason::PlacementRules, vec![0xe0, 3, 5]),
        (EvictionReason::VolumeUnavailable, vec![0xe0, 3, 6]),
        (EvictionReason::Rebalanced, vec![0xe0, 3, 7]),
    ] {
        let task = Task { eviction: Some(reason), ..(*task).clone() };
        assert_ends_with(Object::Task(Arc::new(task)), &end);
    }
}

#[test]
fn a_task_stores_the_data_sets_of_its_volumes() {
    let (_, object) = samples::objects().into_iter().find(|(name, _)| *name == "task").unwrap();
    let Object::Task(task) = object else { panic!("not a task") };
    let volume = TaskVolume {
        serial: 0,
        name: "a".into(),
        data_set: data_set(),
        must_exist: true,
        lineage: VolumeLineage::default(),
    };
    let task = Task { volumes: vec![volume], ..(*task).clone() };
    let volume = [field(&[0x0a], b"a"), field(&[0x12], DATA_SET.as_bytes()), vec![0x18, 1]];
    assert_ends_with(Object::Task(Arc::new(task)), &field(&[0xca, 2], &volume.concat()));
}

#[test]
fn a_node_stores_its_connectivity_failures() {
    let (_, object) = samples::objects().into_iter().find(|(name, _)| *name == "node").unwrap();
    let Object::Node(node) = object else { panic!("not a node") };
    let (task, peer) = (TaskId::from_bytes([1; 16]), NodeId::from_bytes([2; 16]));
    let stored = format!(
        r#"{{"Backends":[{{"Task":"{task}","Port":80,"Cause":{{"ListensElsewhere":["127.0.0.1:81"]}},"IsLasting":true}}],"Peers":[{{"Node":"{peer}","Transport":"WireGuard"}}]}}"#
    );
    let mut node = (*node).clone();
    node.description.as_mut().unwrap().connectivity = serde_json::from_str(&stored).unwrap();
    let object = Object::Node(Arc::new(node));
    let bytes = encode_object(&object);
    let text = String::from_utf8_lossy(&bytes);
    assert!(text.contains(&format!(r#""Connectivity":{stored}"#)), "{text}");
    assert_eq!(decode_object(&bytes), Ok(object));
}

#[test]
fn devices_are_stored_with_their_node_and_their_task() {
    let sample =
        |wanted| samples::objects().into_iter().find(|(name, _)| *name == wanted).unwrap().1;
    let (Object::Node(node), Object::Task(task)) = (sample("node"), sample("task")) else {
        panic!("not a node and a task")
    };
    let stored = r#"{"Source":"cdi","Kind":"a.com/gpu","Name":"0","HostPaths":["/dev/gpu0"]}"#;
    let device = || serde_json::from_str(stored).unwrap();
    let mut node = (*node).clone();
    node.description.as_mut().unwrap().devices = vec![device()];
    let object = Object::Node(Arc::new(node));
    let bytes = encode_object(&object);
    assert!(String::from_utf8_lossy(&bytes).contains(&format!(r#""Devices":[{stored}]"#)));
    assert_eq!(decode_object(&bytes), Ok(object));

    let devices = vec![AssignedDevice { container: "side".to_owned(), device: device() }];
    let fields = [(0x0a, "side"), (0x1a, "a.com/gpu"), (0x22, "0"), (0x2a, "/dev/gpu0")];
    let content = fields.map(|(key, text)| field(&[key], text.as_bytes())).concat();
    let task = Task { devices, ..(*task).clone() };
    assert_ends_with(Object::Task(Arc::new(task)), &field(&[0xd2, 0x0f], &content));
}

#[test]
fn device_requests_keep_their_stored_form() {
    let stored = r#"{"CDIDevices":[{"Kind":"gpu","Count":2},{"Kind":"a.com/fpga","Name":"0"}]}"#;
    let reservations: Reservations = serde_json::from_str(stored).unwrap();
    assert_eq!(reservations.devices.len(), 2);
    assert_eq!(serde_json::to_string(&reservations).unwrap(), stored);
}

#[test]
fn a_node_stores_its_image_prefetches() {
    let (_, object) = samples::objects().into_iter().find(|(name, _)| *name == "node").unwrap();
    let Object::Node(node) = object else { panic!("not a node") };
    let service = swarm_domain::ServiceId::from_bytes([1; 16]);
    let stored = format!(r#"{{"{service}":{{"Version":2,"Error":"the disk is full"}}}}"#);
    let mut node = (*node).clone();
    node.description.as_mut().unwrap().image_prefetches = serde_json::from_str(&stored).unwrap();
    let object = Object::Node(Arc::new(node));
    let bytes = encode_object(&object);
    let text = String::from_utf8_lossy(&bytes);
    assert!(text.contains(&format!(r#""ImagePrefetches":{stored}"#)), "{text}");
    assert_eq!(decode_object(&bytes), Ok(object));
}

#[test]
fn a_node_stores_its_agents_format() {
    let (_, object) = samples::objects().into_iter().find(|(name, _)| *name == "node").unwrap();
    let Object::Node(node) = object else { panic!("not a node") };
    let mut node = (*node).clone();
    assert!(!node.agent_supports(swarm_domain::Format(5)));
    node.description.as_mut().unwrap().agent_format = Some(5);
    assert!(node.agent_supports(swarm_domain::Format(5)));
    let object = Object::Node(Arc::new(node));
    let bytes = encode_object(&object);
    assert!(String::from_utf8_lossy(&bytes).contains(r#""AgentFormat":5"#));
    assert_eq!(decode_object(&bytes), Ok(object));
}

#[test]
fn a_stack_stores_its_deployments_and_their_contents_as_json() {
    let content = StackContentId::from_bytes([1; 16]);
    let deploys = format!(
        r#"[{{"Number":2,"Author":"ci","StartedAt":3,"FinishedAt":4,"Source":{{"Kind":"git","Url":"https://a/b","Commit":"c"}},"Files":"TooLarge","Snapshot":{{"Stored":"{content}"}},"Changes":{{"Created":["a"],"Updated":[],"Removed":[],"Omitted":0}},"Outcome":"rolled-back","Reason":"r","LeaseExpiresAt":null}}]"#
    );
    let from_browser = serde_json::from_str(r#"{"Kind":"dashboard"}"#).ok();
    assert_eq!(from_browser, Some(swarm_domain::stack::DeploySource::Dashboard));
    let stack = Stack { deploys: serde_json::from_str(&deploys).unwrap(), ..Stack::new("shop") };
    assert_eq!(stack.id.to_bytes()[..4], [0x8d, 0x90, 0x01, 0xd3]);
    assert_ends_with(Object::Stack(Arc::new(stack.clone())), deploys.as_bytes());
    let network = r#"{"Name":"n","Labels":{},"Options":{},"Internal":true,"Attachable":false,"DualStack":false}"#;
    let spec = serde_json::to_string(&swarm_domain::ServiceSpec::default()).unwrap();
    for body in [
        r#"{"Files":[{"Name":"compose.yaml","Text":"services:"}]}"#.to_owned(),
        format!(r#"{{"Index":{{"Services":["{content}"],"Networks":[{network}]}}}}"#),
        format!(
            r#"{{"Service":{{"Spec":{spec},"Autoscale":null,"ManualRules":[],"RunsOnce":true}}}}"#
        ),
    ] {
        let (stored, _) = StackContent::with_size(stack.id, serde_json::from_str(&body).unwrap());
        assert_ends_with(Object::StackContent(Arc::new(stored)), body.as_bytes());
    }
}

#[test]
fn a_git_source_stores_its_settings_and_its_progress_as_json() {
    let commit = "a".repeat(40);
    let spec = r#"{"Url":"git@a.test:shop","Branch":"main","Files":["a.yml"],"Profiles":["p"],"Variables":{"A":"b"},"Interval":7,"Prune":true,"KeepImageTags":true,"BuildAll":true,"Credentials":"key","KnownHosts":"h","CaCertificates":"c","Insecure":true}"#;
    let status = format!(
        r#"{{"Paused":"user","RequestedCheck":3,"CompletedCheck":2,"ForcedCheck":1,"FetchError":"e","Running":{{"Commit":"{commit}","Since":9,"Check":3}},"Finished":{{"Commit":"{commit}","At":8,"Error":"f","Output":"o"}},"Deployed":"{commit}"}}"#
    );
    let source = GitSource {
        id: swarm_domain::GitSourceId::from_bytes([7; 16]),
        meta: swarm_domain::Meta::default(),
        stack: "shop".to_owned(),
        spec: serde_json::from_str(spec).unwrap(),
        owner: Some("ci".to_owned()),
        webhook_secret: Some(Sensitive::new(b"w")),
        status: serde_json::from_str(&status).unwrap(),
    };
    let long_field = |key: u8, text: &str| {
        let mut bytes = vec![key];
        prost::encode_length_delimiter(text.len(), &mut bytes).unwrap();
        [bytes.as_slice(), text.as_bytes()].concat()
    };
    let fields = [(0x1a, "shop"), (0x22, spec), (0x2a, "ci"), (0x32, "w"), (0x3a, &status)];
    let end = fields.map(|(key, text)| long_field(key, text)).concat();
    assert_ends_with(Object::GitSource(Arc::new(source)), &end);
}

#[test]
fn the_cluster_stores_the_dashboards_host_name_only_while_it_is_published() {
    let mut cluster = samples::cluster();
    let stored = |cluster: &swarm_domain::Cluster| {
        let object = Object::Cluster(Arc::new(cluster.clone()));
        let bytes = encode_object(&object);
        assert_eq!(decode_object(&bytes), Ok(object));
        String::from_utf8_lossy(&bytes).into_owned()
    };
    assert!(!stored(&cluster).contains("Dashboard"));
    cluster.spec.dashboard_host = Some("swarm.example.com".to_owned());
    assert!(stored(&cluster).contains(r#""DashboardHost":"swarm.example.com""#));
}

#[test]
fn the_cluster_stores_admission_webhooks_only_if_it_has_some() {
    let mut cluster = samples::cluster();
    let stored = |cluster: &swarm_domain::Cluster| {
        let object = Object::Cluster(Arc::new(cluster.clone()));
        let bytes = encode_object(&object);
        assert_eq!(decode_object(&bytes), Ok(object));
        String::from_utf8_lossy(&bytes).into_owned()
    };
    assert!(!stored(&cluster).contains("Admission"));
    let webhooks = concat!(
        r#"[{"Name":"images","URL":"https://policy.example.com","Kind":"mutating","Timeout":5000000000,"#,
        r#""FailurePolicy":"ignore","CA":"pem","Secret":"a2V5","ExemptStack":"policy"}]"#
    );
    cluster.spec.admission_webhooks = serde_json::from_str(webhooks).unwrap();
    assert_eq!(cluster.spec.admission_webhooks[0].secret.expose(), b"key");
    assert!(stored(&cluster).contains(&format!(r#""AdmissionWebhooks":{webhooks}"#)));
}

#[test]
fn a_cluster_volume_stores_its_settings_and_its_status_as_json() {
    let id = "0".repeat(25);
    let spec = r#"{"Name":"db","Driver":"d","DriverOpts":{"a":"b"},"Labels":{},"ClusterVolumeSpec":{"Group":"g","AccessMode":{"Scope":"multi","Sharing":"onewriter","MountVolume":{"FsType":"xfs","MountFlags":["f"]}},"AccessibilityRequirements":{"Requisite":[{"Segments":{"z":"a"}}]},"CapacityRange":{"RequiredBytes":1,"LimitBytes":2},"Secrets":[{"Key":"k","Secret":"s"}],"Availability":"drain"},"FromSnapshot":{"Volume":"v","Snapshot":"s"},"StorageClass":"c","WritableGroup":3}"#;
    let status = format!(
        r#"{{"Provisioned":{{"VolumeID":"i","CapacityBytes":2,"VolumeContext":{{}},"AccessibleTopology":[]}},"Attachments":{{"{id}":{{"Generation":4,"State":"pending-node-unpublish","CsiNodeId":"n","PublishContext":{{}},"Users":{{"{id}":{{"IsWriter":true,"IsSelfFencing":true,"StopTime":{{"secs":1,"nanos":0}}}}}}}}}},"Snapshots":{{"s":{{"CreatedAt":5,"Provisioned":{{"SnapshotID":"j","SizeBytes":6,"IsReady":true}},"Removing":true}}}},"Failures":[{{"Operation":{{"Unmount":["{id}",4]}},"Error":{{"Kind":"rejected","Message":"m"}}}}],"Removing":true}}"#
    );
    let volume = swarm_domain::cluster_volume::ClusterVolume {
        id: swarm_domain::ClusterVolumeId::from_bytes([7; 16]),
        meta: swarm_domain::Meta::default(),
        spec: serde_json::from_str(spec).unwrap(),
        status: serde_json::from_str(&status).unwrap(),
    };
    let mut end = Vec::new();
    prost::encoding::string::encode(3, &spec.to_owned(), &mut end);
    prost::encoding::string::encode(4, &status, &mut end);
    assert_ends_with(Object::ClusterVolume(Arc::new(volume)), &end);
}
