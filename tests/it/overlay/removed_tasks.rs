//! A task that the managers have given up, while its host still runs it.

use std::collections::BTreeMap;
use std::net::UdpSocket;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::network::endpoint::EndpointSet;
use swarm_domain::node::assignment::AssignmentItem;
use swarm_domain::{AssignmentSet, Network};
use swarm_overlay::NetworkReconcileScope;

use super::balanced;
use super::lab::{Lab, resync_and_apply, run, within};

fn dual_stack(serving: &[u8], edit: impl Fn(&mut EndpointSet)) -> AssignmentSet {
    let mut set = balanced(serving);
    let mut service = (**set.endpoints.values().next().unwrap()).clone();
    edit(&mut service);
    let network =
        Network { ipv6: "fd00:1::/64".parse().ok(), ..(**set.networks().next().unwrap()).clone() };
    set.insert(AssignmentItem::Endpoints(Arc::new(service)));
    set.insert(AssignmentItem::Network(Arc::new(network)));
    set
}

/// Whether a datagram arrives, which needs no reply.
fn delivers(from: &str, to: &str, addr: &'static str) -> bool {
    let receiver = within(to, move || UdpSocket::bind(addr).unwrap());
    receiver.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
    let sender = within(from, || UdpSocket::bind("[::]:0").unwrap());
    (0..4).any(|_| sender.send_to(b"row", addr).is_ok() && receiver.recv(&mut [0; 8]).is_ok())
}

#[test]
fn a_removed_task_that_runs_at_most_once_reaches_no_other_task() {
    for is_at_most_once in [false, true] {
        let Some(lab) = Lab::new(3) else { return };
        let edit = |it: &mut EndpointSet| it.is_at_most_once = is_at_most_once;
        let (before, after) = (dual_stack(&[1, 2], edit), dual_stack(&[1], edit));
        let [server, removed] = [1, 2].map(|host| {
            let container = lab.in_container(0, host, 1);
            lab.apply(host, &before);
            run(&format!(
                "ip -n {container} addr add fd00:1::{host}01/64 dev eth0 nodad && \
                 ip netns exec {} ip6tables -P FORWARD ACCEPT",
                lab.host(host)
            ));
            container
        });
        let reached = move || {
            ["10.200.1.1:7000", "[fd00:1::101]:7000"].map(|it| delivers(&removed, &server, it))
        };
        lab.with_overlay(1, async move |overlay| {
            resync_and_apply(&overlay, &before).await.unwrap();
            assert_eq!(reached(), [true; 2]);
            overlay.apply(&after, &BTreeMap::new(), NetworkReconcileScope::Memory).await.unwrap();
            assert_eq!(reached(), [!is_at_most_once; 2]);
        });
    }
}
