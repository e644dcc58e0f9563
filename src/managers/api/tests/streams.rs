//! Tests of streamed events and logs.

use http_body_util::BodyExt;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixListener;

use super::*;

#[tokio::test]
async fn past_events_are_replayed() {
    let api = TestApi::manager().await;
    let web = api.web().await;
    let shown = api.get("/services/web").await.json();
    let mut spec = shown["Spec"].clone();
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = json!("busybox:2");
    spec["Mode"]["Replicated"]["Replicas"] = json!(4);
    let path = format!("/services/web/update?version={}", shown["Version"]["Index"]);
    assert_eq!(api.post(&path, &spec).await.status, StatusCode::OK);
    put(&api.store(), vec![Object::Task(Arc::new(running(&web, 1)))]).await;
    assert_eq!(api.delete("/services/web").await.status, StatusCode::OK);
    let mut drained = node(1, Role::Manager);
    drained.spec.availability = swarm_domain::node::Availability::Drain;
    put(&api.store(), vec![Object::Node(Arc::new(drained))]).await;

    let until = Env::system().clock.now().0 / 1_000_000_000 + 1;
    let filter = "%7B%22type%22%3A%5B%22service%22%2C%22node%22%5D%7D";
    let response = api.get(&format!("/events?since=1&until={until}&filters={filter}")).await;
    let lines: Vec<Value> = std::str::from_utf8(&response.bytes)
        .unwrap()
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let told: Vec<_> = lines.iter().map(|it| (&it["Type"], &it["Action"])).collect();
    let (service, changed) = (json!("service"), json!("node"));
    let (create, update, remove) = (json!("create"), json!("update"), json!("remove"));
    let expected =
        [(&service, &create), (&service, &update), (&service, &remove), (&changed, &update)];
    assert_eq!(told, expected, "{lines:#?}");
    let attributes = &lines[1]["Actor"]["Attributes"];
    let wanted = json!({"name": "web", "image.old": "busybox:latest", "image.new": "busybox:2",
        "replicas.old": "3", "replicas.new": "4"});
    assert_eq!(attributes, &wanted);
    assert_eq!(lines[3]["Actor"]["Attributes"]["availability.new"], "drain");
    assert_eq!(lines[0]["scope"], "swarm");
}

/// A mock engine that closes each connection after the response headers.
async fn dying(listener: UnixListener) {
    while let Ok((mut stream, _)) = listener.accept().await {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            let Ok(byte) = stream.read_u8().await else { break };
            head.push(byte);
        }
        stream.write_all(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n").await.ok();
    }
}

#[tokio::test]
async fn event_stream_ends_with_the_engine_stream_unless_there_was_none() {
    let api = TestApi::manager().await;
    let request = || Request::get("/events").body(Body::empty()).unwrap();
    let mut alone = api.send(request()).await.into_body();
    let listener = UnixListener::bind(api.folder.path().join("engine.sock")).unwrap();
    api.scope.spawn("engine", dying(listener));
    let both = api.send(request()).await.into_body().collect();
    let both = api.control.env.clock.timeout(Duration::from_secs(10), both).await;
    both.expect("who listens does not hear that the engine has gone").unwrap_err();
    let until = Request::get("/events?until=9999999999").body(Body::empty()).unwrap();
    api.send(until).await.into_body().collect().await.unwrap_err();
    api.web().await;
    let mut text = String::new();
    while !text.contains("\"service\"") {
        let frame = alone.frame().await.expect("it ended").unwrap().into_data().unwrap();
        text.push_str(std::str::from_utf8(&frame).unwrap());
    }
}

const INCOMPLETE: &str =
    "the logs are incomplete: the warnings above name the tasks whose output is missing";

fn item(web: &Service, number: u8, stream: LogStream, text: &'static str) -> LogItem {
    LogItem {
        container: String::new(),
        task: running(web, number).id,
        node: NodeId::from_bytes(id(1)),
        stream,
        at: Timestamp(1_795_241_615_736_396_488),
        data: Bytes::from_static(text.as_bytes()),
    }
}

fn frame(stream: u8, payload: &str) -> Vec<u8> {
    let mut frame = vec![stream, 0, 0, 0];
    frame.extend_from_slice(&u32::try_from(payload.len()).unwrap().to_be_bytes());
    frame.extend_from_slice(payload.as_bytes());
    frame
}

#[tokio::test]
async fn logs_are_framed_with_what_the_cli_needs() {
    let api = TestApi::manager().await;
    let web = api.web().await;
    put(&api.store(), vec![Object::Task(Arc::new(running(&web, 1)))]).await;
    api.logs.items.lock().extend([
        item(&web, 1, LogStream::Stdout, "hello\n"),
        item(&web, 1, LogStream::Stderr, "no newline"),
        item(&web, 1, LogStream::Warning, "node vm2 is down\n"),
    ]);
    let plain = api.get("/v1.41/services/web/logs?stdout=1&stderr=1&tail=7&since=5.5").await;
    let expected = [
        frame(1, "hello\n"),
        frame(2, "no newline"),
        frame(2, "\n"),
        frame(2, "warning: node vm2 is down\n"),
    ];
    assert_eq!(plain.bytes, [expected.concat(), frame(3, INCOMPLETE)].concat());
    let (tasks, options) = api.logs.asked.lock().pop().unwrap();
    assert_eq!(tasks, [running(&web, 1).id]);
    let since = Some(Timestamp(5_500_000_000));
    assert_eq!(options, ServiceLogOptions { tail: Some(7), since, ..ServiceLogOptions::default() });

    let path = "/v1.41/services/web/logs?stdout=1&details=1&timestamps=1";
    let full = api.get(path).await;
    let node = NodeId::from_bytes(id(1));
    let details = format!(
        "com.docker.swarm.node.id={node},com.docker.swarm.service.id={},com.docker.swarm.task.id={}",
        web.id, tasks[0]
    );
    let line = format!("2026-11-21T06:13:35.736396488Z {details} hello\n");
    assert!(full.bytes.starts_with(&frame(1, &line)), "{:?}", full.bytes);
    let kind =
        |response: &TestResponse| response.headers["content-type"].to_str().unwrap().to_owned();
    assert_eq!(kind(&full), "application/vnd.docker.raw-stream", "before 1.42 there is one word");
    let task = api.get(&format!("/tasks/{}/logs?stdout=1", tasks[0])).await;
    let newer = api.get("/v1.42/services/web/logs?stdout=1").await;
    for response in [&task, &newer] {
        assert_eq!(kind(response), "application/vnd.docker.multiplexed-stream");
    }
    assert!(task.bytes.starts_with(&frame(1, "hello\n")));
}

#[tokio::test]
async fn logs_come_in_the_order_of_time_over_all_tasks() {
    let api = TestApi::manager().await;
    let web = api.web().await;
    let tasks = (1..=3).map(|number| Object::Task(Arc::new(running(&web, number)))).collect();
    put(&api.store(), tasks).await;
    for (number, at, text) in
        [(1, 1, "a\n"), (1, 4, "d\n"), (2, 2, "b\n"), (2, 5, "e\n"), (3, 3, "c\n")]
    {
        let item = item(&web, number, LogStream::Stdout, text);
        api.logs.items.lock().push(LogItem { at: Timestamp(at), ..item });
    }
    let response = api.get("/services/web/logs?stdout=1").await;
    let expected = ["a\n", "b\n", "c\n", "d\n", "e\n"].map(|text| frame(1, text)).concat();
    assert_eq!(response.bytes, expected);
}

#[tokio::test]
async fn a_follower_of_a_service_follows_its_new_tasks() {
    let api = TestApi::manager().await;
    let web = api.web().await;
    put(&api.store(), vec![Object::Task(Arc::new(running(&web, 1)))]).await;
    let items =
        [item(&web, 1, LogStream::Stdout, "first\n"), item(&web, 2, LogStream::Stdout, "second\n")];
    api.logs.items.lock().extend(items);
    let request = Request::get("/services/web/logs?stdout=1&follow=1&tail=3");
    let mut body = api.send(request.body(Body::empty()).unwrap()).await.into_body();
    let next = async |body: &mut hyper::body::Incoming| {
        body.frame().await.unwrap().unwrap().into_data().unwrap()
    };
    assert_eq!(next(&mut body).await, frame(1, "first\n"));
    put(&api.store(), vec![Object::Task(Arc::new(running(&web, 2)))]).await;
    assert_eq!(next(&mut body).await, frame(1, "second\n"));
    let asked = api.logs.asked.lock().clone();
    assert_eq!(asked.len(), 2, "each task is subscribed once");
    assert_eq!(asked[1].1.tail, None, "a new task from its beginning");
}

#[tokio::test]
async fn following_unreadable_logs_warns_and_ends_the_stream() {
    let api = TestApi::manager().await;
    let web = api.web().await;
    put(&api.store(), vec![Object::Task(Arc::new(running(&web, 1)))]).await;
    let reason = "configured logging driver does not support reading\n";
    api.logs.items.lock().push(item(&web, 1, LogStream::Warning, reason));
    let following = api.get("/services/web/logs?stdout=1&follow=1");
    let response = api.control.env.clock.timeout(Duration::from_secs(10), following).await;
    let response = response.expect("it never ends");
    assert_eq!(
        response.bytes,
        [frame(2, &format!("warning: {reason}")), frame(3, INCOMPLETE)].concat()
    );
}

#[tokio::test]
async fn a_task_has_the_names_that_lists_show() {
    let api = TestApi::manager().await;
    let web = api.web().await;
    let (id_9, addresses) = (TaskId::from_bytes(id(9)), Vec::new());
    let older = Task { id: id_9, addresses, ..running(&web, 2) };
    let id_of = |task: &Task| task.id.to_string();
    let (first, second) = (running(&web, 1), running(&web, 2));
    put(&api.store(), vec![Object::Task(Arc::new(older.clone()))]).await;
    put(&api.store(), [&first, &second].map(|it| Object::Task(Arc::new(it.clone()))).into()).await;
    for (name, task) in [
        ("web.1".to_owned(), &first),
        ("web.2".to_owned(), &second),
        (format!("web.2.{}", older.id), &older),
        (id_of(&first), &first),
    ] {
        assert_eq!(api.get(&format!("/tasks/{name}")).await.json()["ID"], id_of(task), "{name}");
    }
    assert_eq!(api.get("/tasks/web.3").await.status, StatusCode::NOT_FOUND);
    assert_eq!(api.get("/tasks/web.1/logs?stdout=1").await.status, StatusCode::OK);
}

#[tokio::test]
async fn a_terminal_s_output_is_not_framed() {
    let api = TestApi::manager().await;
    let mut body = sample("POST services/create (docker CLI 28)");
    body["TaskTemplate"]["ContainerSpec"]["TTY"] = json!(true);
    assert_eq!(api.post("/services/create", &body).await.status, StatusCode::CREATED);
    let web = Arc::clone(api.store().view().service_named("web").unwrap());
    put(&api.store(), vec![Object::Task(Arc::new(running(&web, 1)))]).await;
    api.logs.items.lock().push(item(&web, 1, LogStream::Stdout, "raw\r\n"));
    let response = api.get("/services/web/logs?stdout=1").await;
    assert_eq!(response.bytes, "raw\r\n");
    assert_eq!(response.headers["content-type"], "application/vnd.docker.raw-stream");
    // Without frames, only an aborted response can say that output is missing.
    api.logs.items.lock().push(item(&web, 1, LogStream::Warning, "node vm2 is down"));
    let request = Request::get("/services/web/logs?stdout=1").body(Body::empty()).unwrap();
    api.send(request).await.into_body().collect().await.unwrap_err();
}
