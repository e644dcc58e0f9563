//! Tests that the proxy treats requests as Traefik does, and as common servers and clients expect.

use swarm_domain::route::{BackendScheme, PoolHealthCheck};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::*;

const NO_CONTENT: &str = "HTTP/1.1 204 No Content\r\n\r\n";

/// Builds a request for `shop.test` without a body. Each of `headers` ends with CRLF.
pub(super) fn request(method_and_target: &str, headers: &str) -> String {
    format!("{method_and_target} HTTP/1.1\r\nHost: shop.test\r\n{headers}\r\n")
}

pub(super) async fn proxy_with_task(
    middlewares: Vec<Middleware>,
    pool: RouteBackendPool,
) -> (ProxyHarness, tokio::net::TcpListener) {
    let (mut harness, listener) = (ProxyHarness::new().await, task().await);
    harness.set_route(middlewares, pool).await;
    harness.set_shop_tasks(&[&listener]).await;
    (harness, listener)
}

/// Gives the proxy a certificate for `shop.test`, and returns that certificate in DER.
pub(super) async fn add_certificate(harness: &mut ProxyHarness) -> Vec<u8> {
    let made = rcgen::generate_simple_self_signed(["shop.test".to_owned()]).unwrap();
    let pem = CertificatePem { chain: made.cert.pem(), key: made.signing_key.serialize_pem() };
    harness.send_command(ProxyCommand::Certificates(vec![pem])).await;
    made.cert.der().to_vec()
}

pub(super) async fn connect_tls(addr: SocketAddr) -> std::io::Result<TlsStream<TcpStream>> {
    let connector = TlsConnector::from(Arc::new(task_tls_config().unwrap()));
    connector.connect("shop.test".try_into().unwrap(), TcpStream::connect(addr).await?).await
}

/// Sends a request on a new connection, and returns the head that the task receives on a new connection.
pub(super) async fn forwarded_head(
    harness: &ProxyHarness,
    listener: &tokio::net::TcpListener,
    request: &str,
) -> String {
    let mut client = harness.connect().await;
    client.send(request).await;
    let mut task = harness.accept(listener).await;
    let head = task.read_until("\r\n\r\n").await;
    task.send("HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n").await;
    client.read_until("204").await;
    head
}

#[tokio::test]
async fn a_route_replaces_the_host_header() {
    let headers = Middleware::Headers {
        request: [("Host".to_owned(), "inner.test".to_owned())].into(),
        response: [].into(),
        secure: [].into(),
    };
    let (harness, listener) = proxy_with_task(vec![headers], RouteBackendPool::default()).await;
    let head = forwarded_head(&harness, &listener, &request("GET /", "")).await;
    let hosts: Vec<_> = head.lines().filter(|line| line.contains("host: ")).collect();
    assert_eq!(hosts, ["host: inner.test", "x-forwarded-host: shop.test"]);
}

#[tokio::test]
async fn repeated_slashes_do_not_bypass_a_protected_path() {
    let (mut harness, listener) = proxy_with_task(Vec::new(), RouteBackendPool::default()).await;
    let mut table = ProxyHarness::route_table(Vec::new(), RouteBackendPool::default());
    let admin = Route {
        name: "admin".to_owned(),
        rule: RouteRule::All(vec![
            table.routes[0].rule.clone(),
            RouteRule::PathPrefix("/admin/users".to_owned()),
        ]),
        priority: 2,
        middlewares: vec![Middleware::IpAllowList(vec!["192.0.2.0/24".to_owned()])],
        ..table.routes[0].clone()
    };
    table.routes.insert(0, admin);
    harness.send_command(ProxyCommand::Routes(table)).await;
    for path in ["/admin/users", "//admin/users", "/admin///users", "/x//../admin/users"] {
        let mut client = harness.connect().await;
        client.send(&request(&format!("GET {path}"), "")).await;
        client.read_until("403 Forbidden").await;
    }
    let head = forwarded_head(&harness, &listener, &request("GET //a//b/?to=//c", "")).await;
    assert!(head.starts_with("GET /a/b/?to=//c "), "{head}");
    harness.end([]);
}

#[tokio::test]
async fn a_stripped_prefix_is_forwarded_and_leaves_no_dot_segment() {
    let strip = Middleware::StripPrefixRegex("^(?:/v[0-9]+)".to_owned());
    let (harness, listener) = proxy_with_task(vec![strip], RouteBackendPool::default()).await;
    let head = forwarded_head(&harness, &listener, &request("GET /v12/a?b", "")).await;
    assert!(
        head.starts_with("GET /a?b ") && head.contains("x-forwarded-prefix: /v12\r\n"),
        "{head}"
    );
    let mut client = harness.connect().await;
    client.send(&request("GET /v1./admin", "")).await;
    client.read_until("400 Bad Request").await;
    harness.end([client]);
}

#[tokio::test]
async fn grpc_uses_http2_and_grpc_web_does_not() {
    let (harness, listener) = proxy_with_task(Vec::new(), RouteBackendPool::default()).await;
    let call =
        |kind: &str| request("POST /a.B/C", &format!("Content-Type: application/{kind}\r\n"));
    for kind in ["grpc-web", "grpc-web+proto", "grpc-web-text"] {
        let head = forwarded_head(&harness, &listener, &call(kind)).await;
        assert!(head.starts_with("POST /a.B/C HTTP/1.1"), "{head}");
    }
    let mut client = harness.connect().await;
    client.send(&call("grpc+proto")).await;
    harness.accept(&listener).await.read_until("PRI * HTTP/2.0").await;
    harness.end([client]);
}

#[tokio::test]
async fn a_websocket_reaches_an_h2c_task_over_http1() {
    let pool = RouteBackendPool { scheme: BackendScheme::H2c, ..RouteBackendPool::default() };
    let (harness, listener) = proxy_with_task(Vec::new(), pool).await;
    let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\n";
    let mut client = harness.connect().await;
    client.send(&request("GET /", upgrade)).await;
    let mut task = harness.accept(&listener).await;
    assert!(task.read_until("\r\n\r\n").await.contains("upgrade: websocket"));
    task.send(&format!("HTTP/1.1 101 Switching Protocols\r\n{upgrade}\r\nhello")).await;
    client.read_until("hello").await;
    harness.end([client, task]);
}

#[tokio::test]
async fn a_health_check_uses_its_own_port_host_headers_and_status() {
    let health = task().await;
    let check = PoolHealthCheck {
        path: "/up".to_owned(),
        interval: 30,
        timeout: 20,
        method: "HEAD".to_owned(),
        port: Some(health.local_addr().unwrap().port()),
        scheme: None,
        host: Some("health.test".to_owned()),
        headers: [("x-token".to_owned(), "1".to_owned())].into(),
        status: Some(401),
    };
    let pool = RouteBackendPool { check: Some(check), ..RouteBackendPool::default() };
    let (harness, listener) = proxy_with_task(Vec::new(), pool).await;
    // Only a task that has failed its first check gets a second one before the interval has passed.
    for status in ["200 OK", "401 Unauthorized"] {
        let mut check = harness.accept(&health).await;
        let head = check.read_until("\r\n\r\n").await;
        assert!(head.starts_with("HEAD /up ") && head.contains("host: health.test\r\n"), "{head}");
        assert!(head.contains("x-token: 1\r\n"), "{head}");
        check.send(&format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n")).await;
    }
    assert!(forwarded_head(&harness, &listener, &request("GET /", "")).await.starts_with("GET / "));
    harness.end([]);
}

#[tokio::test]
async fn a_response_may_have_500_headers() {
    let (harness, listener) = proxy_with_task(Vec::new(), RouteBackendPool::default()).await;
    for (count, expected) in
        [(120, "set-cookie: c119=1"), (499, "c498=1"), (500, "too many headers")]
    {
        let mut client = harness.connect().await;
        client.send(&request("GET /", "")).await;
        let mut task = harness.accept(&listener).await;
        task.read_until("\r\n\r\n").await;
        let cookies: Vec<_> = (0..count).map(|it| format!("Set-Cookie: c{it}=1\r\n")).collect();
        let head = "HTTP/1.1 204 No Content\r\nConnection: close\r\n";
        task.send(&format!("{head}{}\r\n", cookies.concat())).await;
        client.read_until(expected).await;
    }
    harness.end([]);
}

#[tokio::test]
async fn a_post_avoids_a_connection_that_the_task_may_be_closing() {
    let (harness, listener) = proxy_with_task(Vec::new(), RouteBackendPool::default()).await;
    let mut client = harness.connect().await;
    client.send(&request("GET /", "")).await;
    let mut first = harness.accept(&listener).await;
    for method in ["GET /", "POST /"] {
        first.read_until("\r\n\r\n").await;
        first.send(NO_CONTENT).await;
        client.read_until("204").await;
        harness.clock.sleep(Duration::from_millis(700)).await;
        client.send(&request(method, "")).await;
    }
    let mut second = harness.accept(&listener).await;
    assert!(second.read_until("\r\n\r\n").await.starts_with("POST / "));
    second.send(NO_CONTENT).await;
    client.read_until("204").await;
    assert_eq!(
        first.stream.read(&mut [0]).await.unwrap(),
        0,
        "the idle connection is closed unused"
    );
    harness.end([client]);
}

#[tokio::test]
async fn a_pool_has_its_own_response_timeout() {
    let response_timeout = Some(Duration::from_millis(50));
    let pool = RouteBackendPool { response_timeout, ..RouteBackendPool::default() };
    let (harness, _listener) = proxy_with_task(Vec::new(), pool).await;
    assert_eq!(harness.connect().await.request_status("GET").await, "504");
    harness.end([]);
}

#[tokio::test]
async fn wss_from_a_trusted_proxy_counts_as_https() {
    let (mut harness, listener) = proxy_with_task(Vec::new(), RouteBackendPool::default()).await;
    add_certificate(&mut harness).await;
    let settings =
        ProxySettings { trusted: vec!["127.0.0.1".to_owned()], ..ProxySettings::default() };
    harness.send_command(ProxyCommand::Settings(settings)).await;
    forwarded_head(&harness, &listener, &request("GET /", "X-Forwarded-Proto: wss\r\n")).await;
    let mut client = harness.connect().await;
    client.send(&request("GET /", "X-Forwarded-Proto: ws\r\n")).await;
    client.read_until("location: https://shop.test/").await;
    harness.end([client]);
}

#[tokio::test]
async fn an_acme_challenge_is_served_over_https() {
    let mut harness = ProxyHarness::new().await;
    let challenges = BTreeMap::from([("token".to_owned(), "proof".to_owned())]);
    harness.send_command(ProxyCommand::Challenges(challenges)).await;
    let mut client = connect_tls(harness.https).await.unwrap();
    let request = request("GET /.well-known/acme-challenge/token", "Connection: close\r\n");
    client.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    client.read_to_string(&mut response).await.unwrap();
    assert!(response.ends_with("proof"), "{response}");
    harness.end([]);
}
