//! Tests of direct tunnels between two nodes.

use std::net::Ipv4Addr;

use bytes::Bytes;

use super::*;

#[tokio::test]
async fn direct_tunnel_accepts_only_the_expected_node() {
    let harness = Harness::start(ConnectionLimits::default()).await;
    let lines = |number| {
        let identity = harness.identity(number, Role::Worker);
        DirectTunnelConnector::new(identity, harness.env.clone(), harness.scope.clone())
    };
    let (target, source, other) = (lines(1), lines(2), lines(3));
    let here = Ipv4Addr::LOCALHOST.into();

    let listener = target.listen(here).await.unwrap();
    let addr = SocketAddr::new(here, listener.port().unwrap());
    assert!(soon(source.connect(addr, node(9))).await.is_err(), "another node is expected there");
    let come = async {
        // The client's handshake succeeds, since the server checks the certificate only afterwards.
        drop(other.connect(addr, node(1)).await);
        source.connect(addr, node(1)).await
    };
    let (admitted, gone) = soon(async { tokio::join!(listener.accept_from(node(2)), come) }).await;
    let (mut admitted, mut gone) = (admitted.unwrap(), gone.unwrap());
    let large = Bytes::from(vec![7; 1 << 20]);
    gone.to.send(large.clone()).await.unwrap();
    assert_eq!(soon(admitted.from.next()).await.unwrap().unwrap(), large);
    admitted.to.send(Bytes::from_static(b"thanks")).await.unwrap();
    assert_eq!(soon(gone.from.next()).await.unwrap().unwrap(), "thanks");
    drop(admitted);
    assert!(soon(gone.from.next()).await.is_err(), "the end is noticed");
}
