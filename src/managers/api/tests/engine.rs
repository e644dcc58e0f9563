//! Tests of requests that are forwarded to the local engine, with a mock engine.

use serde_json::json;
use swarm_domain::text::url::escape;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixListener;

use super::*;

/// The oldest and the newest API version that the mock engine supports.
type Range = (&'static str, &'static str);

/// A mock engine that serves one request per connection: JSON by path, or a raw echo after an upgrade.
async fn mock_engine(
    listener: UnixListener,
    scope: AsyncTaskScope,
    seen: Arc<Mutex<Vec<String>>>,
    (min, max): Range,
) {
    while let Ok((mut stream, _)) = listener.accept().await {
        let seen = Arc::clone(&seen);
        scope.spawn("engine", async move {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                let Ok(byte) = stream.read_u8().await else { return };
                head.push(byte);
            }
            let head = String::from_utf8(head).unwrap();
            let line = head.lines().next().unwrap().to_owned();
            seen.lock().push(line.clone());
            let path = line.split(' ').nth(1).unwrap();
            if head.to_lowercase().contains("upgrade: tcp") {
                let response = "HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n";
                stream.write_all(response.as_bytes()).await.unwrap();
                let (mut reader, mut writer) = stream.split();
                tokio::io::copy(&mut reader, &mut writer).await.ok();
                return;
            }
            let body = match path.split('?').next().unwrap() {
                "/version" => json!({"ApiVersion": max, "MinAPIVersion": min, "Version": "28",
                    "Components": [{"Name": "Engine", "Details": {"ApiVersion": max}}]}),
                "/v1.44/info" => json!({"Name": "vm", "NCPU": 2, "Swarm": {"LocalNodeState": "inactive"}}),
                "/v1.44/networks" => json!([{"Name": "bridge", "Id": "b", "Scope": "local"},
                    {"Name": "ingress", "Id": "i", "Scope": "swarm"}]),
                other if other.ends_with("/networks/f00d") => json!({"Name": "host", "Id": "f00d"}),
                other if other.ends_with("/networks/back") => json!({"Name": "back", "Id": "cafe"}),
                other if other.ends_with("/events") => {
                    send_event(&mut stream, path).await;
                    return;
                }
                other if other.ends_with("/system/df") => json!({"Volumes": [
                    {"Name": "data", "UsageData": {"RefCount": 0, "Size": 7}},
                    {"Name": "0f".repeat(32), "UsageData": {"RefCount": 0, "Size": 5}},
                ]}),
                other if other.ends_with("/images/postgres/json") => {
                    json!({"Config": {"Volumes": {"/var/lib/postgresql/data": {}}}})
                }
                other if other.ends_with("/exec") => json!({"Id": "created"}),
                other if other.starts_with("/exec/") && other.ends_with("/json") => {
                    json!({"ExitCode": 0, "OpenStdout": !other.contains("detached")})
                }
                other => json!({ "path": other }),
            };
            let body = body.to_string();
            let response = format!(
                "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            stream.write_all(response.as_bytes()).await.unwrap();
        });
    }
}

/// Sends a stream of one event, a little after the head. The stream ends if the request has an end.
async fn send_event(stream: &mut UnixStream, path: &str) {
    let head = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    Env::system().clock.sleep(Duration::from_millis(20)).await;
    let line = json!({"Type": "container", "Action": "start"});
    let text = format!("{line}\n");
    let chunk = format!("{:x}\r\n{text}\r\n", text.len());
    stream.write_all(chunk.as_bytes()).await.unwrap();
    if path.contains("until=") {
        stream.write_all(b"0\r\n\r\n").await.unwrap();
    } else {
        std::future::pending::<()>().await;
    }
}

pub(super) async fn with_engine() -> (TestApi, Arc<Mutex<Vec<String>>>) {
    with_engine_of(("1.44", "1.50")).await
}

async fn with_engine_of(range: Range) -> (TestApi, Arc<Mutex<Vec<String>>>) {
    let api = TestApi::manager().await;
    let listener = UnixListener::bind(api.folder.path().join("engine.sock")).unwrap();
    let seen = Arc::default();
    let engine = mock_engine(listener, api.scope.clone(), Arc::clone(&seen), range);
    api.scope.spawn("engines", engine);
    (api, seen)
}

#[tokio::test]
async fn other_paths_are_forwarded_in_a_version_that_the_engine_supports() {
    let (api, seen) = with_engine().await;
    let response = api.get("/v1.41/containers/json?all=1").await;
    assert_eq!(response.json(), json!({ "path": "/v1.44/containers/json" }));
    assert_eq!(response.headers.get("api-version").unwrap(), "1.50");
    assert_eq!(api.get("/images/json").await.json(), json!({ "path": "/images/json" }));
    let asked = seen.lock().clone();
    assert_eq!(asked[1], "GET /v1.44/containers/json?all=1 HTTP/1.1", "{asked:?}");
    let response = api.get("/v1.41/distribution/a/b:c/json").await;
    assert_eq!(response.json(), json!({ "path": "/v1.44/distribution/a/b:c/json" }));
}

#[tokio::test]
async fn the_newer_version_is_announced_and_every_engine_gets_its_own() {
    for (range, builder, asked) in [
        (("1.12", "1.41"), "1", "1.41"),
        (("1.24", "1.43"), "2", "1.43"),
        (("1.44", "1.52"), "2", "1.44"),
    ] {
        let (api, seen) = with_engine_of(range).await;
        let ping = api.get("/_ping").await;
        let announced = range.1.max("1.44");
        assert_eq!(ping.headers.get("api-version").unwrap(), announced, "{range:?}");
        assert_eq!(ping.headers.get("builder-version").unwrap(), builder, "{range:?}");
        let version = api.get("/version").await.json();
        assert_eq!(
            (&version["ApiVersion"], &version["MinAPIVersion"]),
            (&json!(announced), &json!("1.24"))
        );
        let path = format!("/v{asked}/containers/json");
        assert_eq!(api.get("/v1.44/containers/json").await.json(), json!({ "path": path }));
        // In older versions pruning means all volumes, in newer ones those without names.
        let last = || seen.lock().last().unwrap().clone();
        let all = escape(&json!({ "all": {"true": true} }).to_string());
        api.post(&format!("/v1.44/volumes/prune?filters={all}"), &json!({})).await;
        assert_eq!(last().contains(&all), asked != "1.41", "{}", last());
        api.post("/v1.41/volumes/prune", &json!({})).await;
        assert_eq!(last().contains(&all), asked == "1.44", "{}", last());
        let spared = api.post("/v1.44/volumes/prune", &json!({})).await;
        if asked == "1.41" {
            let removed = "DELETE /v1.41/volumes/0f";
            assert!(last().starts_with(removed), "{}", last());
            assert_eq!(spared.json()["VolumesDeleted"].as_array().unwrap().len(), 1);
            assert_eq!(spared.json()["SpaceReclaimed"], 5);
        }
    }
}

#[tokio::test]
async fn settings_of_newer_versions_are_not_dropped() {
    let (api, _) = with_engine_of(("1.12", "1.41")).await;
    assert_eq!(api.get("/v1.51/services").await.status, StatusCode::OK);
    let refused = api.post("/v1.51/containers/create", &json!({"Image": "a"})).await;
    assert!(refused.message().ends_with("Maximum supported API version is 1.44"), "{refused:?}");
    let network =
        |has_ipv4: bool| json!({"Name": "n", "Driver": "overlay", "EnableIPv4": has_ipv4});
    assert!(
        api.post("/v1.48/networks/create", &network(false)).await.message().contains("EnableIPv4")
    );
    assert_eq!(
        api.post("/v1.48/networks/create", &network(true)).await.status,
        StatusCode::CREATED
    );
}

#[tokio::test]
async fn no_spelling_of_a_path_reaches_the_swarm_mode_of_the_engine() {
    let (api, seen) = with_engine().await;
    for prefix in ["", "/v1.44", "/v1.44.0", "/v1.44/v1.44", "/v1.44/", "/%761.44"] {
        for path in [
            "swarm/%69nit",
            "%73warm/join",
            "swarm%2Fleave",
            "swarm/unlock/",
            "services/create",
            "nodes/a/update",
        ] {
            let response = api.post(&format!("{prefix}/{path}"), &json!({})).await;
            assert!(!response.status.is_success(), "{prefix}/{path}");
        }
    }
    let seen = seen.lock().clone();
    assert!(!seen.iter().any(|it| it.starts_with("POST")), "{seen:?}");
}

#[tokio::test]
async fn a_stopping_daemon_finishes_a_change_and_refuses_the_next() {
    let api = TestApi::manager().await;
    let engine = UnixListener::bind(api.folder.path().join("engine.sock")).unwrap();
    let stop = async {
        let (mut stream, _) = engine.accept().await.unwrap();
        stream.read_u8().await.unwrap();
        let mut drain = Box::pin(api.handle.as_ref().unwrap().drain(Duration::from_secs(600)));
        assert!(Env::system().clock.timeout(Duration::from_millis(300), &mut drain).await.is_err());
        assert!(api.delete("/images/b").await.message().contains("has changed nothing"));
        stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
        drain.await;
    };
    assert_eq!(tokio::join!(api.delete("/images/a"), stop).0.status, StatusCode::NO_CONTENT);
}

#[tokio::test]
async fn an_older_engine_connects_a_container_to_one_network_after_the_other() {
    let (api, seen) = with_engine_of(("1.12", "1.41")).await;
    let networks = json!({"bridge": {}, "other": {}});
    let body = json!({"Image": "a", "NetworkingConfig": {"EndpointsConfig": networks}});
    let created = api.post("/v1.44/containers/create", &body).await;
    assert_eq!(created.json()["path"], "/v1.41/containers/create");
    let asked = seen.lock().clone();
    assert_eq!(asked.last().unwrap(), "POST /v1.41/networks/other/connect HTTP/1.1");
    let interval = json!({"Image": "a", "Healthcheck": {"StartInterval": 7}});
    let refused = api.post("/v1.44/containers/create", &interval).await;
    assert!(refused.message().contains("requires API version 1.44"), "{refused:?}");
}

#[tokio::test]
async fn a_network_of_the_engine_s_may_be_named_by_its_id() {
    let (api, _) = with_engine().await;
    let mut body = sample("POST services/create (docker CLI 28)");
    body["TaskTemplate"]["Networks"] = json!([{"Target": "f00d"}]);
    let refused = api.post("/services/create", &body).await;
    assert!(refused.message().contains("swarm policy allow host-network"), "{refused:?}");
    body["TaskTemplate"]["Networks"] = json!([{"Target": "beef"}]);
    let refused = api.post("/services/create", &body).await;
    assert!(refused.message().contains("network beef not found"), "{refused:?}");
    body["TaskTemplate"]["Networks"] = json!([{"Target": "back"}]);
    let refused = api.post("/services/create", &body).await;
    assert_eq!(refused.status, StatusCode::FORBIDDEN);
    assert!(refused.message().starts_with("The network back cannot be used with services."));
}

#[tokio::test]
async fn prune_keeps_the_bridges_of_cluster_networks() {
    let (api, seen) = with_engine().await;
    let pruned = async |query: &str| {
        let response = api.post(&format!("/v1.44/networks/prune{query}"), &json!({})).await;
        assert_eq!(response.json(), json!({ "path": "/v1.44/networks/prune" }));
        let line = seen.lock().last().unwrap().clone();
        let query = line.split([' ', '?']).nth(2).unwrap().to_owned();
        let filters =
            crate::protocol::extract::QueryParams::parse(&query).get("filters").unwrap().to_owned();
        serde_json::from_str::<Value>(&filters).unwrap()
    };
    let ours = json!({ "com.docker.swarm.network.id": true });
    assert_eq!(pruned("").await, json!({ "label!": ours }));
    let until = "?filters=%7B%22until%22%3A%5B%221h%22%5D%7D";
    assert_eq!(pruned(until).await, json!({ "until": {"1h": true}, "label!": ours }));
    let own = "?filters=%7B%22label%21%22%3A%7B%22keep%22%3Atrue%7D%7D";
    assert_eq!(pruned(own).await, json!({ "label!": {"keep": true} }), "an exception stays whole");
}

#[tokio::test]
async fn merged_responses_include_engine_and_cluster() {
    let (api, _) = with_engine().await;
    let info = api.get("/info").await.json();
    assert_eq!((&info["NCPU"], &info["Swarm"]["LocalNodeState"]), (&json!(2), &json!("active")));
    let version = api.get("/version").await.json();
    assert_eq!((&version["Version"], &version["ApiVersion"]), (&json!("28"), &json!("1.50")));
    assert_eq!(version["Components"][0]["Details"]["ApiVersion"], "1.50");
    let networks = api.get("/networks").await.json();
    let names: Vec<_> = networks.as_array().unwrap().iter().map(|it| &it["Name"]).collect();
    assert_eq!(names, ["bridge", "default"], "the engine's own swarm is none of ours");
    assert_eq!(api.get("/networks/default").await.json()["Scope"], "swarm");
    let host = api.get("/v1.41/networks/host?scope=swarm").await.json();
    assert_eq!(host["Id"], "host");
    let local = api.get("/v1.41/networks/bridge").await.json();
    assert_eq!(local, json!({ "path": "/v1.44/networks/bridge" }));
    let overlay = json!({"Name": "n", "Driver": "overlay"});
    let response = api.post("/networks/create", &overlay).await;
    assert_eq!(response.status, StatusCode::CREATED);
    let response = api.post("/networks/create", &json!({"Name": "n", "Driver": "bridge"})).await;
    assert_eq!(response.status, StatusCode::CONFLICT);
    let response = api.post("/networks/create", &json!({"Name": "m", "Driver": "bridge"})).await;
    assert_eq!(response.json(), json!({ "path": "/networks/create" }));
    assert_eq!(api.delete("/networks/default").await.status, StatusCode::BAD_REQUEST);
}

#[tokio::test]
async fn raw_connections_are_joined_in_both_directions() {
    let (api, _) = with_engine().await;
    let request = Request::post("/v1.41/containers/x/attach?stream=1")
        .header("connection", "Upgrade")
        .header("upgrade", "tcp")
        .body(Body::empty())
        .unwrap();
    let response = api.send(request).await;
    assert_eq!(response.status(), StatusCode::SWITCHING_PROTOCOLS);
    assert_eq!(response.headers().get("upgrade").unwrap(), "tcp");
    let mut raw = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
    raw.write_all(b"hello").await.unwrap();
    let mut back = [0; 5];
    raw.read_exact(&mut back).await.unwrap();
    assert_eq!(&back, b"hello");
    raw.shutdown().await.unwrap();
    assert_eq!(raw.read(&mut back).await.unwrap(), 0, "the end goes through, too");
}

#[tokio::test]
async fn missing_engine_is_reported_in_the_response() {
    let api = TestApi::manager().await;
    let response = api.get("/v1.41/containers/json").await;
    assert_eq!(response.status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(
        response.message().starts_with("there is no Docker Engine at "),
        "{}",
        response.message()
    );
    assert_eq!(api.get("/services").await.status, StatusCode::OK);
    let info = api.get("/info").await.json();
    assert!(info["Warnings"][0].as_str().unwrap().contains("no Docker Engine"));
}

#[tokio::test]
async fn events_of_the_engine_and_of_the_cluster_come_in_one_stream() {
    let (api, _) = with_engine().await;
    let request = Request::get("/v1.41/events").body(Body::empty()).unwrap();
    let mut body = api.send(request).await.into_body();
    let mut text = String::new();
    let mut created = false;
    while !(text.contains("\"container\"") && text.contains("\"service\"")) {
        let frame = http_body_util::BodyExt::frame(&mut body).await.unwrap().unwrap();
        text.push_str(std::str::from_utf8(&frame.into_data().unwrap()).unwrap());
        if !created {
            api.web().await;
            created = true;
        }
    }
    assert!(text.lines().all(|line| serde_json::from_str::<Value>(line).is_ok()), "{text}");
}

#[tokio::test]
async fn past_events_of_the_engine_are_read_to_their_end_in_the_client_s_version() {
    for (range, asked) in [(("1.12", "1.41"), "1.41"), (("1.44", "1.52"), "1.44")] {
        let (api, seen) = with_engine_of(range).await;
        let response = api.get("/v1.42/events?since=1&until=2").await;
        assert_eq!(response.json()["Type"], "container", "{range:?}");
        let line = format!("GET /v{asked}/events?since=1&until=2 HTTP/1.1");
        assert_eq!(seen.lock().last(), Some(&line));
    }
}

#[tokio::test]
async fn an_exit_code_is_refused_for_output_that_an_earlier_process_relayed() {
    let (api, _) = with_engine().await;
    let created = api.request(Method::POST, "/containers/tool/exec", Body::empty()).await;
    assert_eq!(created.json()["Id"], "created");
    for id in ["created", "detached"] {
        assert_eq!(api.get(&format!("/exec/{id}/json")).await.json()["ExitCode"], 0, "{id}");
    }
    let earlier = api.get("/exec/earlier/json").await;
    assert_eq!(earlier.status, StatusCode::BAD_GATEWAY);
    assert!(earlier.message().contains("the swarm daemon has restarted"), "{earlier:?}");
}

#[tokio::test]
async fn a_volume_of_the_image_below_a_mount_is_a_warning_and_an_alarm() {
    let (api, _) = with_engine().await;
    let spec = |name: &str, image: &str| {
        let mount = json!({"Type": "volume", "Source": name, "Target": "/var/lib/postgresql"});
        json!({"Name": name, "TaskTemplate": {"ContainerSpec": {"Image": image, "Mounts": [mount]}}})
    };
    let warns = |shown: &Value| shown.to_string().contains("data in /var/lib/postgresql/data");
    assert!(warns(&api.post("/services/create", &spec("here", "postgres")).await.json()));
    let far = spec("far", "built-on-a-worker");
    assert!(!warns(&api.post("/services/create", &far).await.json()));
    let mut worker = node(2, Role::Worker);
    let reported = ("built-on-a-worker".to_owned(), ["/var/lib/postgresql/data".to_owned()].into());
    worker.description.as_mut().unwrap().image_volumes.extend([reported]);
    put(&api.store(), vec![Object::Node(Arc::new(worker))]).await;
    let alarm = &api.get("/x/v1/status").await.json()["Alarms"][0];
    assert_eq!((&alarm["Name"], &alarm["Subject"]), (&json!("image-volume"), &json!("far")));
    let shown = api.get("/services/far").await.json();
    assert!(warns(&shown["Warnings"]));
    let update = format!("/services/far/update?version={}", shown["Version"]["Index"]);
    assert!(warns(&api.post(&update, &far).await.json()["Warnings"]));
}
