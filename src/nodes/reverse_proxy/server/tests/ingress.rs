//! Tests of Kubernetes Ingresses, from the manifest to the request that a task receives.

use std::path::Path;

use serde_json::json;
use swarm_manifest::{ClientEnvironment, Diagnostics, StackLoadOptions, load};

use super::compatibility::{proxy_with_task, request};
use super::*;

/// The Services that the Ingresses of these tests can refer to.
const SERVICES: [&str; 3] = ["one", "two", "rest"];

/// An Ingress for `shop.test` with ingress-nginx annotations, and paths with their Services.
fn ingress(name: &str, annotations: &[(&str, &str)], paths: &[(&str, &str)]) -> String {
    let annotations: BTreeMap<String, &str> = annotations
        .iter()
        .map(|(key, value)| (format!("nginx.ingress.kubernetes.io/{key}"), *value))
        .collect();
    let paths = paths.iter().map(|(path, service)| {
        let backend = json!({"service": {"name": service, "port": {"number": 80}}});
        json!({"path": path, "pathType": "ImplementationSpecific", "backend": backend})
    });
    let object = json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress",
        "metadata": {"name": name, "annotations": annotations},
        "spec": {"rules": [{"host": "shop.test", "http": {"paths": paths.collect::<Vec<_>>()}}]},
    });
    format!("{object}\n---\n")
}

/// Converts Ingresses to a route table, as `--strict` would.
fn route_table(ingresses: &str) -> anyhow::Result<RouteTable> {
    let workloads = SERVICES.map(|name| {
        format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}, labels: {{app: {name}}}}}\n\
             spec: {{containers: [{{name: main, image: web}}]}}\n---\n\
             apiVersion: v1\nkind: Service\nmetadata: {{name: {name}}}\n\
             spec: {{selector: {{app: {name}}}, ports: [{{port: 80}}]}}\n---\n"
        )
    });
    let text = workloads.concat() + ingresses;
    let read = |_: &Path, _: usize| Ok(text.clone().into_bytes());
    let outside = ClientEnvironment { read: &read, variable: &|_| None, dir: Path::new("/") };
    let log = Diagnostics::default();
    let options = StackLoadOptions { files: vec!["-".into()], ..StackLoadOptions::default() };
    let project = load(&options, &outside, &log);
    let stack = project.stack("t", &outside, &log);
    project.report_settings_without_effect(&stack, &log);
    log.finish()?;
    log.deny_warnings()?;
    let specs = stack.services.values().map(|it| (it.spec.name.as_str(), &it.spec.labels, vec![]));
    Ok(RouteTable::of(specs, true))
}

/// Sends a request for each path through a proxy with the Ingresses, and checks the Service and the path that it reaches.
async fn assert_routes(ingresses: &str, cases: &[(&str, &str, &str)]) {
    let mut table = route_table(ingresses).unwrap();
    // The tasks of these tests listen on ports of their own.
    table.pools.values_mut().flat_map(|pool| &mut pool.members).for_each(|it| it.port = None);
    let mut harness = ProxyHarness::new().await;
    harness.send_command(ProxyCommand::Routes(table)).await;
    let mut listeners = BTreeMap::new();
    for name in SERVICES {
        let listener = task().await;
        harness.serve(&format!("t_{name}"), &[&listener]).await;
        listeners.insert(name, listener);
    }
    for (path, service, forwarded_path) in cases {
        println!("{path} must reach {service} as {forwarded_path}");
        let mut client = harness.connect().await;
        client.send(&request(&format!("GET {path}"), "")).await;
        let mut task = harness.accept(&listeners[service]).await;
        assert_eq!(task.read_until("\r\n").await, format!("GET {forwarded_path} HTTP/1.1\r\n"));
        task.send("HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n").await;
        client.read_until("204").await;
    }
    harness.end([]);
}

#[tokio::test]
async fn regex_paths_ignore_case_and_match_from_the_start() {
    let paths = [
        ("/foo/.*", "one"),
        ("/api/v[0-9]+", "one"),
        ("/(app|auth)/.*", "two"),
        (r"/.*\.(css|js)$", "two"),
        ("/", "rest"),
    ];
    let cases = [
        ("/foo/bar", "one"),
        ("/FOO/", "one"),
        ("/foo", "rest"),
        ("/x/foo/bar", "rest"),
        ("/api/v12/users", "one"),
        ("/api/vx", "rest"),
        ("/auth/login", "two"),
        ("/other/login", "rest"),
        ("/foo/site.css", "two"),
        ("/site.json", "rest"),
    ];
    let cases = cases.map(|(path, service)| (path, service, path));
    assert_routes(&ingress("a", &[("use-regex", "true")], &paths), &cases).await;
}

#[tokio::test]
async fn rewrite_target_replaces_the_whole_path() {
    let rewrite =
        |name, target, path| ingress(name, &[("rewrite-target", target)], &[(path, "one")]);
    let ingresses = rewrite("a", "/$2", "/api(/|$)(.*)")
        + &rewrite("b", "/v1/$1_x", "/old/([a-z]+)")
        + &rewrite("c", "/$1", "/app/?(.*)")
        + &rewrite("d", "/", "/home")
        + &ingress("e", &[], &[("/", "rest")]);
    let cases = [
        ("/api", "one", "/"),
        ("/API/Users?page=2", "one", "/Users?page=2"),
        ("/apiary", "rest", "/apiary"),
        ("/old/shoes/7", "one", "/v1/shoes_x"),
        ("/app/a/b", "one", "/a/b"),
        ("/home/a", "one", "/"),
    ];
    assert_routes(&ingresses, &cases).await;
}

#[tokio::test]
async fn one_ingress_makes_all_paths_of_its_host_regular_expressions() {
    let ingresses = ingress("a", &[], &[("/foo/bar", "rest"), ("/foo/bar/", "two")])
        + &ingress("b", &[("rewrite-target", "/$1")], &[("/foo/bar/(.+)", "one")]);
    let cases = [
        ("/foo/bar/1", "one", "/1"),
        ("/foo/bar/", "two", "/foo/bar/"),
        ("/Foo/barn", "rest", "/Foo/barn"),
    ];
    assert_routes(&ingresses, &cases).await;
}

#[test]
fn unsupported_paths_and_limits_are_named_or_refused() {
    for (annotation, path, expected) in [
        (("use-regex", "true"), "/(?!admin).*", "is not a regular expression in Go's syntax"),
        (("use-regex", "false"), "/foo/.*", "is matched as a regular expression"),
        (("rewrite-target", "/$uri"), "/a", "the rewrite-target /$uri is not supported"),
        (("limit-rps", "many"), "/", "limit-rps has the invalid value"),
        (("limit-connections", "10"), "/", "limit-connections` has no effect"),
        (("proxy-send-timeout", "600"), "/", "proxy-send-timeout` has no effect"),
        (("proxy-read-timeout", "604800"), "/", "proxy-read-timeout is 86400 s"),
        (("denylist-source-range", "192.0.2.0/24"), "/", "may restrict access"),
    ] {
        let error = route_table(&ingress("a", &[annotation], &[(path, "one")])).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn limits_and_redirects_in_annotations_reach_the_route_table() {
    let annotations = [
        ("limit-rps", "10"),
        ("limit-rpm", "100"),
        ("proxy-body-size", "8m"),
        ("proxy-read-timeout", "3600"),
        ("use-regex", "true"),
        ("app-root", "/ui"),
        ("from-to-www-redirect", "true"),
    ];
    let table = route_table(&ingress("a", &annotations, &[("/(.*)", "one")])).unwrap();
    let [app_root, route, www] = table.routes.as_slice() else { panic!("{table:?}") };
    assert!(matches!(app_root.middlewares[..], [Middleware::RedirectRegex { .. }]));
    assert_eq!(www.rule, RouteRule::Host("www.shop.test".to_owned()));
    let expected = [
        Middleware::RateLimit { average: 10, period_ms: 1_000, burst: 50 },
        Middleware::RateLimit { average: 100, period_ms: 60_000, burst: 500 },
        Middleware::RequestBodyLimit(8 << 20),
    ];
    assert_eq!(route.middlewares, expected);
    assert_eq!(table.pools[&route.pool].response_timeout, Some(Duration::from_secs(3600)));
}

#[tokio::test]
async fn a_body_above_the_limit_is_refused_with_or_without_a_length() {
    let limit = vec![Middleware::RequestBodyLimit(4)];
    let (harness, listener) = proxy_with_task(limit, RouteBackendPool::default()).await;
    let mut client = harness.connect().await;
    client.send(&(request("POST /", "Content-Length: 5\r\n") + "12345")).await;
    client.read_until("HTTP/1.1 413").await;
    let mut client = harness.connect().await;
    client.send(&(request("POST /", "Content-Length: 4\r\n") + "1234")).await;
    let mut task = harness.accept(&listener).await;
    task.read_until("\r\n\r\n1234").await;
    task.send("HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n").await;
    client.read_until("204").await;
    client.send(&(request("POST /", "Transfer-Encoding: chunked\r\n") + "3\r\none\r\n")).await;
    let mut task = harness.accept(&listener).await;
    task.read_until("one").await;
    client.send("3\r\ntwo\r\n").await;
    client.read_until("HTTP/1.1 413").await;
    harness.end([client]);
}
