//! Users of a cluster: they create, scale, update, roll back and remove services, drain nodes and
//! bring them back, through the API of a manager, in its process and without a socket.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use axum::body::Body;
use futures::future::BoxFuture;
use serde_json::{Value, json};
use swarm_api::{
    ApiDependencies, ClientCertificate, InitRequest, JoinRequest, JoinTokens, LeaveMode, LocalApi,
    LocalNodeInfo, LocalNodeState, LogError, LogItem, LogSource, NodeControl, NodeControlError,
    NodeControlWithHttp, NodeDiagnostics, QuorumRecoveryResult, RecoverRequest, RestoreRequest,
    ServiceLogOptions,
};
use swarm_domain::cluster::{CertificateAuthority, RootRotation};
use swarm_domain::task::attachment::{AttachmentAddress, AttachmentRequest};
use swarm_domain::text::base64;
use swarm_domain::{Cluster, NodeId, Timestamp};
use swarm_env::{AsyncTaskScope, Env};
use swarm_raft::Store;
use tokio::sync::{mpsc, watch};

use crate::rng::Rng;

/// How long a user waits for a response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);
/// The number of services that users create; some are global.
pub(crate) const SERVICES: u64 = 6;
/// The number that the final spec adds to `ForceUpdate`. Users never reach it: otherwise a version
/// from before a rollback might equal the final spec, and its tasks would count as up to date.
const FINAL_FORCE_UPDATE: u64 = 1_000;
/// The number of secrets that services may use.
pub(crate) const SECRETS: u64 = 3;

/// The requests of users, counted by kind and response status.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestStats {
    pub(crate) responses: BTreeMap<(&'static str, u16), u64>,
    /// Whether all services have their final spec, which the cluster must then reach.
    pub(crate) is_settled: bool,
    /// Whether all services were removed.
    pub(crate) is_cleared: bool,
}

impl RequestStats {
    pub(crate) fn succeeded(&self) -> u64 {
        let good = self.responses.iter().filter(|((_, status), _)| (200..300).contains(status));
        good.map(|(_, count)| count).sum()
    }
}

/// The control interface of a daemon that belongs to the cluster and refuses to leave or join.
#[derive(Debug)]
struct Control {
    state: LocalNodeInfo,
    /// Keeps the store's channel open.
    _store: watch::Sender<Option<Store>>,
}

fn unsupported<T>() -> Result<T, NodeControlError> {
    Err(NodeControlError::Unsupported("not in a simulation".to_owned()))
}

impl NodeControl for Control {
    fn state(&self) -> LocalNodeInfo {
        self.state.clone()
    }

    fn diagnostics(&self) -> NodeDiagnostics {
        let mut diagnostics = NodeDiagnostics::default();
        diagnostics.local.phase = self.state.part();
        diagnostics
    }

    fn attach<'a>(
        &'a self,
        _: &'a str,
        _: &'a [AttachmentRequest],
    ) -> BoxFuture<'a, Result<Vec<AttachmentAddress>, NodeControlError>> {
        Box::pin(async move { Ok(Vec::new()) })
    }

    fn detach<'a>(&'a self, _: &'a [Ipv4Addr]) -> BoxFuture<'a, ()> {
        Box::pin(async move {})
    }

    fn next_root(&self, _: &Cluster) -> Result<RootRotation, NodeControlError> {
        unsupported()
    }

    fn init(&self, _: InitRequest) -> BoxFuture<'_, Result<NodeId, NodeControlError>> {
        Box::pin(async move { unsupported() })
    }

    fn join(&self, _: JoinRequest) -> BoxFuture<'_, Result<(), NodeControlError>> {
        Box::pin(async move { unsupported() })
    }

    fn leave(&self, _: LeaveMode) -> BoxFuture<'_, Result<(), NodeControlError>> {
        Box::pin(async move { unsupported() })
    }

    fn restore(&self, _: RestoreRequest) -> BoxFuture<'_, Result<NodeId, NodeControlError>> {
        Box::pin(async move { unsupported() })
    }

    fn recover(
        &self,
        _: RecoverRequest,
    ) -> BoxFuture<'_, Result<QuorumRecoveryResult, NodeControlError>> {
        Box::pin(async move { unsupported() })
    }

    fn set_manager_addresses(&self, _: Vec<String>) -> BoxFuture<'_, Result<(), NodeControlError>> {
        Box::pin(async move { unsupported() })
    }

    fn set_advertised_address(
        &self,
        _: swarm_api::AdvertiseRequest,
    ) -> BoxFuture<'_, Result<bool, NodeControlError>> {
        Box::pin(async move { unsupported() })
    }

    fn probe_nodes(
        &self,
        _: std::collections::BTreeSet<NodeId>,
    ) -> BoxFuture<'_, Result<std::collections::BTreeSet<NodeId>, NodeControlError>> {
        Box::pin(async move { unsupported() })
    }

    fn unlock<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<(), NodeControlError>> {
        Box::pin(async move { unsupported() })
    }

    fn apply_autolock(&self) -> BoxFuture<'_, Result<(), NodeControlError>> {
        Box::pin(async move { unsupported() })
    }

    fn connect_to_manager(&self) -> BoxFuture<'_, Result<tokio::io::DuplexStream, String>> {
        Box::pin(async move { Err("not in a simulation".to_owned()) })
    }

    fn create_access_ca(&self, _: &Cluster) -> Result<CertificateAuthority, NodeControlError> {
        unsupported()
    }

    fn issue_client_certificate(
        &self,
        _: &CertificateAuthority,
        _: &str,
        _: Timestamp,
    ) -> Result<ClientCertificate, NodeControlError> {
        unsupported()
    }

    fn access_port(&self) -> u16 {
        0
    }

    fn reconcile_access_port(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn node_join_token(
        &self,
        _: &Cluster,
        _: &swarm_domain::Node,
    ) -> Result<String, NodeControlError> {
        unsupported()
    }

    fn join_tokens(&self, _: &Cluster) -> Result<JoinTokens, NodeControlError> {
        unsupported()
    }
}

impl NodeControlWithHttp for Control {
    fn deliver_alert<'a>(
        &'a self,
        _: &'a str,
        _: &'a swarm_domain::cluster::notification::AlertPayload,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async { Err("not in a simulation".to_owned()) })
    }

    fn request_admission_webhook<'a>(
        &'a self,
        _: &'a swarm_domain::cluster::admission_webhook::AdmissionWebhook,
        _: http::Request<bytes::Bytes>,
    ) -> BoxFuture<'a, Result<http::Response<bytes::Bytes>, String>> {
        Box::pin(async move { Err("not in a simulation".to_owned()) })
    }

    fn request_provider(
        &self,
        _: http::Request<bytes::Bytes>,
    ) -> BoxFuture<'_, Result<http::Response<bytes::Bytes>, String>> {
        Box::pin(async move { Err("not in a simulation".to_owned()) })
    }
}

#[derive(Debug)]
struct NoLogs;

#[async_trait]
impl LogSource for NoLogs {
    async fn subscribe(
        &self,
        _: Vec<swarm_domain::TaskId>,
        _: ServiceLogOptions,
    ) -> Result<mpsc::Receiver<LogItem>, LogError> {
        Err(LogError("output is not simulated".to_owned()))
    }
}

/// The API of a manager, without a socket.
pub(crate) fn api(
    env: &Env,
    store: Store,
    dispatcher: swarm_dispatcher::Dispatcher,
    me: (NodeId, SocketAddr),
    scope: &AsyncTaskScope,
) -> LocalApi {
    let state = LocalNodeInfo {
        participation: LocalNodeState::Active,
        node: Some(me.0),
        addr: Some(me.1.ip()),
        is_manager: true,
        ..LocalNodeInfo::default()
    };
    let (_store, store) = watch::channel(Some(store));
    let deps = ApiDependencies {
        env: env.clone(),
        control: Arc::new(Control { state, _store }),
        store,
        logs: Arc::new(NoLogs),
        usage: Arc::new(watch::channel(Some(dispatcher)).1),
        dispatcher: watch::channel(None).1,
        engine: "/nonexistent".into(),
        guarded: swarm_domain::network::rule::ProtectedDestinations::default(),
    };
    let api = LocalApi::new(deps, scope);
    swarm_controllers::start_use_cases(api.use_cases());
    swarm_controllers::start_incidents_and_heartbeats(&api.use_cases().app);
    api
}

/// A user who sends requests to one manager.
pub(crate) struct User {
    pub(crate) api: LocalApi,
    pub(crate) env: Env,
    pub(crate) rng: Rng,
    /// The shortest and longest pause between two requests, in milliseconds.
    pub(crate) pace: (u64, u64),
    pub(crate) stats: Arc<Mutex<RequestStats>>,
    pub(crate) is_over: Arc<AtomicBool>,
}

fn secret_name(number: u64) -> String {
    format!("key-{number}")
}

/// The content of a secret, which must appear nowhere else.
pub(crate) fn secret_data(number: u64) -> String {
    format!("bug-{number}-do-not-leak")
}

impl User {
    pub(crate) async fn request(
        &self,
        what: &'static str,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Option<Value> {
        let body = body.map_or_else(Body::empty, |it| Body::from(it.to_string()));
        let request = http::Request::builder()
            .method(method)
            .uri(path)
            .header("content-type", "application/json")
            .body(body)
            .unwrap();
        let answered = self.env.clock.timeout(REQUEST_TIMEOUT, self.api.handle(request)).await;
        let (status, answer) = match answered {
            Ok(response) => {
                let status = response.status().as_u16();
                let body = axum::body::to_bytes(response.into_body(), 16 << 20).await.unwrap();
                (status, serde_json::from_slice(&body).unwrap_or(Value::Null))
            }
            Err(_) => (0, Value::Null),
        };
        *self.stats.lock().unwrap().responses.entry((what, status)).or_default() += 1;
        tracing::debug!(what, status, %answer, "user");
        (200..300).contains(&status).then_some(answer)
    }

    /// Sends random requests until the simulation has ended.
    pub(crate) async fn run(mut self) {
        loop {
            let pause = self.rng.millis(self.pace.0, self.pace.1);
            self.env.clock.sleep(pause).await;
            if self.is_over.load(Ordering::Relaxed) {
                return;
            }
            let number = self.rng.below(SERVICES);
            let name = format!("svc-{number}");
            match self.rng.below(20) {
                0..7 => self.create(number, &name).await,
                7..11 => self.change(&name, Self::scale).await,
                11..15 => self.change(&name, Self::update).await,
                15 => self.rollback(&name).await,
                16 => {
                    drop(self.request("remove", "DELETE", &format!("/services/{name}"), None).await)
                }
                17 => drop(self.request("tasks", "GET", "/tasks", None).await),
                18 if self.rng.permille(400) => self.role().await,
                _ => self.availability().await,
            }
        }
    }

    /// Creates the secrets before any service needs them.
    pub(crate) async fn secrets(&self) -> bool {
        for number in 0..SECRETS {
            let data = base64::encode(secret_data(number).as_bytes());
            let body = json!({"Name": secret_name(number), "Data": data});
            if self.request("secret", "POST", "/secrets/create", Some(&body)).await.is_none() {
                return false;
            }
        }
        true
    }

    async fn create(&mut self, number: u64, name: &str) {
        let secrets = self.request("secrets", "GET", "/secrets", None).await;
        let spec = self.spec(number, name, secrets.as_ref());
        self.request("create", "POST", "/services/create", Some(&spec)).await;
    }

    fn spec(&mut self, number: u64, name: &str, secrets: Option<&Value>) -> Value {
        let rng = &mut self.rng;
        let image = if rng.permille(60) { "bad:1" } else { ["web:1", "web:2"][rng.index(2)] };
        let mut container = json!({"Image": image, "Args": ["serve"]});
        if rng.permille(300) {
            container["Healthcheck"] = json!({"Test": ["CMD", "true"]});
        }
        if rng.permille(50) {
            container["Args"] = json!(["sh", "-c", "exit 1"]);
        }
        let wanted = secret_name(rng.below(SECRETS));
        let secret = secrets
            .and_then(Value::as_array)
            .and_then(|all| all.iter().find(|it| it.pointer("/Spec/Name") == Some(&json!(wanted))));
        if let (Some(secret), true) = (secret, rng.permille(500)) {
            let file = json!({"Name": &wanted, "UID": "0", "GID": "0", "Mode": 292});
            let id = &secret["ID"];
            container["Secrets"] = json!([{"SecretID": id, "SecretName": wanted, "File": file}]);
        }
        let mode = if number == 0 {
            json!({"Global": {}})
        } else {
            json!({"Replicated": {"Replicas": rng.between(1, 6)}})
        };
        let mut spec = json!({
            "Name": name,
            "TaskTemplate": {
                "ContainerSpec": container,
                "Resources": {"Reservations": {"NanoCPUs": 200_000_000, "MemoryBytes": 64 << 20}},
                "RestartPolicy": {"Condition": "any", "Delay": 500_000_000},
            },
            "Mode": mode,
            "UpdateConfig": policy(rng),
            "RollbackConfig": policy(rng),
        });
        if number == 1 {
            let port = json!({
                "Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "host",
            });
            spec["EndpointSpec"] = json!({"Ports": [port]});
            spec["Mode"] = json!({"Replicated": {"Replicas": rng.between(1, 3)}});
        }
        spec
    }

    fn scale(&mut self, spec: &mut Value) {
        if let Some(replicas) = spec.pointer_mut("/Mode/Replicated/Replicas") {
            *replicas = json!(self.rng.below(8));
        }
    }

    fn update(&mut self, spec: &mut Value) {
        let template = &mut spec["TaskTemplate"];
        match self.rng.below(8) {
            0 => template["ContainerSpec"]["Image"] = json!("bad:1"),
            1 => template["ContainerSpec"]["Args"] = json!(["sh", "-c", "exit 1"]),
            _ => {
                let image = ["web:1", "web:2"][self.rng.index(2)];
                template["ContainerSpec"]["Image"] = json!(image);
                template["ContainerSpec"]["Args"] = json!(["serve"]);
            }
        }
        if self.rng.permille(300) {
            let force = template["ForceUpdate"].as_u64().unwrap_or_default();
            template["ForceUpdate"] = json!(force + 1);
        }
        spec["UpdateConfig"] = policy(&mut self.rng);
    }

    /// Reads a service and writes it back changed, unless another user changed it in between.
    async fn change(&mut self, name: &str, edit: fn(&mut Self, &mut Value)) {
        let path = format!("/services/{name}");
        let Some(service) = self.request("inspect", "GET", &path, None).await else { return };
        let mut spec = service["Spec"].clone();
        edit(self, &mut spec);
        let version = &service["Version"]["Index"];
        let path = format!("{path}/update?version={version}");
        self.request("update", "POST", &path, Some(&spec)).await;
    }

    async fn rollback(&mut self, name: &str) {
        let path = format!("/services/{name}");
        let Some(service) = self.request("inspect", "GET", &path, None).await else { return };
        let path =
            format!("{path}/update?version={}&rollback=previous", service["Version"]["Index"]);
        self.request("rollback", "POST", &path, Some(&service["Spec"])).await;
    }

    async fn availability(&mut self) {
        let Some(nodes) = self.request("nodes", "GET", "/nodes", None).await else { return };
        let Some(node) = nodes.as_array().and_then(|all| self.rng.pick(all)).cloned() else {
            return;
        };
        let availability = ["active", "active", "drain", "pause"][self.rng.index(4)];
        self.set_availability(&node, availability).await;
    }

    /// Promotes a worker to a manager, or demotes a manager to a worker.
    async fn role(&mut self) {
        let Some(nodes) = self.request("nodes", "GET", "/nodes", None).await else { return };
        let role = |node: &Value| node.pointer("/Spec/Role").cloned().unwrap_or_default();
        let (managers, workers): (Vec<&Value>, Vec<&Value>) =
            nodes.as_array().into_iter().flatten().partition(|node| role(node) == "manager");
        let may_demote = match managers.len() {
            0 | 1 => false,
            2 | 3 => self.rng.permille(250),
            4 | 5 => self.rng.permille(600),
            _ => true,
        };
        let (all, availability) =
            if may_demote { (managers, "worker") } else { (workers, "manager") };
        let Some(node) = self.rng.pick(&all) else { return };
        let mut spec = node["Spec"].clone();
        spec["Role"] = json!(availability);
        let what = if may_demote { "demote" } else { "promote" };
        let id = node["ID"].as_str().unwrap_or_default();
        let path = format!("/nodes/{id}/update?version={}", node["Version"]["Index"]);
        self.request(what, "POST", &path, Some(&spec)).await;
    }

    async fn set_availability(&self, node: &Value, availability: &str) -> bool {
        let mut spec = node["Spec"].clone();
        spec["Availability"] = json!(availability);
        let id = node["ID"].as_str().unwrap_or_default();
        let path = format!("/nodes/{id}/update?version={}", node["Version"]["Index"]);
        self.request("node", "POST", &path, Some(&spec)).await.is_some()
    }

    /// Activates all nodes and gives every service its final spec, which the cluster must then
    /// reach.
    pub(crate) async fn settle(mut self) {
        while !self.try_settle().await {
            self.env.clock.sleep(Duration::from_millis(500)).await;
        }
        self.stats.lock().unwrap().is_settled = true;
    }

    async fn try_settle(&mut self) -> bool {
        let Some(nodes) = self.request("nodes", "GET", "/nodes", None).await else { return false };
        for node in nodes.as_array().unwrap() {
            let is_active = node.pointer("/Spec/Availability") == Some(&json!("active"));
            if !is_active && !self.set_availability(node, "active").await {
                return false;
            }
        }
        let Some(services) = self.request("services", "GET", "/services", None).await else {
            return false;
        };
        for service in services.as_array().unwrap() {
            let mut spec = service["Spec"].clone();
            let force = spec.pointer("/TaskTemplate/ForceUpdate").and_then(Value::as_u64);
            let container = &mut spec["TaskTemplate"]["ContainerSpec"];
            container["Image"] = json!("web:1");
            container["Args"] = json!(["serve"]);
            spec["TaskTemplate"]["ForceUpdate"] =
                json!(force.unwrap_or_default() + FINAL_FORCE_UPDATE);
            spec["UpdateConfig"] = json!({"Parallelism": 2, "Monitor": 500_000_000});
            if let Some(replicas) = spec.pointer_mut("/Mode/Replicated/Replicas") {
                *replicas = json!(replicas.as_u64().unwrap_or_default().min(3));
            }
            let id = service["ID"].as_str().unwrap_or_default();
            let path = format!("/services/{id}/update?version={}", service["Version"]["Index"]);
            if self.request("settle", "POST", &path, Some(&spec)).await.is_none() {
                return false;
            }
        }
        true
    }

    /// Removes all services.
    pub(crate) async fn clear(self) {
        loop {
            let services = self.request("services", "GET", "/services", None).await;
            let Some(services) = services else {
                self.env.clock.sleep(Duration::from_millis(500)).await;
                continue;
            };
            let all = services.as_array().unwrap();
            if all.is_empty() {
                break;
            }
            for service in all {
                let id = service["ID"].as_str().unwrap_or_default();
                self.request("remove", "DELETE", &format!("/services/{id}"), None).await;
            }
            self.env.clock.sleep(Duration::from_millis(500)).await;
        }
        self.stats.lock().unwrap().is_cleared = true;
    }
}

fn policy(rng: &mut Rng) -> Value {
    let parallelism = rng.between(1, 3);
    let action = ["pause", "continue", "rollback"][rng.index(3)];
    let order = ["stop-first", "start-first"][rng.index(2)];
    json!({
        "Parallelism": parallelism,
        "Monitor": 1_000_000_000,
        "FailureAction": action,
        "Order": order,
    })
}
