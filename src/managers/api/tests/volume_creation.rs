//! Tests of `POST /x/v1/volumes/{name}/create`, with a mock engine on the manager.

use serde_json::json;
use swarm_domain::VolumeClaim;
use swarm_domain::volume::claim::VolumeExistenceCertainty;
use swarm_domain::volume::{ReportedVolume, options_digest};
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixListener;

use super::*;

/// Starts a manager whose engine confirms every request to create a volume, and returns it with those requests.
async fn manager_with_engine() -> (TestApi, Arc<Mutex<Vec<Value>>>) {
    let api = TestApi::manager().await;
    let listener = UnixListener::bind(api.folder.path().join("engine.sock")).unwrap();
    let requests = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&requests);
    api.scope.spawn("engine", async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                let Ok(byte) = stream.read_u8().await else { break };
                head.push(byte);
            }
            if !head.starts_with(b"POST /volumes/create ") {
                continue;
            }
            let mut body = Vec::new();
            let request = loop {
                body.push(stream.read_u8().await.unwrap());
                if let Ok(request) = serde_json::from_slice::<Value>(&body) {
                    break request;
                }
            };
            let volume =
                json!({"Options": request["DriverOpts"], "Labels": request["Labels"]}).to_string();
            seen.lock().push(request);
            let response =
                format!("HTTP/1.1 201 Created\r\nContent-Length: {}\r\n\r\n{volume}", volume.len());
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    (api, requests)
}

async fn create(api: &TestApi, name: &str, body: Value) -> TestResponse {
    api.post(&format!("/x/v1/volumes/{name}/create"), &body).await
}

/// Adds the worker `vm2`, which reports the given volume.
async fn add_worker(api: &TestApi, volume: ReportedVolume, reachability: Reachability) -> Node {
    let mut worker = node(2, Role::Worker);
    worker.description.as_mut().unwrap().volumes.push(volume);
    worker.status.reachability = reachability;
    put(&api.store(), vec![Object::Node(Arc::new(worker.clone()))]).await;
    worker
}

fn plain(name: &str) -> ReportedVolume {
    let options = options_digest("local", &swarm_domain::Labels::new());
    ReportedVolume { name: name.to_owned(), options, ..ReportedVolume::default() }
}

fn nfs() -> Value {
    json!({"DriverOpts": {"type": "nfs", "o": "addr=192.0.2.7", "device": ":/files"}})
}

#[tokio::test]
async fn only_a_chosen_node_gets_a_claim_and_repeating_changes_nothing() {
    let (api, requests) = manager_with_engine().await;
    add_worker(&api, plain("other"), Reachability::Reachable).await;
    let anywhere = create(&api, "data", json!({})).await.json();
    assert_eq!(anywhere["Nodes"], json!(["vm"]));
    assert!(anywhere["Warnings"][0].as_str().unwrap().contains("may start on another node"));
    assert_eq!(api.store().view().claims.len(), 0);
    for body in [json!({"Node": "vm"}), json!({"Node": "vm"}), json!({})] {
        assert_eq!(
            create(&api, "data", body).await.json(),
            json!({"Nodes": ["vm"], "Warnings": []})
        );
    }
    assert_eq!((api.store().view().claims.len(), requests.lock().len()), (1, 2));
    let listed = api.get("/x/v1/volumes?volume=vm/data").await.json();
    assert_eq!((&listed["Services"], &listed["Standing"]), (&json!([]), &json!("current")));
    let second = create(&api, "data", json!({"Node": "vm2"})).await.message();
    assert!(second.contains("swarm volume move vm/data vm2"), "{second}");
}

#[tokio::test]
async fn existing_or_lost_data_is_never_replaced_by_an_empty_volume() {
    let (api, requests) = manager_with_engine().await;
    let worker = add_worker(&api, plain("old"), Reachability::Reachable).await;
    let claim = VolumeClaim::new(
        swarm_domain::ClaimId::from_bytes(id(50)),
        ("db", Slot::Number(1)),
        "lost",
        &worker,
    );
    let claim = VolumeClaim { presence: VolumeExistenceCertainty::Reported, ..claim };
    put(&api.store(), vec![Object::Claim(Arc::new(claim))]).await;
    for (name, body, reason) in [
        ("old", json!({"Node": "vm"}), "already exists on vm2"),
        ("old", nfs(), "other options"),
        ("lost", json!({}), "swarm volume detach vm2/lost"),
        ("lost", json!({"Node": "vm2"}), "swarm volume detach vm2/lost"),
        ("new", json!({"Node": "vm9"}), "vm9"),
        ("-new", json!({}), "invalid volume name"),
        ("new", json!({"Labels": {"swarm.backup.to": "/mnt"}}), "volume-label=swarm.backup.to"),
    ] {
        let message = create(&api, name, body).await.message();
        assert!(message.contains(reason), "{name}: {message}");
    }
    assert_eq!(requests.lock().len(), 0);
}

#[tokio::test]
async fn a_share_is_created_on_all_nodes_and_a_node_that_is_down_is_an_error() {
    let (api, requests) = manager_with_engine().await;
    add_worker(&api, plain("other"), Reachability::Unreachable).await;
    let message = create(&api, "files", nfs()).await.message();
    assert!(
        message.starts_with("cannot create volume files on vm2: the node is down; "),
        "{message}"
    );
    assert_eq!(requests.lock()[0]["DriverOpts"], nfs()["DriverOpts"]);
}

#[tokio::test]
async fn the_policy_and_the_callers_role_limit_the_volume() {
    let (api, requests) = manager_with_engine().await;
    let spec =
        ClusterSpec { policy: Some(swarm_domain::SpecPolicy::default()), ..ClusterSpec::default() };
    put(&api.store(), vec![Object::Cluster(Arc::new(cluster(spec)))]).await;
    let bind = |path| json!({"DriverOpts": {"type": "none", "o": "bind", "device": path}});
    let refused = create(&api, "etc", bind("/etc")).await.message();
    assert!(refused.contains("swarm policy allow bind-mount=/etc"), "{refused}");
    assert_eq!(create(&api, "srv", bind("/srv/files")).await.status, StatusCode::OK);
    let anna = api.account("anna", json!({"Role": "deployer", "Stack": "shop"})).await;
    for (name, body, status) in [
        ("shop_data", json!({"Node": "vm", "Labels": {"team": "a"}}), StatusCode::OK),
        ("blog_data", json!({}), StatusCode::FORBIDDEN),
        ("shop_files", bind("/srv/files"), StatusCode::FORBIDDEN),
        ("shop_plugin", json!({"Driver": "sshfs"}), StatusCode::FORBIDDEN),
    ] {
        let path = format!("/x/v1/volumes/{name}/create");
        let response = api.remote_request(&anna, Method::POST, &path, &body).await;
        assert_eq!(response.status, status, "{name}: {response:?}");
    }
    assert_eq!(requests.lock().len(), 2);
}
