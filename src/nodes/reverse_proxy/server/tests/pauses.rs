//! Tests of paused host names.

use swarm_domain::route::pause::HostPause;

use super::compatibility::{forwarded_head, proxy_with_task, request};
use super::*;

async fn pause(harness: &mut ProxyHarness, host: &str, allowed: &str) {
    let mut table = ProxyHarness::route_table(Vec::new(), RouteBackendPool::default());
    table.routes[0].paused.insert(host.to_owned(), HostPause { allow: vec![allowed.to_owned()] });
    harness.send_command(ProxyCommand::Routes(table)).await;
}

#[tokio::test]
async fn a_paused_host_serves_only_allowed_clients_and_acme_challenges() {
    let (mut harness, listener) = proxy_with_task(Vec::new(), RouteBackendPool::default()).await;
    let challenges = [("token".to_owned(), "key-authorization".to_owned())];
    harness.send_command(ProxyCommand::Challenges(challenges.into())).await;
    let forwarded = request("GET /", "X-Forwarded-For: 192.0.2.7\r\n");
    for (host, allowed) in [("shop.test", "127.0.0.1"), ("other.test", "192.0.2.0/24")] {
        pause(&mut harness, host, allowed).await;
        assert!(forwarded_head(&harness, &listener, &forwarded).await.starts_with("GET / "));
    }
    for host in ["shop.test", "*.test", "*"] {
        pause(&mut harness, host, "192.0.2.0/24").await;
        let mut client = harness.connect().await;
        client.send(&forwarded).await;
        let response = client.read_until("under maintenance").await;
        assert!(response.contains(" 503 ") && response.contains("retry-after: 60"), "{response}");
        client.send(&request("GET /.well-known/acme-challenge/token", "")).await;
        assert!(client.read_until("key-authorization").await.contains(" 200 "));
    }
    let settings =
        ProxySettings { trusted: vec!["127.0.0.1".to_owned()], ..ProxySettings::default() };
    harness.send_command(ProxyCommand::Settings(settings)).await;
    assert!(forwarded_head(&harness, &listener, &forwarded).await.starts_with("GET / "));
    harness.end([]);
}
