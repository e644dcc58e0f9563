//! The plugins that fence, and the status of a cluster volume.

use swarm_domain::cluster::ClusterSpec;
use swarm_domain::cluster_volume::ClusterVolumeStatus;

#[test]
fn a_cluster_stores_its_fencing_plugins_only_once_they_are_declared() {
    let mut spec = ClusterSpec::default();
    assert!(!serde_json::to_string(&spec).unwrap().contains("Fencing"));
    spec.fencing_csi_plugins = Some(["ebs".to_owned()].into());
    let json = serde_json::to_string(&spec).unwrap();
    assert!(json.ends_with(r#","FencingCsiPlugins":["ebs"]}"#), "{json}");
    assert_eq!(serde_json::from_str::<ClusterSpec>(&json).unwrap(), spec);
}

#[test]
fn a_cluster_volume_stores_its_default_topology_and_the_host_that_paused_it() {
    let json = r#"{"Provisioned":null,"Attachments":{},"Snapshots":{},"Failures":[],"Removing":false,"DefaultTopology":{"Requisite":[{"Segments":{"z":"a"}}],"Preferred":[{"Segments":{"z":"a"}}]},"PausedForHost":"n2"}"#;
    let status: ClusterVolumeStatus = serde_json::from_str(json).unwrap();
    assert_eq!(serde_json::to_string(&status).unwrap(), json);
}
