//! Tests of hosts that join from behind NAT.

use swarm_transport::InboundReachability;

use super::*;
use crate::issue::check_reachable;

#[tokio::test]
async fn a_host_that_accepts_no_connections_joins_only_as_a_worker() {
    let manager = Manager::start().await;
    let request = |role| EnrollRequest {
        token: manager.token(role),
        managers: vec![manager.addr],
        availability: Availability::Active,
        inbound: InboundReachability::BehindNat,
    };
    let refused = soon(enroll(&manager.env, &request(Role::Manager))).await.unwrap_err();
    assert!(refused.to_string().contains("behind NAT"), "{refused}");
    assert_eq!(manager.store.view().nodes.len(), 1, "no node is left behind");
    soon(enroll(&manager.env, &request(Role::Worker))).await.unwrap();
}

#[test]
fn a_manager_is_refused_if_its_source_address_is_translated() {
    let is_admitted = |own: &[&str]| {
        let source_addrs = own.iter().map(ToString::to_string).collect();
        let request = IssueRequest { source_addrs, ..IssueRequest::default() };
        check_reachable(Role::Manager, [192, 0, 2, 7].into(), &request).is_ok()
    };
    assert!(!is_admitted(&["10.1.0.5"]));
    assert!(is_admitted(&["10.1.0.5", "192.0.2.7"]));
    assert!(is_admitted(&[]), "its user chose the address, or it runs an earlier release");
}
