//! The fields that format 7 added to stored objects, with their bytes.

use std::sync::Arc;

use swarm_domain::cluster::DispatcherSpec;
use swarm_domain::node::outage::ReplacementHold;
use swarm_domain::volume::claim::StandbyCopy;
use swarm_domain::{Nanos, Timestamp, VolumeClaim};
use swarm_raft::object::{decode_object, encode_object};
use swarm_state::Object;

use super::{format_4_claim, samples};

pub(super) fn assert_encoding_ends_with(object: Object, end: &[u8]) {
    let bytes = encode_object(&object);
    assert!(bytes.ends_with(end), "{bytes:02x?}");
    assert_eq!(decode_object(&bytes), Ok(object));
}

#[test]
fn a_node_stores_its_replacement_hold() {
    let (_, object) = samples::objects().into_iter().find(|(name, _)| *name == "node").unwrap();
    let Object::Node(mut node) = object else { panic!("not a node") };
    Arc::make_mut(&mut node).status.hold =
        Some(ReplacementHold { until: Timestamp(9), is_widespread: true });
    assert_encoding_ends_with(Object::Node(node), &[0x72, 4, 0x08, 9, 0x10, 1]);
}

#[test]
fn a_standby_copy_stores_the_shutdown_that_it_follows() {
    let standby = Some(StandbyCopy { after_stop: Some(Timestamp(9)), ..StandbyCopy::default() });
    assert_encoding_ends_with(
        Object::Claim(Arc::new(VolumeClaim { standby, ..format_4_claim() })),
        &[0x48, 9],
    );
}

#[test]
fn a_claim_stores_that_its_volume_vanished_in_use() {
    let claim = VolumeClaim { vanished_in_use: true, ..format_4_claim() };
    assert_encoding_ends_with(Object::Claim(Arc::new(claim)), &[0xb8, 1, 1]);
}

#[test]
fn only_a_chosen_period_of_five_seconds_is_stored_with_a_flag() {
    let stored = |spec| serde_json::to_string(&spec).unwrap();
    assert_eq!(stored(DispatcherSpec::default()), r#"{"HeartbeatPeriod":5000000000}"#);
    assert_eq!(
        stored(DispatcherSpec::chosen(Nanos::from_secs(5))),
        r#"{"HeartbeatPeriod":5000000000,"Explicit":true}"#
    );
}
