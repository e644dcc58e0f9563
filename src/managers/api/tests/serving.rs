//! Tests of the API's socket: its permissions, and the end of open connections.

use super::*;

#[tokio::test]
async fn a_stale_socket_is_replaced_and_one_in_use_is_not() {
    let api = TestApi::inactive().await;
    let deps = |api: &TestApi| ApiDependencies {
        env: Env::system(),
        control: Arc::<MockControl>::clone(&api.control),
        store: api.control.stores.subscribe(),
        logs: Arc::<MockSources>::clone(&api.logs),
        usage: Arc::<MockSources>::clone(&api.logs),
        dispatcher: watch::channel(None).1,
        engine: PathBuf::from("/nonexistent"),
        guarded: swarm_domain::network::rule::ProtectedDestinations::default(),
    };
    let settings = ApiSettings { socket: api.socket(), group: None, metrics: None };
    let taken = serve(settings.clone(), deps(&api), &api.scope).await.unwrap_err();
    assert!(matches!(taken, ApiListenError::InUse { .. }), "{taken}");

    let stale = api.folder.path().join("stale.sock");
    drop(std::os::unix::net::UnixListener::bind(&stale).unwrap());
    let settings = ApiSettings { socket: stale.clone(), group: None, metrics: None };
    let handle = serve(settings, deps(&api), &api.scope).await.unwrap();
    UnixStream::connect(&stale).await.unwrap();
    let mode = std::os::unix::fs::MetadataExt::mode(&std::fs::metadata(&stale).unwrap());
    assert_eq!(mode & 0o777, 0o660);
    handle.shutdown(Duration::from_secs(1)).await;
    assert!(!stale.exists());

    let file = api.folder.path().join("file");
    std::fs::write(&file, "x").unwrap();
    let settings = ApiSettings { socket: file, group: None, metrics: None };
    let refused = serve(settings, deps(&api), &api.scope).await.unwrap_err();
    assert!(matches!(refused, ApiListenError::NotASocket { .. }), "{refused}");

    let settings = ApiSettings {
        socket: api.folder.path().join("g"),
        group: Some("no-such-group".into()),
        metrics: None,
    };
    let refused = serve(settings, deps(&api), &api.scope).await.unwrap_err();
    assert!(matches!(refused, ApiListenError::NoSuchGroup { .. }), "{refused}");
}

#[tokio::test]
async fn write_request_completes_after_the_client_disconnects() {
    let api = TestApi::inactive().await;
    let clock = Env::system().clock;
    let steps = async |count: u32| {
        let reached = async {
            while *api.control.followed.lock() < count {
                clock.sleep(Duration::from_millis(1)).await;
            }
        };
        clock.timeout(Duration::from_secs(10), reached).await.is_ok()
    };
    let mut client = UnixStream::connect(api.socket()).await.unwrap();
    let body = r#"{"UnlockKey": "SWMKEY-1-slow"}"#;
    let head = "POST /swarm/unlock HTTP/1.1\r\nHost: docker\r\nContent-Type: application/json";
    let request = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    client.write_all(request.as_bytes()).await.unwrap();
    assert!(steps(1).await, "it has not begun");
    drop(client);
    assert!(steps(2).await, "it ended half-way");
}

#[tokio::test]
async fn a_shutdown_ends_connections_that_stream() {
    let mut api = TestApi::manager().await;
    let request = Request::builder().uri("/events").body(Body::empty()).unwrap();
    let mut body = api.send(request).await.into_body();
    api.handle.take().unwrap().shutdown(Duration::from_secs(2)).await;
    let rest = http_body_util::BodyExt::frame(&mut body).await;
    assert!(rest.is_none_or(|frame| frame.is_err()));
}
