//! Tests of topologies, controllers, the removal of refused volumes, and recoveries.

use std::sync::Arc;

use serde_json::{Value, json};
use swarm_domain::cluster_volume::csi::{CsiError, ProvisionedVolume};
use swarm_domain::cluster_volume::mount::{ClusterVolumeRequest, ClusterVolumeSelector};
use swarm_domain::cluster_volume::spec::{Topology, VolumeAvailability, VolumeUsage};
use swarm_domain::cluster_volume::{
    ClusterVolume, ClusterVolumeOperation as Operation, ClusterVolumeStatus, VolumeSnapshot,
};
use swarm_domain::node::Availability;
use swarm_domain::{Cluster, ClusterVolumeId, Format, Meta, Node};

use super::placement::ClusterVolumeCandidates;
use crate::fixtures::{self, commit, create, node_id, put};
use crate::{Change, Object, Precondition, State};

fn zone(name: &str) -> Topology {
    Topology { segments: [("zone".to_owned(), name.to_owned())].into() }
}

fn node_only(name: &str) -> Value {
    json!({"PluginName": "d", "NodeID": "n", "AccessibleTopology": zone(name)})
}

fn unified(name: &str) -> Value {
    let mut plugin = node_only(name);
    plugin["HasController"] = true.into();
    plugin
}

fn controller_only() -> Value {
    json!({"PluginName": "d", "HasController": true})
}

/// Returns a cluster whose nodes, numbered from 1, have these reports on the plugin `d`.
fn cluster(format: Format, plugins: &[&[Value]]) -> State {
    let mut changes = vec![create(Cluster { format, ..fixtures::cluster() })];
    for (number, plugins) in (1..).zip(plugins) {
        let mut node = fixtures::node(number);
        let description = node.description.as_mut().unwrap();
        description.agent_format = Some(Format::NEWEST.0);
        description.csi_plugins = serde_json::from_value(json!(plugins)).unwrap();
        changes.push(create(node));
    }
    let mut state = State::default();
    commit(&mut state, changes).0.unwrap();
    state
}

fn edit_node(state: &mut State, number: u8, edit: impl FnOnce(&mut Node)) {
    let mut node = Node::clone(state.node(node_id(number)).unwrap());
    edit(&mut node);
    commit(state, vec![put(node, Precondition::Any)]).0.unwrap();
}

fn new_volume(state: &State, name: &str) -> ClusterVolume {
    let stack = name.split_once('_').map_or("", |it| it.0);
    let spec = json!({"Name": name, "Driver": "d", "Labels": {swarm_domain::access::STACK: stack}});
    let spec = serde_json::from_value(spec).unwrap();
    let status = ClusterVolumeStatus {
        default_topology: state.default_topology(&spec),
        ..Default::default()
    };
    let id = ClusterVolumeId::from_bytes([u8::try_from(state.cluster_volumes.len()).unwrap(); 16]);
    ClusterVolume { id, meta: Meta::default(), spec, status }
}

fn volume_in(state: &State, name: &str) -> ClusterVolume {
    let mut volume = new_volume(state, "db");
    let provisioned =
        ProvisionedVolume { accessible_topology: vec![zone(name)], ..Default::default() };
    volume.status = ClusterVolumeStatus { provisioned: Some(provisioned), ..Default::default() };
    volume
}

fn store(state: &mut State, volume: ClusterVolume) {
    commit(state, vec![put(Object::ClusterVolume(Arc::new(volume)), Precondition::Any)]).0.unwrap();
}

/// Returns why a task cannot write to the volume `db` on a node.
fn obstacle(state: &State, node: u8) -> Option<String> {
    let selector = ClusterVolumeSelector::Name("db".to_owned());
    let requests =
        [ClusterVolumeRequest { source: String::new(), selector, usage: VolumeUsage::ReadWrite }];
    let nodes = |id| state.node(id).map(Arc::as_ref);
    let all = ClusterVolumeCandidates::new(state, &state.cluster_volumes, nodes, &requests, &[]);
    all.choose(state.node(node_id(node)).unwrap()).err().map(|it| it.to_string())
}

#[test]
fn replicas_get_different_zones_and_the_volumes_of_one_task_the_same() {
    let nodes: [&[Value]; 4] = [&[unified("b")], &[unified("c")], &[unified("c")], &[unified("a")]];
    let mut state = cluster(Format::NEWEST, &nodes);
    edit_node(&mut state, 4, |it| it.spec.availability = Availability::Drain);
    for (name, expected, controller) in [
        ("shop_data-db-0", "b", 1),
        ("shop_data-db-1", "c", 2),
        ("shop_wal-db-1", "c", 2),
        ("shop_data-db-1-pgdata", "c", 2),
        ("blog_data", "b", 1),
        ("blog_files", "b", 1),
        ("blog_logs", "b", 1),
        ("wiki_data", "c", 2),
    ] {
        let volume = new_volume(&state, name);
        let chosen = volume.status.default_topology.as_ref().unwrap();
        assert_eq!((&chosen.preferred[0], chosen.requisite.len()), (&zone(expected), 2), "{name}");
        assert_eq!(state.controller_node(&volume), Ok(node_id(controller)), "{name}");
        store(&mut state, volume);
    }
}

#[test]
fn no_topology_is_chosen_against_the_user() {
    let state = cluster(Format::NEWEST, &[&[unified("a")]]);
    let mut spec = new_volume(&state, "db").spec;
    assert!(state.default_topology(&spec).is_some());
    spec.options.accessibility_requirements.preferred.push(zone("b"));
    assert_eq!(state.default_topology(&spec), None);
}

#[test]
fn any_controller_deletes_a_volume_that_no_node_is_near() {
    let state = cluster(Format::NEWEST, &[&[unified("b")]]);
    assert_eq!(state.controller_node(&volume_in(&state, "a")), Ok(node_id(1)));
    let mut misspelt = new_volume(&state, "db");
    misspelt.spec.options.accessibility_requirements.requisite.push(zone("x"));
    assert!(state.controller_node(&misspelt).is_err());
    misspelt.status.removing = true;
    assert_eq!(state.controller_node(&misspelt), Ok(node_id(1)));
    let silent = json!({"PluginName": "d", "Error": "down"});
    let state = cluster(Format::NEWEST, &[&[unified("b")], &[silent]]);
    assert!(state.controller_node(&volume_in(&state, "a")).is_err());
}

#[test]
fn a_separate_controller_serves_all_zones_and_mounts_nothing() {
    let nodes: [&[Value]; 3] =
        [&[controller_only()], &[node_only("a")], &[node_only("b"), controller_only()]];
    let mut state = cluster(Format::NEWEST, &nodes);
    assert_eq!(state.controller_node(&volume_in(&state, "a")), Ok(node_id(1)));
    assert_eq!(state.controller_node(&volume_in(&state, "b")), Ok(node_id(3)));
    edit_node(&mut state, 3, |it| {
        it.description.as_mut().unwrap().csi_plugins[1].error = Some("down".to_owned());
    });
    let mut volume = volume_in(&state, "b");
    assert_eq!(state.controller_node(&volume), Ok(node_id(1)));
    volume.status.provisioned = Some(ProvisionedVolume::default());
    store(&mut state, volume);
    assert_eq!(
        obstacle(&state, 1).unwrap(),
        "cluster volume db needs a node with the CSI plugin d"
    );
    assert_eq!((obstacle(&state, 2), obstacle(&state, 3)), (None, None));
}

#[test]
fn a_removed_volume_or_snapshot_is_given_up_when_the_plugin_fails_again() {
    let timeout = CsiError::indeterminate("timeout");
    let internal = CsiError { is_plugin_failure: true, ..CsiError::indeterminate("Internal") };
    for operation in [Operation::Create, Operation::CreateSnapshot("s".to_owned())] {
        let mut state = cluster(Format::OLDEST, &[&[unified("a")]]);
        let mut volume = volume_in(&state, "a");
        if operation == Operation::Create {
            volume.status = ClusterVolumeStatus { removing: true, ..Default::default() };
        } else {
            let snapshot = VolumeSnapshot { removing: true, ..Default::default() };
            volume.status.snapshots.insert("s".to_owned(), snapshot);
        }
        store(&mut state, volume);
        for (error, is_kept) in [(&internal, true), (&timeout, true), (&internal, false)] {
            let volume = state.cluster_volume_named("db").unwrap();
            assert!(volume.status.failures.iter().all(|it| !it.error.is_plugin_failure));
            let change = state.record_csi_result(volume, &operation, &Err(error.clone()));
            commit(&mut state, vec![change.unwrap()]).0.unwrap();
            let volume = state.cluster_volume_named("db");
            assert_eq!(volume.is_some_and(|it| !state.due_operations(it).is_empty()), is_kept);
        }
    }
}

#[test]
fn a_recovery_pauses_the_volumes_of_the_nodes_that_it_removes() {
    let expected = "cluster volume db waits for n2, which a recovery has removed";
    let mut state = cluster(Format::NEWEST, &[&[unified("a")], &[unified("a")]]);
    let mut volume = volume_in(&state, "a");
    let attachment = json!({"Generation": 1, "State": "published", "CsiNodeId": "n", "PublishContext": {}, "Users": {}});
    volume.status.attachments.insert(node_id(2), serde_json::from_value(attachment).unwrap());
    store(&mut state, volume);
    assert_eq!(state.pause_cluster_volumes_of(|it| it.id == node_id(1)), Vec::<Change>::new());
    let changes = state.pause_cluster_volumes_of(|it| it.id == node_id(2));
    commit(&mut state, changes).0.unwrap();
    let options = &state.cluster_volume_named("db").unwrap().spec.options;
    assert_eq!(options.availability, VolumeAvailability::Pause);
    assert!(obstacle(&state, 1).unwrap().starts_with(expected));
}
