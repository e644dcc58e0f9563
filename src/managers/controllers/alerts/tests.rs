//! Tests of webhooks against a real HTTP server.

use super::delivery::deliver_alert;
use serde_json::Value;
use swarm_domain::cluster::alert::{AlertKey, AlertMetric, AlertSubject, FiringAlert};
use swarm_domain::cluster::notification::{AlertChannel, AlertPayload, Notification};
use swarm_domain::{Format, Timestamp};
use swarm_env::AsyncTaskScope;
use swarm_state::fixtures::{cluster, put};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::*;

const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Accepts one request, answers with the status, and returns the request's body.
async fn take(listener: &TcpListener, status: &str) -> Value {
    let (mut stream, _) = listener.accept().await.unwrap();
    let mut request = Vec::new();
    loop {
        let text = String::from_utf8_lossy(&request).to_lowercase();
        if let Some((head, body)) = text.split_once("\r\n\r\n") {
            assert!(head.starts_with("post /hook?a=b http/1.1\r\n"), "{head}");
            let (_, length) = head.split_once("content-length: ").unwrap();
            if body.len() >= length.lines().next().unwrap().parse().unwrap() {
                break;
            }
        }
        assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0, "{text}");
    }
    let answer = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n");
    stream.write_all(answer.as_bytes()).await.unwrap();
    let start = request.windows(4).position(|it| it == b"\r\n\r\n").unwrap() + 4;
    serde_json::from_slice(&request[start..]).unwrap()
}

fn firing() -> FiringAlert {
    let (alert, id) = ("busy".to_owned(), "n".to_owned());
    FiringAlert {
        cause: AlertKey { alert, measure: AlertMetric::Cpu, kind: AlertSubject::Node, id },
        name: "<b>host-1</b>".to_owned(),
        text: "CPU at 97%, above 90%".to_owned(),
        since: Timestamp(1_795_241_093_000_000_000),
        ended: None,
        posted: false,
    }
}

#[tokio::test]
async fn webhook_receives_firing_and_resolution_once() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let webhook = format!("http://{}/hook?a=b", listener.local_addr().unwrap());
    let store = Store::in_memory(env.clone());
    let mut founded = cluster();
    let busy = Alert { name: "busy".to_owned(), cpu: Some(90), webhook, ..Alert::default() };
    (founded.format, founded.spec.alerts) = (Format::OLDEST, Some(vec![busy]));
    founded.firing = vec![firing()];
    let network = swarm_state::fixtures::network(1);
    let changes = vec![put(founded, Precondition::Absent), put(network, Precondition::Absent)];
    store.propose(None, changes, TEST_TIMEOUT).await.unwrap();
    scope.spawn("webhooks", send_notifications(env.clone(), store.clone(), None));

    let told = take(&listener, "204 No Content").await;
    let at = |path: &str| told.pointer(path).cloned().unwrap_or_default();
    assert_eq!((at("/version"), at("/status")), ("4".into(), "firing".into()));
    assert_eq!(at("/alerts/0/labels/node"), "<b>host-1</b>", "a text stays one");
    assert_eq!(at("/alerts/0/endsAt"), "0001-01-01T00:00:00Z");
    assert_eq!(at("/text"), "[firing] busy: node <b>host-1</b>: CPU at 97%, above 90%");

    let mut views = store.watch();
    let is_posted = |view: &View| view.cluster.as_ref().is_some_and(|it| it.firing[0].posted);
    views.wait_for(is_posted).await.unwrap();
    let ended =
        FiringAlert { ended: Some(Timestamp(1_795_241_094_000_000_000)), posted: true, ..firing() };
    assert!(write(&store, &store.view(), |it| it.firing = vec![ended]).await);
    let told = take(&listener, "200 OK").await;
    assert_eq!(told["alerts"][0]["status"], "resolved");
    assert_eq!(told["alerts"][0]["endsAt"], "2026-11-21T06:04:54.000000000Z");
    views
        .wait_for(|view| view.cluster.as_ref().is_some_and(|it| it.firing.is_empty()))
        .await
        .unwrap();
    scope.shutdown(TEST_TIMEOUT).await;
}

#[tokio::test]
async fn failed_webhook_reports_the_reason() {
    let env = Env::system();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/hook?a=b", listener.local_addr().unwrap());
    let message = AlertPayload::Message(Notification::default());
    let posted = deliver_alert(&env, &url, &message);
    let (posted, _) = tokio::join!(posted, take(&listener, "404 Not Found"));
    assert_eq!(posted, Err("the server responded with 404 Not Found".to_owned()));
    drop(listener);
    let refused = deliver_alert(&env, &url, &message).await.unwrap_err();
    assert!(refused.contains("cannot connect to *** port"), "{refused}");
}

#[tokio::test]
async fn neither_a_silent_receiver_nor_a_refused_message_blocks_another() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let alerts = [("silent", &silent), ("busy", &listener)].map(|(name, at)| {
        let webhook = format!("http://{}/hook?a=b", at.local_addr().unwrap());
        Alert { name: name.to_owned(), cpu: Some(90), webhook, ..Alert::default() }
    });
    let mut founded = cluster();
    (founded.format, founded.spec.alerts) = (Format::OLDEST, Some(alerts.to_vec()));
    for (alert, node) in [("silent", "a"), ("busy", "refused"), ("busy", "next")] {
        let cause = AlertKey { alert: alert.to_owned(), id: node.to_owned(), ..firing().cause };
        founded.firing.push(FiringAlert { cause, name: node.to_owned(), ..firing() });
    }
    let store = Store::in_memory(env.clone());
    let network = swarm_state::fixtures::network(1);
    let changes = vec![put(founded, Precondition::Absent), put(network, Precondition::Absent)];
    store.propose(None, changes, TEST_TIMEOUT).await.unwrap();
    scope.spawn("webhooks", send_notifications(env, store.clone(), None));

    assert_eq!(take(&listener, "400 Bad Request").await["commonLabels"]["node"], "refused");
    let has_failed = |view: &View, alert: usize| {
        let last =
            view.cluster.as_ref().unwrap().last_delivery(&alerts[alert], AlertChannel::Messages);
        last.map(|it| it.error.is_some())
    };
    let mut views = store.watch();
    let view = views.wait_for(|view| has_failed(view, 1) == Some(true)).await.unwrap().clone();
    assert_eq!(has_failed(&view, 0), None, "its request is still open");
    for node in ["next", "refused"] {
        assert_eq!(take(&listener, "200 OK").await["commonLabels"]["node"], node);
    }
    assert_eq!(has_failed(&store.view(), 1), Some(false));
    scope.shutdown(TEST_TIMEOUT).await;
}

/// Starts to send the messages of an alert that fires for some nodes. Returns its receiver too.
async fn start_sending(
    env: &Env,
    scope: &AsyncTaskScope,
    nodes: &[&str],
) -> (TcpListener, Alert, Store) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let webhook = format!("http://{}/hook?a=b", listener.local_addr().unwrap());
    let busy = Alert { name: "busy".to_owned(), cpu: Some(90), webhook, ..Alert::default() };
    let mut founded = cluster();
    (founded.format, founded.spec.alerts) = (Format::OLDEST, Some(vec![busy.clone()]));
    for node in nodes {
        let cause = AlertKey { id: (*node).to_owned(), ..firing().cause };
        founded.firing.push(FiringAlert { cause, ..firing() });
    }
    let store = Store::in_memory(env.clone());
    let network = swarm_state::fixtures::network(1);
    let changes = vec![put(founded, Precondition::Absent), put(network, Precondition::Absent)];
    store.propose(None, changes, TEST_TIMEOUT).await.unwrap();
    scope.spawn("webhooks", send_notifications(env.clone(), store.clone(), None));
    (listener, busy, store)
}

#[tokio::test]
async fn a_rate_limit_holds_back_all_messages_and_is_no_failed_delivery() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let began = env.clock.instant();
    let (listener, busy, store) = start_sending(&env, &scope, &["a", "b"]).await;

    take(&listener, "429 Too Many Requests\r\nRetry-After: 3").await;
    take(&listener, "200 OK").await;
    assert!(env.clock.instant().since(began) >= Duration::from_secs(3));
    let cluster = store.view().cluster.clone().unwrap();
    assert_eq!(
        cluster.last_delivery(&busy, AlertChannel::Messages).and_then(|it| it.error.clone()),
        None
    );
    take(&listener, "200 OK").await;
    scope.shutdown(TEST_TIMEOUT).await;
}

#[tokio::test]
async fn a_successful_test_message_releases_the_message_that_was_refused() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let (listener, busy, store) = start_sending(&env, &scope, &["a"]).await;

    take(&listener, "404 Not Found\r\nRetry-After: 3600").await;
    let has_failed = |cluster: &swarm_domain::Cluster| {
        cluster.last_delivery(&busy, AlertChannel::Messages).is_some_and(|it| it.error.is_some())
    };
    drop(store.watch().wait_for(|view| view.cluster.as_deref().is_some_and(has_failed)).await);
    let mut cluster = swarm_domain::Cluster::clone(store.view().cluster.as_ref().unwrap());
    cluster.record_delivery(&busy, AlertChannel::Messages, &Ok(()), env.clock.now());
    store.propose(None, vec![put(cluster, Precondition::Any)], TEST_TIMEOUT).await.unwrap();
    env.clock.timeout(TEST_TIMEOUT, take(&listener, "200 OK")).await.unwrap();
    scope.shutdown(TEST_TIMEOUT).await;
}
