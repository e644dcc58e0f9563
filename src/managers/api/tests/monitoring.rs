//! Tests of metrics, health, alarms and status.

mod exposition;
mod problems;

use std::collections::BTreeSet;

use swarm_domain::node::usage::{ProxyTraffic, RouteTraffic};
use swarm_health::{CertificateValidity, RaftLogDiskSpace};

use super::*;
use exposition::{Kind, parse};

fn healthy_diagnostics() -> NodeDiagnostics {
    let mut vitals = NodeDiagnostics::default();
    vitals.local.is_connected = Some(true);
    vitals.local.log_disk = Some(RaftLogDiskSpace { free: 1 << 40, write_error: None });
    let from = Env::system().clock.now();
    let until = from.after(Duration::from_secs(3_600));
    vitals.local.certificate = Some(CertificateValidity { from, until });
    vitals.usage = Arc::new([("web".to_owned(), Usage { memory: 7, ..Usage::default() })].into());
    let mut traffic = ProxyTraffic::default();
    let answered = RouteTraffic { statuses: [0, 1, 0, 0, 0], ..RouteTraffic::default() };
    traffic.routes.insert(("shop.test".to_owned(), "shop".to_owned()), answered);
    vitals.traffic = Arc::new(traffic);
    vitals.raft = Some(swarm_raft::RaftMemberHealth {
        free: 1 << 40,
        ..swarm_raft::RaftMemberHealth::default()
    });
    vitals
}

impl TestApi {
    /// Serves the API of a healthy first manager of a cluster.
    async fn healthy() -> Self {
        let api = Self::manager().await;
        *api.control.vitals.lock() = healthy_diagnostics();
        api
    }

    async fn lose_leader(&self) {
        let store =
            Store::in_memory_with_leadership(Env::system(), swarm_raft::Leadership::default());
        fill(&store, ClusterSpec::default()).await;
        self.control.stores.send_replace(Some(store));
    }

    fn change(&self, change: impl FnOnce(&mut NodeDiagnostics)) {
        change(&mut self.control.vitals.lock());
    }

    fn set(&self, participation: LocalNodeState, error: &str) {
        let error = error.to_owned();
        *self.control.state.lock() = LocalNodeInfo { participation, error, ..active() };
    }

    async fn ready(&self) -> (u16, String) {
        let response = self.get("/readyz").await;
        let text = String::from_utf8(response.bytes.to_vec()).unwrap();
        (response.status.as_u16(), text.trim().to_owned())
    }

    async fn page(&self) -> Vec<exposition::Metric> {
        let response = self.get("/metrics").await;
        assert_eq!(response.status, StatusCode::OK);
        let kind = response.headers.get("content-type").unwrap();
        assert_eq!(kind, "text/plain; version=0.0.4; charset=utf-8");
        parse(std::str::from_utf8(&response.bytes).unwrap())
    }
}

#[tokio::test]
async fn readiness_says_what_is_missing_in_each_state() {
    let api = TestApi::inactive().await;
    let ok = |text: &str| (200, text.to_owned());
    let not = |text: &str| (503, text.to_owned());
    assert_eq!(api.ready().await, ok("ok: not in a swarm"));
    api.set(LocalNodeState::Pending, "");
    assert_eq!(api.ready().await, not("the node is joining a swarm"));
    api.set(LocalNodeState::Locked, "");
    assert_eq!(api.ready().await, not("the manager is locked: docker swarm unlock"));
    api.set(LocalNodeState::Error, "the raft data in /x is damaged");
    assert_eq!(api.ready().await, not("the raft data in /x is damaged"));
    api.set(LocalNodeState::Active, "");
    assert_eq!(api.ready().await, not("the manager is starting"));
    *api.control.state.lock() = LocalNodeInfo { is_manager: false, ..active() };
    assert_eq!(api.ready().await, ok("ok: worker"));
    api.change(|vitals| vitals.local.is_connected = Some(false));
    assert_eq!(api.ready().await, not("the node has no session with a manager"));
    api.change(|vitals| *vitals = healthy_diagnostics());
    assert_eq!(api.ready().await, ok("ok: worker"));
    api.change(|vitals| vitals.local.degraded = "cannot run tasks: no container engine".to_owned());
    assert_eq!(api.ready().await, not("the node cannot run tasks: no container engine"));

    let api = TestApi::healthy().await;
    assert_eq!(api.ready().await, ok("ok: manager"));
    let write_error = Some("1 MiB is free".to_owned());
    api.change(|vitals| {
        vitals.local.log_disk = Some(RaftLogDiskSpace { free: 1 << 20, write_error })
    });
    assert_eq!(api.ready().await, not("the manager's disk is full: 1 MiB is free"));
    api.change(|vitals| *vitals = healthy_diagnostics());
    api.lose_leader().await;
    assert_eq!(api.ready().await, not("the swarm does not have a leader"));
    assert_eq!(api.get("/healthz").await.status, StatusCode::OK, "a restart mends nothing");
}

#[tokio::test]
async fn metrics_are_valid_in_every_state() {
    let api = TestApi::inactive().await;
    let outside = api.page().await;
    assert!(outside.iter().all(|metric| !metric.name.starts_with("swarm_raft_")));
    let info = outside.iter().find(|metric| metric.name == "swarm_node_info").unwrap();
    assert_eq!(info.value(&[("part", "outside")]), Some(1.0));
    api.set(LocalNodeState::Locked, "");
    let locked = api.page().await;
    let alarm = locked.iter().find(|metric| metric.name == "swarm_alarm").unwrap();
    let labels = [("name", "manager-locked"), ("severity", "critical")];
    assert_eq!(alarm.value(&labels), Some(1.0));
    *api.control.state.lock() = LocalNodeInfo { is_manager: false, ..active() };
    let worker = api.page().await;
    assert!(worker.iter().any(|metric| metric.name == "swarm_dns_query_duration_seconds"));
    assert!(worker.iter().all(|metric| metric.name != "swarm_nodes"));

    let api = TestApi::healthy().await;
    api.web().await;
    let page = api.page().await;
    let of = |name: &str| page.iter().find(|metric| metric.name == name).unwrap();
    assert_eq!(of("swarm_nodes").value(&[("state", "ready")]), Some(1.0));
    assert_eq!(of("swarm_managers").value(&[("state", "reachable")]), Some(1.0));
    assert_eq!(of("swarm_services").value(&[]), Some(1.0));
    assert_eq!(of("swarm_service_tasks_wanted").value(&[("service", "web")]), Some(3.0));
    assert_eq!(of("swarm_service_tasks_running").value(&[("service", "web")]), Some(0.0));
    assert_eq!(of("swarm_raft_is_leader").value(&[]), Some(1.0));
    let writes = of("swarm_api_request_duration_seconds");
    assert_eq!(writes.count(&[("class", "write")]), Some(1.0), "the service was created");
    assert_eq!(of("swarm_service_memory_bytes").value(&[("service", "web")]), Some(7.0));
    assert!(of("process_resident_memory_bytes").value(&[]).unwrap() > 1e6);
    assert!(page.len() < 90, "{} names", page.len());
    let series: usize = page.iter().map(exposition::Metric::series).sum();
    assert!(series < 900, "{series} series");
}

/// The names and types of metrics in docs/monitoring/monitoring.md: "| `name` | kind | …".
fn documented() -> BTreeSet<(String, Kind)> {
    let text = include_str!("../../../../docs/monitoring/monitoring.md");
    let row = |line: &str| {
        let mut cells = line.strip_prefix("| `")?.split('|').map(str::trim);
        let name = cells.next()?.trim_end_matches('`').split('{').next()?.to_owned();
        let kind = Kind::parse(cells.next()?)?;
        Some((name, kind))
    };
    text.lines().filter_map(row).collect()
}

#[tokio::test]
async fn documented_metrics_match_the_exposed_ones() {
    let api = TestApi::healthy().await;
    api.web().await;
    let page = api.page().await;
    let served: BTreeSet<_> =
        page.into_iter().map(|metric| (metric.name.clone(), metric.kind)).collect();
    let documented = documented();
    let undocumented: Vec<_> = served.difference(&documented).collect();
    let gone: Vec<_> = documented.difference(&served).collect();
    assert!(undocumented.is_empty(), "not in docs/monitoring/monitoring.md: {undocumented:?}");
    assert!(gone.is_empty(), "in docs/monitoring/monitoring.md, and not served: {gone:?}");
}

#[test]
fn every_alarm_is_documented_with_what_to_do() {
    let text = include_str!("../../../../docs/monitoring/monitoring.md");
    for name in swarm_health::AlarmName::ALL {
        let row = format!("| `{}` | {} |", name.as_str(), name.severity().as_str());
        assert!(text.contains(&row), "docs/monitoring/monitoring.md has no row {row:?}");
    }
}

#[tokio::test]
async fn monitoring_listener_serves_only_metrics_and_health() {
    let folder = tempfile::tempdir().unwrap();
    let scope = AsyncTaskScope::root("test");
    let api = TestApi::healthy().await;
    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let deps = || ApiDependencies {
        env: Env::system(),
        control: Arc::<MockControl>::clone(&api.control),
        store: api.control.stores.subscribe(),
        logs: Arc::<MockSources>::clone(&api.logs),
        usage: Arc::<MockSources>::clone(&api.logs),
        dispatcher: watch::channel(None).1,
        engine: PathBuf::from("/nonexistent"),
        guarded: swarm_domain::network::rule::ProtectedDestinations::default(),
    };
    let settings = |name: &str| ApiSettings {
        socket: folder.path().join(name),
        group: None,
        metrics: Some(free),
    };
    let handle = serve(settings("a"), deps(), &scope).await.unwrap();
    // If the port is taken, the API serves everything but metrics.
    serve(settings("b"), deps(), &scope).await.unwrap().shutdown(Duration::from_secs(5)).await;

    let req = async |path: &str, method: Method| {
        let stream = tokio::net::TcpStream::connect(free).await.unwrap();
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
        scope.spawn("client", async move {
            connection.await.ok();
        });
        let request = Request::builder().method(method).uri(path).header("host", "x");
        sender.send_request(request.body(Body::empty()).unwrap()).await.unwrap().status()
    };
    for path in ["/metrics", "/healthz", "/readyz"] {
        assert_eq!(req(path, Method::GET).await, StatusCode::OK, "{path}");
    }
    for path in ["/info", "/services", "/v1.41/swarm", "/x/v1/status", "/containers/json"] {
        assert_eq!(req(path, Method::GET).await, StatusCode::NOT_FOUND, "{path}");
    }
    assert_eq!(req("/metrics", Method::POST).await, StatusCode::NOT_FOUND);
    handle.shutdown(Duration::from_secs(1)).await;
}

#[tokio::test]
async fn alarms_come_and_go_as_events() {
    let api = TestApi::healthy().await;
    let request = Request::builder().uri("/events?filters=%7B%22type%22%3A%5B%22alarm%22%5D%7D");
    let mut body = api.send(request.body(Body::empty()).unwrap()).await.into_body();
    let mut next = async || {
        let frame = http_body_util::BodyExt::frame(&mut body).await.unwrap().unwrap();
        serde_json::from_slice::<Value>(&frame.into_data().unwrap()).unwrap()
    };
    api.change(|vitals| vitals.local.degraded = "cannot run tasks: no container engine".to_owned());
    let raised = next().await;
    assert_eq!((&raised["Type"], &raised["Action"]), (&"alarm".into(), &"raise".into()));
    assert_eq!(raised["Actor"]["ID"], "node-degraded/vm");
    let attributes = &raised["Actor"]["Attributes"];
    assert_eq!(
        (&attributes["name"], &attributes["severity"]),
        (&"node-degraded".into(), &"warning".into())
    );
    assert_eq!(attributes["text"], "this node cannot run tasks: no container engine");
    let status = api.get("/x/v1/status").await.json();
    assert_eq!((&status["Well"], &status["Verdict"]), (&false.into(), &"1 alarm".into()));
    assert_eq!(status["Alarms"][0]["Name"], "node-degraded");
    api.change(|vitals| vitals.local.degraded = String::new());
    let cleared = next().await;
    assert_eq!(
        (&cleared["Action"], &cleared["Actor"]["ID"]),
        (&"clear".into(), &"node-degraded/vm".into())
    );
    let status = api.get("/x/v1/status").await.json();
    assert_eq!((&status["Well"], &status["Verdict"]), (&true.into(), &"all is well".into()));
}

#[tokio::test]
async fn status_lists_unhealthy_services() {
    let api = TestApi::healthy().await;
    api.web().await;
    let status = api.get("/x/v1/status").await.json();
    assert_eq!(status["Verdict"], "1 service is not in its desired state");
    let cluster = &status["Cluster"];
    assert_eq!(cluster["Leader"], "vm");
    assert_eq!(cluster["Tasks"], serde_json::json!({"Wanted": 3, "Running": 0}));
    assert_eq!(cluster["Behind"][0]["Service"], "web");
    assert_eq!(status["Upgrade"], Value::Null, "the newest format is used");
    api.lose_leader().await;
    let status = api.get("/x/v1/status").await.json();
    let verdict = status["Verdict"].as_str().unwrap();
    assert!(verdict.starts_with("the swarm does not have a leader"), "{verdict}");
    assert_eq!(status["Ready"], false);
}
