//! Responses that precede the end of the request body. `tests/proxy/uploads.mjs` has generated cases with real programs.

use super::*;

/// More than the sockets' buffers hold.
const UPLOAD_BYTES: usize = 16 << 20;
const REFUSAL: &str = "HTTP/1.1 413 Too Large\r\nContent-Length: 7\r\n\r\nrefused";

fn upload_head(length: usize, headers: &str) -> String {
    format!("POST / HTTP/1.1\r\nHost: shop.test\r\n{headers}Content-Length: {length}\r\n\r\n")
}

/// Sends a whole request without reading.
async fn upload(client: &mut TextStream, headers: &str) {
    let request = upload_head(UPLOAD_BYTES, headers) + &"x".repeat(UPLOAD_BYTES);
    Arc::clone(&client.clock).timeout(TEST_TIMEOUT, client.send(&request)).await.unwrap();
}

async fn respond_early(
    harness: &ProxyHarness,
    listener: &tokio::net::TcpListener,
    response: &str,
) -> TextStream {
    let mut task = harness.accept(listener).await;
    task.read_until("\r\n\r\n").await;
    task.send(response).await;
    task
}

#[tokio::test]
async fn refusal_arrives_whether_the_task_resets_or_stops_reading() {
    let (mut harness, listener) = (ProxyHarness::new().await, task().await);
    harness.set_shop_tasks(&[&listener]).await;
    let mut client = harness.connect().await;
    for (response, stays_open, expected) in [
        (REFUSAL, false, "refused"),
        (REFUSAL, true, "refused"),
        ("HTTP/1.0 401 No\r\n\r\nuntil the end", false, "until the end\r\n0\r\n\r\n"),
        ("", false, "502 Bad Gateway"),
    ] {
        let respond =
            async { stays_open.then_some(respond_early(&harness, &listener, response).await) };
        let ((), task) = tokio::join!(upload(&mut client, ""), respond);
        client.read_until(expected).await;
        if let Some(mut task) = task {
            let mut rest = Vec::new();
            harness
                .clock
                .timeout(TEST_TIMEOUT, task.stream.read_to_end(&mut rest))
                .await
                .unwrap()
                .unwrap();
        }
    }
    harness.end([client]);
}

#[tokio::test]
async fn own_refusals_reach_a_client_that_reads_after_sending() {
    let mut harness = ProxyHarness::new().await;
    harness.set_route(vec![Middleware::RequestBodyLimit(10)], RouteBackendPool::default()).await;
    for (headers, status) in [
        ("", "413"),
        ("Connection: close\r\n", "413"),
        ("Host: a\r\n", "400"),
        ("no header\r\n", "400"),
    ] {
        let mut client = harness.connect().await;
        upload(&mut client, headers).await;
        client.read_until(&format!("HTTP/1.1 {status}")).await;
    }
    let mut client = harness.connect().await;
    client.send(&upload_head(11, "Expect: 100-continue\r\n")).await;
    let head = client.read_until("\r\n\r\n").await;
    assert!(head.starts_with("HTTP/1.1 413") && head.contains("connection: close"), "{head}");
    harness.end([client]);
}

#[tokio::test]
async fn task_receives_the_body_after_accepting_it_or_while_it_responds() {
    let (mut harness, listener) = (ProxyHarness::new().await, task().await);
    harness.set_shop_tasks(&[&listener]).await;
    for (status, length) in [(202, 5), (400, 6)] {
        let mut client = harness.connect().await;
        client.send(&upload_head(4, "")).await;
        let response = format!("HTTP/1.1 {status} X\r\nContent-Length: {length}\r\n\r\nearly");
        let mut task = respond_early(&harness, &listener, &response).await;
        client.read_until("early").await;
        client.send("body").await;
        task.read_until("body").await;
    }
    harness.end([]);
}

#[tokio::test]
async fn response_that_a_reset_truncates_stays_incomplete() {
    let (mut harness, listener) = (ProxyHarness::new().await, task().await);
    harness.set_shop_tasks(&[&listener]).await;
    for (length, rest) in [(4, "Transfer-Encoding: chunked\r\n\r\n4\r\npart\r\n"), (0, "\r\npart")]
    {
        let mut client = harness.connect().await;
        client.send(&upload_head(length, "")).await;
        let task = respond_early(&harness, &listener, &format!("HTTP/1.1 200 OK\r\n{rest}")).await;
        client.read_until("part\r\n").await;
        task.stream.set_zero_linger().unwrap();
        drop(task);
        let next = harness.clock.timeout(TEST_TIMEOUT, client.stream.read_u8()).await.unwrap();
        assert!(next.is_err(), "the last chunk must not be sent");
    }
    harness.end([]);
}
