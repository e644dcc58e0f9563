//! Tests of requests to a task whose packets are dropped.

use super::*;

#[tokio::test]
async fn request_on_a_pooled_connection_to_an_unreachable_task_goes_to_another() {
    let (mut harness, other) = (ProxyHarness::new().await, task().await);
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let silent = socket.listen(0).unwrap();
    harness.set_shop_tasks(&[&silent]).await;
    let request = "GET / HTTP/1.1\r\nHost: shop.test\r\n\r\n";
    let mut client = harness.connect().await;
    client.send(request).await;
    let mut pooled = harness.accept(&silent).await;
    pooled.read_until("\r\n\r\n").await;
    pooled.send("HTTP/1.1 204 No Content\r\n\r\n").await;
    client.read_until("204").await;
    // With a full listen queue, the kernel drops the packets of further connections.
    let _queued = TcpStream::connect(silent.local_addr().unwrap()).await.unwrap();
    client.send(request).await;
    pooled.read_until("\r\n\r\n").await;
    harness.set_shop_tasks(&[&silent, &other]).await;
    let mut retried = harness.accept(&other).await;
    assert!(retried.read_until("\r\n\r\n").await.contains("shop.test"));
    retried.send("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await;
    client.read_until("200 OK").await;
    harness.end([client]);
}
