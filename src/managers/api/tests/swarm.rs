//! Tests of creating, joining, leaving and changing a cluster.

use serde_json::json;

use super::*;

#[tokio::test]
async fn init_takes_what_the_cli_sends() {
    let api = TestApi::inactive().await;
    let response = api.post("/v1.41/swarm/init", &sample("POST swarm/init (CLI)")).await;
    assert_eq!(response.status, StatusCode::OK, "{}", response.message());
    assert_eq!(response.json(), json!(NodeId::from_bytes(id(1)).to_string()));
    let request = api.control.init.lock().clone().unwrap();
    assert_eq!(request.listen_addr, "0.0.0.0:2377");
    assert_eq!(request.advertise_addr, "10.77.0.1");
    assert_eq!(request.subnet_size, 24);
    assert_eq!(request.spec, ClusterSpec::default(), "Go's zeros mean the defaults");
    let again = api.post("/swarm/init", &json!({})).await;
    assert_eq!(again.status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(again.message().starts_with("This node is already part of a swarm."));
    let wrong = json!({"Spec": {"Name": "mine"}});
    let response = TestApi::inactive().await.post("/swarm/init", &wrong).await;
    assert_eq!(response.message(), "swarm spec must be named \"default\"");
}

#[tokio::test]
async fn force_new_cluster_applies_the_given_settings() {
    let api = TestApi::inactive().await;
    let mut body = sample("POST swarm/init (CLI)");
    body["ForceNewCluster"] = json!(true);
    body["AutoLockManagers"] = json!(true);
    body["Availability"] = json!("drain");
    body["Spec"]["Orchestration"]["TaskHistoryRetentionLimit"] = json!(2);
    let response = api.post("/v1.41/swarm/init", &body).await;
    assert_eq!(response.status, StatusCode::OK, "{}", response.message());
    let key = api.get("/swarm/unlockkey").await.json()["UnlockKey"].clone();
    assert!(key.as_str().unwrap().starts_with("SWMKEY-1-"), "{key}");
    assert_eq!(*api.control.followed.lock(), 1, "this manager is locked at once");
    let shown = api.get("/swarm").await.json();
    assert_eq!(shown["Spec"]["Orchestration"]["TaskHistoryRetentionLimit"], 2);
    assert_eq!(shown["Spec"]["CAConfig"], bench_default()["CAConfig"], "a default is no wish");
    assert_eq!(api.get("/nodes/vm").await.json()["Spec"]["Availability"], "drain");
}

fn bench_default() -> Value {
    serde_json::to_value(ClusterSpec::default()).unwrap()
}

#[tokio::test]
async fn join_and_leave_reach_the_daemon() {
    let api = TestApi::inactive().await;
    let body = json!({"ListenAddr": "0.0.0.0:2377", "AdvertiseAddr": "", "DataPathAddr": "",
        "RemoteAddrs": ["10.77.0.1:2377"], "JoinToken": "SWMTKN-1-x", "Availability": "drain"});
    assert_eq!(api.post("/v1.41/swarm/join", &body).await.status, StatusCode::OK);
    let request = api.control.join.lock().clone().unwrap();
    assert_eq!(request.token, "SWMTKN-1-x");
    assert_eq!(request.availability, swarm_domain::node::Availability::Drain);
    let info = api.get("/info").await.json();
    assert_eq!(info["Swarm"]["LocalNodeState"], "active");
    assert_eq!(info["Swarm"]["ControlAvailable"], false);
    assert_eq!(api.post("/swarm/leave", &json!({})).await.status, StatusCode::OK);
    assert_eq!(api.get("/info").await.json()["Swarm"]["LocalNodeState"], "inactive");

    let api = TestApi::manager().await;
    let refused = api.post("/swarm/leave", &json!({})).await;
    assert_eq!(refused.status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(refused.message().ends_with("Use `--force` to ignore this message. "));
    assert_eq!(api.post("/swarm/leave?force=1", &json!({})).await.status, StatusCode::OK);
}

#[tokio::test]
async fn the_spec_is_changed_and_tokens_are_rotated() {
    let api = TestApi::manager().await;
    let shown = api.get("/swarm").await.json();
    assert_eq!(shown["JoinTokens"]["Worker"], "SWMTKN-1-digest-worker1");
    let mut spec = shown["Spec"].clone();
    spec["Orchestration"]["TaskHistoryRetentionLimit"] = json!(3);
    spec["CAConfig"]["NodeCertExpiry"] = json!(2_592_000_000_000_000u64);
    let path = format!(
        "/v1.41/swarm/update?rotateManagerToken=false&rotateWorkerToken=true&version={}",
        shown["Version"]["Index"]
    );
    let response = api.post(&path, &spec).await;
    assert_eq!((response.status, response.bytes.len()), (StatusCode::OK, 0), "{response:?}");
    let changed = api.get("/swarm").await.json();
    assert_eq!(changed["Spec"], spec);
    assert_eq!(changed["JoinTokens"]["Worker"], "SWMTKN-1-digest-worker2");
    assert_eq!(changed["JoinTokens"]["Manager"], "SWMTKN-1-digest-manager1");
    let stale = api.post(&path, &shown["Spec"]).await;
    assert!(stale.message().ends_with("update out of sequence"));

    let update = format!("/swarm/update?version={}", changed["Version"]["Index"]);
    let refuse = async |pointer: &str, value: Value, status: u16, text: &str| {
        let mut wrong = changed["Spec"].clone();
        let (parent, member) = pointer.rsplit_once('/').unwrap();
        wrong.pointer_mut(parent).unwrap()[member] = value;
        let response = api.post(&update, &wrong).await;
        assert_eq!(response.status.as_u16(), status, "{pointer}");
        assert!(response.message().contains(text), "{}", response.message());
    };
    refuse("/CAConfig/SigningCACert", json!("x"), 400, "a custom root certificate").await;
    refuse("/CAConfig/NodeCertExpiry", json!(1), 400, "1h0m0s").await;
    refuse("/Name", json!("mine"), 400, "must be named").await;
    assert_eq!(api.get("/swarm/unlockkey").await.json(), json!({ "UnlockKey": "" }));
}

#[tokio::test]
async fn root_rotation_reports_its_progress() {
    let api = TestApi::manager().await;
    let store = api.store();
    let put = async |object| {
        let change = Change::Put { object, expect: Precondition::Present };
        store.propose(None, vec![change], Duration::from_secs(5)).await.unwrap();
    };
    let cluster = || (**store.view().cluster.as_ref().unwrap()).clone();
    let before = api.get("/swarm").await.json();
    assert_eq!(before["RootRotationInProgress"], false);
    assert!(before.get("DesiredRootDigest").is_none());
    let rotate = async |count: u64| {
        let shown = api.get("/swarm").await.json();
        let mut spec = shown["Spec"].clone();
        spec["CAConfig"]["ForceRotate"] = json!(count);
        let path = format!("/swarm/update?version={}", shown["Version"]["Index"]);
        assert_eq!(api.post(&path, &spec).await.status, StatusCode::OK);
        api.get("/swarm").await.json()
    };
    let during = rotate(1).await;
    assert_eq!(during["RootRotationInProgress"], true);
    assert_eq!(during["JoinTokens"], before["JoinTokens"], "until the switch");
    assert_eq!(during["DesiredRootDigest"].as_str().unwrap().len(), 7 + 64);
    let old = before["TLSInfo"]["TrustRoot"].as_str().unwrap();
    let both = during["TLSInfo"]["TrustRoot"].as_str().unwrap();
    assert!(both.starts_with(old.trim_end()) && both.len() > old.len(), "{both}");
    assert_ne!(during["TLSInfo"]["CertIssuerPublicKey"], before["TLSInfo"]["CertIssuerPublicKey"]);
    let whole = during.to_string();
    assert!(!whole.contains("next key") && !whole.contains("bmV4dCBrZXk"), "{whole}");
    let tls = async || api.get("/nodes").await.json()[0]["Description"]["TLSInfo"].clone();
    assert_eq!(tls().await, before["TLSInfo"]);
    let node = store.view().nodes.values().next().unwrap().id;
    let report = Change::ReportTrust { node, trust: 1 };
    store.propose(None, vec![report], Duration::from_secs(5)).await.unwrap();
    assert_eq!(tls().await, during["TLSInfo"]);

    // An update of other settings does not affect the rotation; another `ForceRotate` count
    // replaces the new root.
    let again = rotate(1).await;
    assert_eq!(again["TLSInfo"], during["TLSInfo"]);
    assert_eq!(cluster().trust.generation, 1);
    rotate(2).await;
    assert_eq!(cluster().trust.generation, 2);
    assert_eq!(tls().await, before["TLSInfo"], "what was confirmed does not count any more");
    let switched = Cluster {
        authority: cluster().issuer().clone(),
        trust: swarm_domain::cluster::TrustBundle { generation: 3, rotation: None },
        ..cluster()
    };
    put(Object::Cluster(Arc::new(switched))).await;
    let after = api.get("/swarm").await.json();
    assert_eq!(after["TLSInfo"]["CertIssuerPublicKey"], during["TLSInfo"]["CertIssuerPublicKey"]);
    assert!(tls().await.get("TrustRoot").is_none(), "it still trusts the old root besides");
}

#[tokio::test]
async fn unlock_key_is_shown_rotated_and_removed() {
    let api = TestApi::manager().await;
    let update = async |is_on: bool, flags: &str| {
        let shown = api.get("/swarm").await.json();
        let mut spec = shown["Spec"].clone();
        spec["EncryptionConfig"]["AutoLockManagers"] = json!(is_on);
        let path = format!("/swarm/update?version={}{flags}", shown["Version"]["Index"]);
        assert_eq!(api.post(&path, &spec).await.status, StatusCode::OK);
        api.get("/swarm/unlockkey").await.json()["UnlockKey"].as_str().unwrap().to_owned()
    };
    assert_eq!(update(false, "&rotateManagerUnlockKey=true").await, "", "nothing to rotate");
    let first = update(true, "").await;
    assert!(first.starts_with("SWMKEY-1-") && first.len() == 52, "{first}");
    assert_eq!(update(true, "&rotateManagerUnlockKey=false").await, first);
    let second = update(true, "&rotateManagerUnlockKey=true").await;
    assert!(second.starts_with("SWMKEY-1-") && second != first);
    assert_eq!(update(false, "").await, "");
    assert_eq!(*api.control.followed.lock(), 5, "the manager asked is locked at once");
    let whole = api.get("/swarm").await.json().to_string();
    assert!(!whole.contains("SWMKEY"), "only asked for is the key shown");
}

#[tokio::test]
async fn ping_version_and_health_always_respond() {
    let api = TestApi::inactive().await;
    for method in [Method::HEAD, Method::GET] {
        let response = api.request(method.clone(), "/_ping", "").await;
        assert_eq!(response.status, StatusCode::OK);
        let header = |name: &str| response.headers.get(name).unwrap().to_str().unwrap().to_owned();
        assert_eq!(header("api-version"), "1.44", "no engine has said otherwise");
        assert_eq!(header("ostype"), "linux");
        assert_eq!(header("docker-experimental"), "false");
        assert_eq!(header("swarm"), "inactive");
        assert!(header("server").starts_with("Docker/"));
        assert_eq!(response.bytes, if method == Method::GET { "OK" } else { "" });
    }
    let version = api.get("/version").await.json();
    assert_eq!(version["ApiVersion"], "1.44");
    assert_eq!(version["MinAPIVersion"], "1.24");
    assert_eq!(api.get("/healthz").await.status, StatusCode::OK);
    assert_eq!(api.get("/readyz").await.status, StatusCode::OK);
    let ping = TestApi::manager().await.get("/_ping").await;
    assert_eq!(ping.headers.get("swarm").unwrap(), "active/manager");
    *api.control.state.lock() =
        LocalNodeInfo { participation: LocalNodeState::Pending, ..active() };
    assert_eq!(api.get("/readyz").await.status, StatusCode::SERVICE_UNAVAILABLE);
}

#[tokio::test]
async fn backup_is_written_verified_and_restored() {
    let api = TestApi::manager().await;
    let passphrase = |text: &str| swarm_domain::text::base64::encode(text.as_bytes());
    let req = async |path: &str, secret: &str, body: Vec<u8>| {
        let request = Request::post(path).header("host", "docker");
        let request = request.header("x-swarm-passphrase", passphrase(secret));
        api.send_and_read(request.body(Body::from(body)).unwrap()).await
    };
    let none = api.post("/x/v1/backup", &json!({})).await;
    assert_eq!(none.status, StatusCode::BAD_REQUEST);
    assert!(none.message().contains("passphrase"), "{}", none.message());
    let short = req("/x/v1/backup", "short", Vec::new()).await;
    assert!(short.message().contains("at least 12"), "{}", short.message());
    let file = req("/v1.41/x/v1/backup", "correct horse battery", Vec::new()).await;
    assert_eq!(file.status, StatusCode::OK);
    let file = file.bytes.to_vec();
    assert!(swarm_raft::archive::summary(&file).is_ok());
    let wrong = req("/x/v1/restore", "incorrect horse battery", file.clone()).await;
    assert_eq!(wrong.status, StatusCode::BAD_REQUEST);
    assert!(wrong.message().contains("wrong passphrase"), "{}", wrong.message());
    let right = req("/x/v1/restore", "correct horse battery", file).await;
    assert_eq!(right.status, StatusCode::OK);

    let told = api.post("/x/v1/recover?dry-run=1", &json!({})).await.json();
    assert_eq!(told["RemovedManagers"][0]["Hostname"], "host-2");
    assert_eq!((&told["LastIndex"], &told["CommittedIndex"]), (&json!(41), &json!(40)));
    let refused = api.post("/x/v1/recover", &json!({})).await;
    assert_eq!(refused.status, StatusCode::SERVICE_UNAVAILABLE);
}
