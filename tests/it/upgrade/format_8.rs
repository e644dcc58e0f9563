//! The fields that format 8 adds.

use std::sync::Arc;
use swarm_domain::Timestamp;
use swarm_domain::VolumeClaim;
use swarm_domain::node::Description;
use swarm_domain::node::degradation::DegradationKind;
use swarm_domain::volume::claim::StandbyCopy;
use swarm_domain::volume::lease::VolumeLeaseReport;
use swarm_state::Object;

#[test]
fn a_degraded_node_stores_the_kind_of_its_fault() {
    let stored = |degraded_kind| {
        let description = Description { degraded_kind, ..Description::default() };
        let text = serde_json::to_string(&description).unwrap();
        assert_eq!(serde_json::from_str::<Description>(&text).unwrap(), description);
        text
    };
    assert!(!stored(None).contains("DegradedKind"));
    assert!(stored(Some(DegradationKind::Shortage)).contains(r#""DegradedKind":"shortage""#));
    assert!(stored(Some(DegradationKind::NoEngine)).contains(r#""DegradedKind":"no-engine""#));
    assert!(stored(Some(DegradationKind::Unusable)).contains(r#""DegradedKind":"unusable""#));
}

#[test]
fn a_standby_copy_stores_its_withdrawal() {
    let standby = Some(StandbyCopy { is_withdrawn: true, ..StandbyCopy::default() });
    let object = Object::Claim(Arc::new(VolumeClaim { standby, ..super::format_4_claim() }));
    super::format_7::assert_encoding_ends_with(object, &[0x50, 1]);
}

#[test]
fn a_lease_report_stores_its_watchdog_and_its_suspension() {
    let stored = |it| serde_json::to_string(&it).unwrap();
    let report = VolumeLeaseReport { has_watchdog: true, ..VolumeLeaseReport::default() };
    assert_eq!(stored(VolumeLeaseReport::default()), "{}");
    assert_eq!(stored(report.clone()), r#"{"HasWatchdog":true}"#);
    let suspended = VolumeLeaseReport { suspended_at: Some(Timestamp(9)), ..report };
    assert_eq!(serde_json::from_str(&stored(suspended.clone())).ok(), Some(suspended));
}

#[test]
fn exemptions_from_fencing_and_controllers_without_a_detach_are_stored_only_if_there_are_any() {
    use swarm_domain::TaskId;
    use swarm_domain::cluster_volume::csi::CsiPluginInfo;

    let report = VolumeLeaseReport { exempt: [TaskId::default()].into(), ..Default::default() };
    assert_eq!(
        serde_json::to_string(&report).unwrap(),
        r#"{"Exempt":["0000000000000000000000000"]}"#
    );
    for cannot_detach in [false, true] {
        let plugin = CsiPluginInfo { cannot_detach, ..CsiPluginInfo::default() };
        assert_eq!(serde_json::to_string(&plugin).unwrap().contains("CannotDetach"), cannot_detach);
    }
}

#[test]
fn a_service_stores_its_denied_rollback() {
    let mut service =
        swarm_domain::Service::new(swarm_domain::ServiceId::from_bytes([2; 16]), "web", 4);
    service.denied_rollback = Some(3);
    super::format_7::assert_encoding_ends_with(Object::Service(Arc::new(service)), &[0xe0, 5, 3]);
}

#[test]
fn a_task_status_stores_the_output_of_its_check() {
    use prost::Message as _;
    let stored = |output: &str| {
        let status =
            swarm_domain::TaskStatus { check_output: output.to_owned(), ..Default::default() };
        swarm_wire::types::TaskStatus::from(&status).encode_to_vec()
    };
    assert_eq!((stored(""), stored("a")), (vec![], vec![0x3a, 1, b'a']));
}

#[test]
fn a_set_value_stores_the_digests_of_replaced_values() {
    use swarm_domain::secret::set_value::SetValue;
    let record = SetValue { replaced: vec![[7; 32]], precedes_file: true };
    let (mut secret, mut config) =
        (swarm_state::fixtures::secret(1), swarm_state::fixtures::config(1));
    (secret.set_value, config.set_value) = (Some(record.clone()), Some(record));
    let end = [&[0x2a, 36, 0x0a, 32][..], &[7; 32], &[0x10, 1]].concat();
    super::format_7::assert_encoding_ends_with(Object::Secret(Arc::new(secret)), &end);
    super::format_7::assert_encoding_ends_with(Object::Config(Arc::new(config)), &end);
}

#[test]
fn a_stack_stores_variables_and_paused_hosts_only_if_it_has_any() {
    use swarm_domain::route::pause::HostPause;
    use swarm_domain::stack::Stack;
    let assert_end = |stack: &Stack, end: &[u8]| {
        super::format_7::assert_encoding_ends_with(Object::Stack(Arc::new(stack.clone())), end);
    };
    let mut stack = Stack::new("shop");
    assert_end(&stack, b"\x22\x02[]");
    stack.variables.0.insert("A".to_owned(), "1".to_owned());
    assert_end(&stack, b"\x2a\x09{\"A\":\"1\"}");
    stack.paused_hosts.insert("a".to_owned(), HostPause::default());
    assert_end(&stack, b"\x32\x12{\"a\":{\"allow\":[]}}");
}
