//! Tests of the route table: the router serves exactly its routes, and the permissions of each role match a golden file.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use axum::body::Body;
use http::Method;
use serde_json::json;
use swarm_app::access::authorization::{PermissionScope, ResourceKind};
use swarm_domain::access::{AccessRole, Account, Permission, RoleGrant, STACK};
use swarm_domain::{Labels, ServiceSpec};
use swarm_state::State;
use swarm_state::fixtures::{
    commit, config, create, network, secret, service, small, task, task_id, version,
};

use super::container_account;
use crate::server::route_entry::{NodeSocketAccess, RouteAccessRule};
use crate::server::table;
use crate::tests::TestApi;

/// The middleware finds the required permission by method and path, so the router must not pass other methods to a
/// route's handler.
#[tokio::test]
async fn the_router_takes_the_methods_of_the_table() {
    let api = TestApi::manager().await;
    let mut found = BTreeSet::new();
    for path in table::all().iter().map(|route| route.path()) {
        let response =
            api.request(Method::PATCH, &path.replace(['{', '}', '*'], ""), Body::empty()).await;
        // The response to an unsupported method lists the methods that the route allows.
        let methods = response.header("allow").unwrap_or_else(|| "ANY".to_owned());
        let methods = methods.split(',').filter(|method| *method != "HEAD");
        found.extend(methods.map(|method| format!("{method} {path}")));
    }
    let known: BTreeSet<_> =
        table::all().iter().map(|it| format!("{} {}", it.method(), it.path())).collect();
    assert_eq!(known.difference(&found).collect::<Vec<_>>(), [""; 0], "no such route");
    assert_eq!(found.difference(&known).collect::<Vec<_>>(), [""; 0], "no row for a route");
}

#[test]
fn unlisted_routes_require_an_admin() {
    for (method, path) in [("GET", ""), ("GET", "/images/json"), ("PUT", "/services")] {
        assert_eq!(
            table::all().access_rule(method, path).permission,
            Permission::Admin,
            "{method} {path}"
        );
    }
}

#[test]
fn a_mounted_socket_reaches_the_engine_but_no_route_without_a_row() {
    let access = |method, path| table::all().access_rule(method, path).node_socket;
    assert_eq!(access("GET", ""), NodeSocketAccess::Open);
    assert_eq!(access("HEAD", "/services"), NodeSocketAccess::Open);
    assert_eq!(access("PUT", "/services"), NodeSocketAccess::Closed);
    assert_eq!(access("POST", "/x/v1/new"), NodeSocketAccess::Closed);
}

#[test]
fn the_address_for_monitoring_serves_health_and_metrics_alone() {
    let open = table::all().iter().filter(|route| route.is_monitored);
    let open: Vec<_> = open.map(|it| format!("{} {}", it.method(), it.path())).collect();
    assert_eq!(open, ["GET /healthz", "GET /readyz", "GET /metrics"]);
}

fn of(role: AccessRole, stack: Option<&str>) -> Account {
    let mut account = Account { name: "anna".to_owned(), ..Account::default() };
    account.grant(RoleGrant { stack: stack.map(str::to_owned), ..RoleGrant::of(role) }).unwrap();
    account
}

/// A state with one object of each kind in the stack `shop`.
fn shop() -> State {
    let mut state = small();
    let labels = Labels::from([(STACK.to_owned(), "shop".to_owned())]);
    let spec = json!({"Name": "shop_web", "Labels": labels});
    let spec: ServiceSpec = serde_json::from_value(spec).unwrap();
    let mut web = service(5, 1);
    web.name.clone_from(&spec.name);
    let (mut hidden, mut shown, mut back) = (secret(1), config(1), network(2));
    hidden.spec.labels.clone_from(&labels);
    shown.spec.labels.clone_from(&labels);
    back.labels = labels;
    commit(&mut state, vec![create(web), create(version(5, 1, spec))]).0.unwrap();
    commit(&mut state, vec![create(hidden), create(shown), create(back), create(task(7, 5))])
        .0
        .unwrap();
    state
}

/// Makes a call at the socket of a node, and returns its cell of the matrix.
async fn at_node_socket(api: &TestApi, row: RouteAccessRule) -> &'static str {
    let (method, path) = (row.method.replace("ANY", "GET"), row.path.replace(['{', '}', '*'], ""));
    let response =
        api.at_node_socket(&format!("{method} {path}?version=1&stdout=1"), &json!({})).await;
    match response.status().as_u16() {
        403 => "- ",
        400 => "b ",
        503 => {
            let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
            if String::from_utf8_lossy(&body).contains("not a swarm manager") { "- " } else { "y " }
        }
        _ => "y ",
    }
}

/// A worker forwards a role's connections to a manager, and the mode `engine` does not reach this API. `tests/e2e/node_socket`
/// has the table of all modes on both kinds of node.
#[tokio::test]
async fn who_may_make_which_call() {
    let callers = [
        ("nobody, ended or disabled", None),
        ("viewer", Some(of(AccessRole::Viewer, None))),
        ("viewer of the stack", Some(of(AccessRole::Viewer, Some("shop")))),
        ("deployer of the stack", Some(of(AccessRole::Deployer, Some("shop")))),
        ("deployer of another", Some(of(AccessRole::Deployer, Some("blog")))),
        ("deployer", Some(of(AccessRole::Deployer, None))),
        ("operator", Some(of(AccessRole::Operator, None))),
        ("admin", Some(of(AccessRole::Admin, None))),
        ("mounted socket: viewer", Some(container_account(AccessRole::Viewer))),
        ("mounted socket: deployer", Some(container_account(AccessRole::Deployer))),
        ("mounted socket: operator", Some(container_account(AccessRole::Operator))),
    ];
    let state = shop();
    let mut text = String::new();
    let nodes = [
        "mounted socket: node, on a manager",
        "mounted socket: node, on a worker (b: refuses the test's input first)",
    ];
    for (place, name) in callers.iter().map(|it| it.0).chain(nodes).enumerate() {
        writeln!(text, "{}{place} {name}", "  ".repeat(place)).unwrap();
    }
    let (manager, mut worker) = (TestApi::manager().await, TestApi::worker().await);
    let of_engine = RouteAccessRule { path: "/images/json", ..table::all().access_rule("GET", "") };
    for row in
        table::all().iter().map(|route| route.access).chain([RouteAccessRule::EXEC, of_engine])
    {
        let id = match row.scope {
            PermissionScope::One(ResourceKind::Task) => task_id(7).to_string(),
            PermissionScope::One(ResourceKind::Secret) => "secret1".to_owned(),
            PermissionScope::One(ResourceKind::Config) => "config1".to_owned(),
            PermissionScope::One(ResourceKind::Network) => "net2".to_owned(),
            PermissionScope::Volume(_) => "shop_data".to_owned(),
            PermissionScope::Stack => "shop".to_owned(),
            _ => "shop_web".to_owned(),
        };
        for (_, account) in &callers {
            let may = match account {
                None => row.permission == Permission::Anonymous,
                Some(account) => row.authorize(&state, account, &id).is_ok(),
            };
            text.push_str(if may { "y " } else { "- " });
        }
        text.push_str(&at_node_socket(&manager, row).await.replace('b', "y"));
        text.push_str(at_node_socket(&worker, row).await);
        if row.path == "/swarm/leave" {
            worker = TestApi::worker().await;
        }
        writeln!(text, "{} {}", row.method, row.path).unwrap();
    }
    expect_test::expect_file!["matrix.txt"].assert_eq(&text);
}
