//! The lineage of volumes, and the record of a restore.

use std::sync::Arc;

use swarm_domain::cluster::ClusterRestore;
use swarm_domain::volume::ReportedVolume;
use swarm_domain::volume::data_set::TaskVolume;
use swarm_domain::volume::lineage::VolumeLineage;
use swarm_domain::{Task, Timestamp};
use swarm_raft::object::{decode_object, encode_object};
use swarm_state::Object;

use crate::upgrade::samples;

fn sample(name: &str) -> Object {
    samples::objects().into_iter().find(|(it, _)| *it == name).unwrap().1
}

fn lineage() -> VolumeLineage {
    [("db.1".to_owned(), Timestamp(7))].into_iter().collect()
}

fn assert_contains(object: Object, part: &[u8]) {
    let bytes = encode_object(&object);
    assert!(bytes.windows(part.len()).any(|it| it == part), "{bytes:02x?}");
    assert_eq!(decode_object(&bytes), Ok(object));
}

#[test]
fn a_task_stores_the_lineage_of_its_volumes() {
    let Object::Task(task) = sample("task") else { panic!("not a task") };
    let data_set = "new-0000002a".parse().unwrap();
    let volume =
        TaskVolume { name: "a".into(), data_set, must_exist: false, lineage: lineage(), serial: 0 };
    let task = Task { volumes: vec![volume], ..(*task).clone() };
    assert_contains(Object::Task(Arc::new(task)), b"new-0000002a\x22\x08\x0a\x04db.1\x10\x07");
}

#[test]
fn a_node_stores_the_lineage_that_it_has_reported_after_a_restore() {
    let Object::Node(mut node) = sample("node") else { panic!("not a node") };
    let description = Arc::make_mut(&mut node).description.as_mut().unwrap();
    let volume =
        ReportedVolume { name: "a".into(), lineage: lineage(), ..ReportedVolume::default() };
    description.volumes = vec![volume];
    description.volumes_after_restore = Some(Timestamp(9));
    let stored = br#""Volumes":[{"Name":"a","Lineage":{"db.1":7}}],"VolumesAfterRestore":9"#;
    assert_contains(Object::Node(node), stored);
}

#[test]
fn the_cluster_stores_its_last_restore() {
    let Object::Cluster(mut cluster) = sample("cluster") else { panic!("not a cluster") };
    let restore = ClusterRestore { at: Timestamp(9), awaited_managers: ["a".to_owned()].into() };
    Arc::make_mut(&mut cluster).spec.last_restore = Some(restore);
    assert_contains(Object::Cluster(cluster), br#""LastRestore":{"At":9,"AwaitedManagers":["a"]}"#);
}
