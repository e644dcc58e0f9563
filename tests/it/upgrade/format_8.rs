//! The fields that format 8 adds.

use swarm_domain::node::Description;
use swarm_domain::node::degradation::DegradationKind;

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
