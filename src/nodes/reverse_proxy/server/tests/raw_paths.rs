//! Tests of routes whose tasks receive paths as clients sent them.

use super::compatibility::{add_certificate, forwarded_head, proxy_with_task, request};
use super::*;

/// Starts a proxy with raw paths for `shop.test`, where `/admin` is guarded and `/api` is stripped.
async fn proxy() -> (ProxyHarness, tokio::net::TcpListener) {
    let (mut harness, listener) = proxy_with_task(Vec::new(), RouteBackendPool::default()).await;
    let mut table = ProxyHarness::route_table(Vec::new(), RouteBackendPool::default());
    let all = Route { raw_path: true, ..table.routes.remove(0) };
    let below = |path: &str, middleware| Route {
        name: path.to_owned(),
        rule: RouteRule::All(vec![all.rule.clone(), RouteRule::PathBelow(path.to_owned())]),
        middlewares: vec![middleware],
        ..all.clone()
    };
    table.routes = vec![
        below("/admin", Middleware::IpAllowList(vec!["192.0.2.0/24".to_owned()])),
        below("/api", Middleware::StripPrefix(vec!["/api".to_owned()])),
        all,
    ];
    harness.send_command(ProxyCommand::Routes(table)).await;
    (harness, listener)
}

async fn response_head(harness: &ProxyHarness, target: &str) -> String {
    let mut client = harness.connect().await;
    client.send(&request(&format!("GET {target}"), "")).await;
    client.read_until("\r\n\r\n").await
}

#[tokio::test]
async fn tasks_and_redirects_get_the_path_that_the_client_sent() {
    let (mut harness, listener) = proxy().await;
    let untouched = ["/bucket//key?x=//", "//bucket", "/bucket/a/../b/./", "/bucket/%61%2Fb"];
    for (sent, received) in untouched.map(|it| (it, it)).into_iter().chain([("/api/a//b", "/a//b")])
    {
        let head = forwarded_head(&harness, &listener, &request(&format!("GET {sent}"), "")).await;
        assert!(head.starts_with(&format!("GET {received} ")), "{head}");
    }
    add_certificate(&mut harness).await;
    let head = response_head(&harness, "/bucket//key?x").await;
    assert!(head.contains("location: https://shop.test/bucket//key?x\r\n"), "{head}");
    harness.end([]);
}

#[tokio::test]
async fn no_form_of_a_raw_path_reaches_a_guarded_path() {
    let (harness, _listener) = proxy().await;
    for (status, paths) in [
        ("403", ["//admin", "/x/../admin", "/%61dmin", "/x//../admin/a"]),
        ("400", ["/admin/../x", "//admin/%2e%2e/x", "/x/../admin//../y", "/api/../api/x"]),
    ] {
        for path in paths {
            assert_eq!(&response_head(&harness, path).await[9..12], status, "{path}");
        }
    }
    harness.end([]);
}
