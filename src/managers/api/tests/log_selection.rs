//! Tests of the selection of tasks and log lines. The mock source ignores filters.

use super::*;

async fn web_with_tasks(api: &TestApi, states: &[TaskState]) -> Vec<Task> {
    let web = api.web().await;
    let mut tasks = Vec::new();
    for (number, state) in (1..).zip(states) {
        let mut task = Task { slot: Slot::Number(1), ..running(&web, number) };
        task.status.state = *state;
        put(&api.store(), vec![Object::Task(Arc::new(task.clone()))]).await;
        tasks.push(task);
    }
    tasks
}

fn write(api: &TestApi, task: &Task, second: u64, stream: LogStream, text: &str) {
    let (at, data) = (Timestamp(second * 1_000_000_000), text.to_owned().into());
    let item = LogItem {
        task: task.id,
        node: task.node.unwrap(),
        container: String::new(),
        stream,
        at,
        data,
    };
    api.logs.items.lock().push(item);
}

/// The payloads of the response's frames, joined.
async fn read(api: &TestApi, path: &str, query: &str) -> String {
    let response = api.get(&format!("{path}/logs?stdout=1&stderr=1&{query}")).await;
    if !response.status.is_success() {
        return response.message();
    }
    let (mut rest, mut text) = (&response.bytes[..], String::new());
    while let Some((&[_, _, _, _, a, b, c, d], after)) = rest.split_first_chunk() {
        let (payload, after) = after.split_at(u32::from_be_bytes([a, b, c, d]).try_into().unwrap());
        text.push_str(std::str::from_utf8(payload).unwrap());
        rest = after;
    }
    text
}

#[tokio::test]
async fn the_manager_filters_what_its_source_sends() {
    let api = TestApi::manager().await;
    let tasks = web_with_tasks(&api, &[TaskState::Running]).await;
    for (second, text) in [(1, "error a\n"), (2, "error b\n"), (3, "fine\n"), (4, "error c\n")] {
        write(&api, &tasks[0], second, LogStream::Stdout, text);
    }
    for (query, expected) in [
        ("grep=%5Eerr&last=2", "error b\nerror c\n"),
        ("until=3&last=2", "error b\nfine\n"),
        ("until=1&follow=1&container=main", "error a\n"),
        ("grep=fine&until=0", "fine\n"),
        (
            "container=proxy",
            "invalid container: no container is named \"proxy\": expected one of main",
        ),
        ("last=x", "invalid last: expected a number of lines"),
    ] {
        assert_eq!(read(&api, "/services/web", query).await, expected, "{query}");
    }
    assert!(read(&api, "/services/web", "grep=(").await.starts_with("invalid grep: not a regular"));
    write(&api, &tasks[0], 5, LogStream::Warning, "node vm is down\n");
    let incomplete = read(&api, "/services/web", "grep=error&last=1").await;
    assert!(
        incomplete.starts_with("error c\nwarning: node vm is down\nthe logs are incomplete"),
        "{incomplete}"
    );
}

#[tokio::test]
async fn a_replica_that_waits_for_its_restart_shows_its_last_output() {
    let api = TestApi::manager().await;
    let tasks =
        web_with_tasks(&api, &[TaskState::Failed, TaskState::Failed, TaskState::Ready]).await;
    write(&api, &tasks[0], 1, LogStream::Stderr, "first crash\n");
    write(&api, &tasks[1], 2, LogStream::Stderr, "second crash\n");
    let by_id = |index: usize| format!("/tasks/{}", tasks[index].id);
    assert_eq!(read(&api, "/tasks/web.1", "").await, "second crash\n");
    assert_eq!(read(&api, "/tasks/web.1", "previous=1").await, "second crash\n");
    assert_eq!(read(&api, "/services/web", "previous=1").await, "second crash\n");
    assert_eq!(read(&api, &by_id(1), "previous=1").await, "first crash\n");
    assert_eq!(read(&api, &by_id(2), "").await, "");
    assert!(read(&api, &by_id(0), "previous=1").await.contains("has no previous task"));
}
