//! Tests of long-running volume operations as the dashboard uses them: their records, their audit records, and downloads.

use hyper::body::Incoming;
use prost::Message as _;
use serde_json::json;
use swarm_dispatcher::SimulatedSession;
use swarm_domain::access::audit::AuditEvent;
use swarm_transport::Tunnel;
use swarm_wire::node::DumpOutput;

use super::*;

const VOLUME: &str = "/x/v1/volumes/shop_db";
const BACKUP: &str = "node=vm&file=s3://backups/shop_db-2026-12-21T030000Z.dump.zst";

/// Returns a manager, and the session of its agent.
async fn with_agent() -> (TestApi, SimulatedSession) {
    let api = TestApi::manager().await;
    let dispatcher = Dispatcher::simulated(&api.control.env, &api.store(), &api.scope);
    let agent = SimulatedSession::connect(&dispatcher.tunnels(), NodeId::from_bytes(id(1)));
    api.dispatcher.send_replace(Some(dispatcher));
    (api, agent)
}

/// Accepts the manager's next request, and sends the beginning of a dump.
async fn begin_dump(agent: &mut SimulatedSession) -> Tunnel {
    let (_, tunnel) = agent.next().await.unwrap();
    let output = DumpOutput { data: Bytes::from_static(b"rows"), is_stderr: false };
    tunnel.to.send(Bytes::new()).await.unwrap();
    tunnel.to.send(output.encode_to_vec().into()).await.unwrap();
    tunnel
}

async fn remote(
    api: &TestApi,
    method: Method,
    path: &str,
    headers: &[(&str, &str)],
) -> http::Response<Incoming> {
    let request = Request::builder().method(method).uri(path).header("host", "docker");
    let request = headers.iter().fold(request, |it, (name, value)| it.header(*name, *value));
    let (mut sender, _connection) = api.connect_remote(None).await;
    sender.send_request(request.body(Body::empty()).unwrap()).await.unwrap()
}

async fn content(response: http::Response<Incoming>) -> Result<Bytes, axum::Error> {
    axum::body::to_bytes(Body::new(response.into_body()), usize::MAX).await
}

/// Starts a download, and returns the path with its ticket.
async fn download_link(api: &TestApi, headers: &[(&str, &str)]) -> String {
    let path = format!("{VOLUME}/download?detach=1&{BACKUP}");
    let started = content(remote(api, Method::POST, &path, headers).await).await.unwrap();
    let started: Value = serde_json::from_slice(&started).unwrap();
    format!(
        "{VOLUME}/download/{}",
        started["Ticket"].as_str().unwrap_or_else(|| panic!("{started}"))
    )
}

/// Waits until the audit log has this many records about volumes, and returns them.
async fn audited(api: &TestApi, count: usize) -> Vec<String> {
    let clock = &api.control.env.clock;
    let found = async {
        loop {
            let view = api.store().view();
            let events = view.audit.values().map(|it| AuditEvent::read(&it.text));
            let events = events.filter(|it| it.what == "volume" && it.result != "refused");
            let lines: Vec<_> = events.map(|it| [it.who, it.action, it.result].join(" ")).collect();
            if lines.len() >= count {
                return lines;
            }
            clock.sleep(Duration::from_millis(10)).await;
        }
    };
    clock.timeout(Duration::from_secs(60), found).await.unwrap()
}

async fn operations(api: &TestApi, token: &str) -> TestResponse {
    api.remote_request(token, Method::GET, &format!("{VOLUME}/operations"), &Value::Null).await
}

#[tokio::test]
async fn download_ticket_works_once_and_only_with_the_cookie_of_its_session() {
    let (api, mut agent) = with_agent().await;
    let anna = api.account("anna", json!({"Role": "admin"})).await;
    let ben = api.account("ben", json!({"Role": "admin"})).await;
    let (cookie, secret) = api.log_in_browser(&anna).await;
    let (other_cookie, _) = api.log_in_browser(&anna).await;
    let (cookie, origin) = (("cookie", cookie.as_str()), ("origin", "https://docker"));
    let start = format!("{VOLUME}/download?detach=1&{BACKUP}");
    assert_eq!(remote(&api, Method::POST, &start, &[cookie, origin]).await.status(), 401);

    let link = download_link(&api, &[cookie, origin, ("x-swarm-page", &secret)]).await;
    let tunnel = begin_dump(&mut agent).await;
    tunnel.to.end().await.unwrap();
    for (path, headers, status) in [
        (link.clone(), vec![], 401),
        (link.clone(), vec![("cookie", other_cookie.as_str())], 401),
        (link.clone(), vec![cookie, ("sec-fetch-site", "same-site")], 403),
        (link.clone(), vec![("authorization", ben.as_str())], 404),
        (link.replace("shop_db", "blog_db"), vec![cookie], 404),
        (format!("{link}x"), vec![cookie], 401),
    ] {
        assert_eq!(
            remote(&api, Method::GET, &path, &headers).await.status(),
            status,
            "{headers:?}"
        );
    }
    assert_eq!(operations(&api, &ben).await.json()[0]["Ended"], Value::Null, "nobody has read it");

    let file = remote(&api, Method::GET, &link, &[cookie]).await;
    let disposition = file.headers()["content-disposition"].to_str().unwrap();
    assert!(disposition.ends_with("shop_db-2026-12-21T030000Z.dump"), "{disposition}");
    assert_eq!(content(file).await.unwrap(), "rows");
    assert_eq!(remote(&api, Method::GET, &link, &[cookie]).await.status(), 401);
    assert_eq!(audited(&api, 2).await, ["anna download begun", "anna download done"]);
}

#[tokio::test]
async fn download_fails_if_the_node_or_the_client_leaves_before_its_end() {
    for is_node_lost in [true, false] {
        let (api, mut agent) = with_agent().await;
        let anna = api.account("anna", json!({"Role": "admin"})).await;
        let headers = [("authorization", anna.as_str())];
        let link = download_link(&api, &headers).await;
        let tunnel = begin_dump(&mut agent).await;
        let file = remote(&api, Method::GET, &link, &headers).await;
        assert_eq!(file.status(), 200);
        if is_node_lost {
            drop(tunnel);
            content(file).await.unwrap_err();
        } else {
            drop(file);
        }
        assert_eq!(audited(&api, 2).await, ["anna download begun", "anna download failed"]);
        assert_eq!(operations(&api, &anna).await.json()[0]["Phase"], "failed");
    }
}

#[tokio::test]
async fn colleagues_see_a_failure_and_its_reason_only_if_they_may_read_what_it_quotes() {
    let (api, mut agent) = with_agent().await;
    let anna = api.account("anna", json!({"Role": "admin"})).await;
    let deployer = api.account("ben", json!({"Role": "deployer", "Stack": "shop"})).await;
    let viewer = api.account("cleo", json!({"Role": "viewer"})).await;
    let stranger = api.account("dan", json!({"Role": "deployer", "Stack": "blog"})).await;
    for (round, request, expected) in
        [(1, "download?", [true, true, false]), (2, "load?command=psql&", [true, false, false])]
    {
        let path = format!("{VOLUME}/{request}detach=1&{BACKUP}");
        let started = api.remote_request(&anna, Method::POST, &path, &Value::Null).await;
        assert_eq!(started.status, StatusCode::ACCEPTED, "{started:?}");
        let (_, tunnel) = agent.next().await.unwrap();
        let running = &operations(&api, &viewer).await.json()[0];
        assert_eq!((&running["Id"], &running["Ended"]), (&started.json()["Id"], &Value::Null));
        tunnel.to.fail("bad row".to_owned()).await.unwrap();
        assert!(audited(&api, 2 * round).await.last().unwrap().ends_with(" failed"));
        for (token, sees_reason) in [&anna, &deployer, &viewer].into_iter().zip(expected) {
            let shown = &operations(&api, token).await.json()[0];
            assert_eq!([&shown["Account"], &shown["Phase"]], ["anna", "failed"]);
            assert_eq!(shown.to_string().contains("bad row"), sees_reason, "{shown}");
        }
    }
    assert_eq!(operations(&api, &stranger).await.status, StatusCode::FORBIDDEN);
}

#[tokio::test]
async fn ended_operations_never_displace_a_running_one() {
    let (api, mut agent) = with_agent().await;
    let path = format!("{VOLUME}/load?command=psql&detach=1&{BACKUP}");
    let running = api.post(&path, &Value::Null).await.json();
    let _open = begin_dump(&mut agent).await;
    for _ in 0..12 {
        api.post(&path, &Value::Null).await;
        begin_dump(&mut agent).await.to.end().await.unwrap();
    }
    audited(&api, 1 + 2 * 12).await;
    let listed = api.get(&format!("{VOLUME}/operations")).await.json();
    assert_eq!((listed.as_array().unwrap().len(), &listed[10]["Id"]), (11, &running["Id"]));
}

#[tokio::test]
async fn invalid_operation_is_audited_as_failed_and_a_dry_run_not_at_all() {
    let (api, _agent) = with_agent().await;
    let anna = api.account("anna", json!({"Role": "admin"})).await;
    for request in ["move?to=none&dry-run=1", "copy?to=none&dry-run=1"] {
        let path = format!("{VOLUME}/{request}");
        let refused = api.remote_request(&anna, Method::POST, &path, &Value::Null).await;
        assert_eq!(refused.status, StatusCode::NOT_FOUND);
    }
    assert_eq!(audited(&api, 2).await, ["anna copy begun", "anna copy failed"]);
}

#[tokio::test]
async fn each_refused_download_is_audited_with_its_file() {
    let (api, _agent) = with_agent().await;
    let anna = api.account("anna", json!({"Role": "deployer", "Stack": "shop"})).await;
    let files = ["blog_db", "wiki_db", "wiki_db"]
        .map(|it| format!("/mnt/{it}-2026-12-21T030000Z.dump.zst"));
    for file in &files {
        let path =
            format!("{VOLUME}/download?{BACKUP}").replace("file=", &format!("file={file}&x="));
        let refused = api.remote_request(&anna, Method::POST, &path, &Value::Null).await;
        assert_eq!(refused.status, StatusCode::FORBIDDEN);
    }
    let backups = |view: &swarm_state::View, result: &str| {
        let events = view.audit.values().map(|it| AuditEvent::read(&it.text));
        let mut named = Vec::from_iter(
            events.filter(|it| it.result == result).filter_map(|mut it| it.values.remove("Backup")),
        );
        named.sort();
        named
    };
    let mut views = api.store().watch();
    let recorded =
        views.wait_for(|view| backups(view, "begun") == files && backups(view, "refused") == files);
    assert!(api.control.env.clock.timeout(Duration::from_secs(60), recorded).await.is_ok());
}
