//! Tests of `GET /x/v1/logs`. The mock source ignores all options, as agents of earlier releases ignore filters.

use http_body_util::BodyExt as _;
use serde_json::json;
use swarm_api_types::logs::LogEvent;
use swarm_domain::access::STACK;
use swarm_domain::task::log_lines::ENGINE_LINE_PART_BYTES;

use super::*;

/// Creates `shop_web` and `shop_db` in the stack `shop`, and `blog_web`, and returns their running tasks.
async fn three_services() -> (TestApi, [Task; 3]) {
    let api = TestApi::manager().await;
    let mut tasks = Vec::new();
    for (number, name) in (1..).zip(["shop_web", "shop_db", "blog_web"]) {
        let (stack, team) = name.split_once('_').unwrap();
        api.create_labelled_service(name, &json!({STACK: stack, "team": team}), number).await;
        tasks.push(running(api.store().view().service_named(name).unwrap(), number));
    }
    (api, tasks.try_into().unwrap())
}

fn item(task: &Task, second: u64, data: impl Into<Bytes>) -> LogItem {
    LogItem {
        task: task.id,
        node: task.node.unwrap(),
        container: String::new(),
        stream: LogStream::Stdout,
        at: Timestamp(second * 1_000_000_000),
        data: data.into(),
    }
}

fn write(api: &TestApi, task: &Task, second: u64, data: impl Into<Bytes>) {
    api.logs.items.lock().push(item(task, second, data));
}

/// Summarizes each event of a response: a line by its text, and a notice by its message.
fn summaries(bytes: &[u8]) -> Vec<String> {
    let events = serde_json::Deserializer::from_slice(bytes).into_iter::<LogEvent>();
    let summary = |event| match event {
        LogEvent::Line(line) if line.truncated => format!("{} bytes", line.text.len()),
        LogEvent::Line(line) => line.text,
        LogEvent::BacklogEnd { has_older: true, .. } => "(more)".to_owned(),
        LogEvent::BacklogEnd { has_older: false, .. } => "(all)".to_owned(),
        LogEvent::NodeReachable { node } => format!("({node} responds)"),
        LogEvent::NodeUnreachable { message, .. }
        | LogEvent::OutputMissing { message, .. }
        | LogEvent::TooManyTasks { message }
        | LogEvent::End { message } => message,
        LogEvent::Heartbeat => "(heartbeat)".to_owned(),
    };
    events.map(Result::unwrap).map(summary).collect()
}

async fn read(api: &TestApi, query: &str) -> Vec<String> {
    let response = api.get(&format!("/x/v1/logs?{query}")).await;
    assert_eq!(response.status, StatusCode::OK, "{query}: {response:?}");
    summaries(&response.bytes)
}

async fn follow(api: &TestApi, query: &str) -> hyper::body::Incoming {
    let request = Request::get(format!("/x/v1/logs?follow=1&{query}")).header("host", "docker");
    api.send(request.body(Body::empty()).unwrap()).await.into_body()
}

async fn assert_next(body: &mut hyper::body::Incoming, expected: &[&str]) {
    let mut bytes = Vec::new();
    while !bytes.ends_with(b"\n") || summaries(&bytes).len() < expected.len() {
        bytes.extend(body.frame().await.unwrap().unwrap().into_data().unwrap());
    }
    assert_eq!(summaries(&bytes), expected);
}

#[tokio::test]
async fn the_logs_of_a_stack_are_merged_by_time_with_ended_tasks_and_sidecars() {
    let (api, [web, db, blog]) = three_services().await;
    let mut failed = Task { id: TaskId::from_bytes(id(110)), ..web.clone() };
    failed.status.state = TaskState::Failed;
    put(&api.store(), vec![Object::Task(Arc::new(failed.clone()))]).await;
    write(&api, &web, 4, "started\r\n");
    write(&api, &failed, 1, "crashed\n");
    write(&api, &blog, 2, "of another stack\n");
    let sidecar = item(&db, 3, "shipped\n");
    let sidecar = LogItem { container: "shipper".into(), stream: LogStream::Stderr, ..sidecar };
    api.logs.items.lock().push(sidecar);
    assert_eq!(read(&api, "stack=shop").await, ["crashed", "shipped", "started", "(all)"]);
    assert_eq!(read(&api, "stack=shop&tail=2").await, ["shipped", "started", "(more)"]);
    assert_eq!(read(&api, "stack=shop&tail=2&until=2.9").await, ["crashed", "(all)"]);
    assert_eq!(read(&api, "service=shop_web").await, ["crashed", "started", "(all)"]);
    assert_eq!(read(&api, &format!("task={}", failed.id)).await, ["crashed", "(all)"]);
    let response = api.get("/x/v1/logs?service=shop_db").await;
    let first = response.bytes.split(|byte| *byte == b'\n').next().unwrap();
    assert_eq!(
        serde_json::from_slice::<Value>(first).unwrap(),
        json!({
            "Event": "line", "Time": "1970-01-01T00:00:03.000000000Z", "Service": "shop_db",
            "Task": db.id.to_string(), "Slot": 2, "Node": "vm", "Container": "shipper",
            "Stream": "stderr", "Text": "shipped",
        })
    );
}

#[tokio::test]
async fn a_search_is_plain_text_ignores_case_and_is_sent_to_the_nodes_with_a_limit() {
    let (api, [web, db, _]) = three_services().await;
    write(&api, &web, 1, "Ärger (a.b)\n");
    write(&api, &db, 2, "ÄRGER (A.B) again\n");
    write(&api, &web, 3, "ärger (a.b) at last\n");
    write(&api, &web, 4, "ärger (axb)\n");
    let found = read(&api, "stack=shop&search=%C3%A4rger+(a.b&tail=2&stream=stdout&since=1").await;
    assert_eq!(found, ["ÄRGER (A.B) again", "ärger (a.b) at last", "(more)"]);
    let (_, asked) = api.logs.asked.lock().pop().unwrap();
    assert_eq!(asked.filter.pattern.unwrap().as_str(), r"(?i)ärger \(a\.b");
    assert_eq!((asked.tail, asked.filter.last), (Some(200_000), Some(3)));
    assert_eq!(
        (asked.only, asked.since),
        (Some(LogStream::Stdout), Some(Timestamp(1_000_000_000)))
    );
}

#[tokio::test]
async fn long_lines_are_truncated_and_invalid_bytes_replaced() {
    let (api, [web, db, _]) = three_services().await;
    write(&api, &db, 1, "older\n");
    write(&api, &web, 2, "x".repeat(ENGINE_LINE_PART_BYTES));
    write(&api, &web, 2, "x".repeat(ENGINE_LINE_PART_BYTES));
    write(&api, &web, 2, "needle\n");
    write(&api, &web, 3, &b"a\xffb\n"[..]);
    assert_eq!(read(&api, "service=shop_web").await, ["16384 bytes", "a\u{fffd}b", "(all)"]);
    assert_eq!(read(&api, "service=shop_web&search=needle").await, ["16384 bytes", "(all)"]);
    // The engine counts parts, so the web task may have more lines that are newer than the database's.
    assert_eq!(read(&api, "stack=shop&tail=3").await, ["16384 bytes", "a\u{fffd}b", "(more)"]);
}

#[tokio::test]
async fn following_repeats_no_line_includes_new_tasks_and_ends_with_the_task() {
    let (api, [web, ..]) = three_services().await;
    write(&api, &web, 1, "before\n");
    let mut body = follow(&api, "service=shop_web").await;
    assert_next(&mut body, &["before", "(all)"]).await;
    let mut second = Task { id: TaskId::from_bytes(id(110)), ..web.clone() };
    second.addresses.clear();
    write(&api, &second, 2, "new task\n");
    put(&api.store(), vec![Object::Task(Arc::new(second.clone()))]).await;
    assert_next(&mut body, &["new task"]).await;
    let subscription = api.logs.open.lock()[0].clone();
    subscription.send(item(&web, 3, "after\n")).await.unwrap();
    assert_next(&mut body, &["after"]).await;
    drop(body);
    subscription.closed().await;
    second.status.state = TaskState::Failed;
    put(&api.store(), vec![Object::Task(Arc::new(second.clone()))]).await;
    let ended = read(&api, &format!("task={}&follow=1", second.id)).await;
    assert_eq!(ended, ["new task", "(all)", "the task has ended"]);
}

#[tokio::test]
async fn a_lost_node_is_reported_and_its_logs_continue_when_it_returns() {
    let (api, [web, db, _]) = three_services().await;
    let mut lost = node(2, Role::Worker);
    lost.status.reachability = Reachability::Unreachable;
    let mut db = Task { id: TaskId::from_bytes(id(110)), node: Some(lost.id), ..db };
    db.addresses.clear();
    put(&api.store(), vec![Object::Node(Arc::new(lost)), Object::Task(Arc::new(db.clone()))]).await;
    write(&api, &web, 1, "web\n");
    write(&api, &db, 2, "db\n");
    let mut body = follow(&api, "stack=shop").await;
    let notice = "node vm2 does not respond: the logs of its tasks are missing";
    assert_next(&mut body, &[notice, "web", "(all)"]).await;
    put(&api.store(), vec![Object::Node(Arc::new(node(2, Role::Worker)))]).await;
    assert_next(&mut body, &["(vm2 responds)", "db"]).await;
    let warning = LogItem { stream: LogStream::Warning, ..item(&web, 3, "no log driver\n") };
    api.logs.items.lock().push(warning);
    assert_eq!(read(&api, "service=shop_web").await, ["no log driver", "web", "(all)"]);
}

#[tokio::test]
async fn an_account_reads_only_the_services_that_it_may_see_and_is_audited() {
    let (api, [web, db, blog]) = three_services().await;
    for (task, text) in [(&web, "web\n"), (&db, "db\n"), (&blog, "blog\n")] {
        write(&api, task, 1, text);
    }
    let anna = api.account("anna", json!({"Role": "viewer", "Stack": "shop"})).await;
    let ben = api.account("ben", json!({"Role": "viewer", "Label": "team=db"})).await;
    let get = async |account: &str, query: &str| {
        api.remote_request(account, Method::GET, &format!("/x/v1/logs?{query}"), &Value::Null).await
    };
    assert_eq!(summaries(&get(&anna, "stack=shop").await.bytes), ["web", "db", "(all)"]);
    assert_eq!(summaries(&get(&ben, "stack=shop").await.bytes), ["db", "(all)"]);
    assert_eq!(get(&anna, "stack=blog").await.status, StatusCode::NOT_FOUND);
    for query in ["service=blog_web".to_owned(), format!("task={}", blog.id)] {
        assert_eq!(get(&anna, &query).await.status, StatusCode::FORBIDDEN, "{query}");
    }
    let mut views = api.store().watch();
    while !api.audit_events("logs").iter().any(|it| it.who == "anna" && it.stack == "shop") {
        views.changed().await.unwrap();
    }
    let mut open = api.open_remote(&ben, Method::GET, "/x/v1/logs?stack=shop&follow=1").await;
    assert_next(open.response.body_mut(), &["db", "(all)"]).await;
    api.replace_labels("shop_db", &json!({STACK: "shop"})).await;
    // The stream ends with its reason, unless the connection is closed first.
    if let Ok(rest) = open.response.body_mut().collect().await {
        let reason = "this account may no longer see one of the services";
        assert_eq!(summaries(&rest.to_bytes()), [reason]);
    }
}

#[tokio::test]
async fn invalid_parameters_are_named() {
    let (api, _) = three_services().await;
    let long_search = format!("stack=shop&search={}", "a".repeat(257));
    for (query, expected) in [
        ("tail=1", "exactly one of"),
        ("stack=shop&service=shop_web", "exactly one of"),
        ("stack=shop&tail=10001", "invalid tail"),
        ("stack=shop&since=yesterday", "invalid since"),
        ("stack=shop&since=2&until=1", "invalid until"),
        ("stack=shop&follow=1&until=1", "invalid until"),
        ("stack=shop&stream=stdin", "invalid stream"),
        (&long_search, "invalid search"),
    ] {
        let response = api.get(&format!("/x/v1/logs?{query}")).await;
        assert_eq!(response.status, StatusCode::BAD_REQUEST, "{query}");
        assert!(response.message().contains(expected), "{query}: {response:?}");
    }
}
