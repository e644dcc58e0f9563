//! Tests of the relay with a daemon that fails at chosen points.

use http::Method;
use parking_lot::Mutex;
use swarm_env::Env;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;

/// How the first daemon fails. The next one responds with the request's body.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Absent,
    Stopping,
    CrashBeforeResponse,
    CrashInResponse,
}

async fn daemon(mut stream: UnixStream, fault: Option<Fault>, handled: Arc<Mutex<u32>>) {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().into());
    }
    if fault == Some(Fault::Stopping) {
        let refusal = format!("HTTP/1.1 503 No\r\n{NOT_HANDLED}: 1\r\ncontent-length: 0\r\n\r\n");
        return stream.write_all(refusal.as_bytes()).await.unwrap();
    }
    *handled.lock() += 1;
    let mut body = *b"none";
    if head.contains("expect: 100-continue") {
        stream.write_all(b"HTTP/1.1 100 Continue\r\n\r\n").await.unwrap();
        stream.read_exact(&mut body).await.unwrap();
    }
    let response = [&b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\n"[..], &body].concat();
    let length = match fault {
        None => response.len(),
        Some(Fault::CrashInResponse) => response.len() - 1,
        Some(_) => 0,
    };
    stream.write_all(&response[..length]).await.unwrap();
}

#[tokio::test]
async fn only_requests_without_an_effect_are_repeated_and_the_connection_stays_open() {
    let (folder, scope) = (tempfile::tempdir().unwrap(), AsyncTaskScope::root("test"));
    let (next_fault, handled) = (Arc::new(Mutex::new(None)), Arc::new(Mutex::new(0)));
    let (faults, counter, owner) = (Arc::clone(&next_fault), Arc::clone(&handled), scope.clone());
    let connect: DaemonConnector = Box::new(move || {
        let fault = faults.lock().take();
        if fault == Some(Fault::Absent) {
            return Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) });
        }
        let (near, far) = UnixStream::pair().unwrap();
        owner.spawn("daemon", daemon(far, fault, Arc::clone(&counter)));
        Box::pin(async { Ok(near) })
    });
    let (socket, clock) = (folder.path().join("a.sock"), Env::system().clock);
    let (near, far) = UnixStream::pair().unwrap();
    scope.spawn("relay", RelayProxy { socket, connect, clock, scope: scope.clone() }.serve(far));
    let (mut client, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(near)).await.unwrap();
    scope.spawn("client", async { drop(connection.await) });
    for fault in
        [Fault::CrashBeforeResponse, Fault::CrashInResponse, Fault::Absent, Fault::Stopping]
    {
        for (method, body) in [(Method::GET, ""), (Method::DELETE, ""), (Method::POST, "data")] {
            *next_fault.lock() = Some(fault);
            let request = Request::builder().method(&method).body(Body::from(body)).unwrap();
            client.ready().await.unwrap();
            let (head, content) = client.send_request(request).await.unwrap().into_parts();
            let content = axum::body::to_bytes(Body::new(content), usize::MAX).await.unwrap();
            let times = std::mem::take(&mut *handled.lock());
            assert!(method.is_safe() || times == 1, "{method} {fault:?}: {times} times");
            if method.is_safe() || matches!(fault, Fault::Absent | Fault::Stopping) {
                assert_eq!(
                    content,
                    if body.is_empty() { "none" } else { body },
                    "{method} {fault:?}"
                );
            } else {
                assert_eq!(head.status, StatusCode::BAD_GATEWAY, "{method} {fault:?}");
            }
        }
    }
}
