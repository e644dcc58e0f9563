//! The own address of a node behind one-to-one NAT.

use swarm_domain::node::Description;

#[test]
fn own_address_is_stored_only_behind_one_to_one_nat() {
    let stored = |local_addr| {
        let description = Description { local_addr, ..Description::default() };
        let text = serde_json::to_string(&description).unwrap();
        assert_eq!(serde_json::from_str::<Description>(&text).unwrap(), description);
        text
    };
    assert!(!stored(None).contains("LocalAddr"));
    assert!(stored(Some([172, 31, 0, 5].into())).contains(r#""LocalAddr":"172.31.0.5""#));
}
