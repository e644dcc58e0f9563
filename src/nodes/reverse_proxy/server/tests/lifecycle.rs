//! Tests of the proxy after a reboot of its node, and while it is replaced or stopped.

use std::pin::Pin;

use swarm_domain::Timestamp;
use swarm_env::Instant;

use super::compatibility::{add_certificate, connect_tls, proxy_with_task, request};
use super::*;

/// The factor by which [`FastTimers`] shortens timers.
const SPEEDUP: u32 = 20;

/// A clock whose timers of five seconds or more expire early, while its time passes normally. Timeouts that are a single
/// timer become short; those of a client's connection, which compare times, do not.
#[derive(Debug)]
struct FastTimers(Arc<dyn Clock>);

impl Clock for FastTimers {
    fn now(&self) -> Timestamp {
        self.0.now()
    }

    fn instant(&self) -> Instant {
        self.0.instant()
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        self.0.sleep(if duration < Duration::from_secs(5) { duration } else { duration / SPEEDUP })
    }
}

async fn proxy_with_fast_timers() -> ProxyHarness {
    let env = Env::system();
    ProxyHarness::with_env(Env { clock: Arc::new(FastTimers(Arc::clone(&env.clock))), ..env }).await
}

#[tokio::test]
async fn websockets_and_uploads_outlast_a_handover_but_not_a_stop() {
    let (mut harness, listener) = (proxy_with_fast_timers().await, task().await);
    harness.set_shop_tasks(&[&listener]).await;
    // The timeout for a connection's first bytes is short, too.
    let send_at_once = |text: String| {
        let mut stream = std::net::TcpStream::connect(harness.http).unwrap();
        stream.write_all(text.as_bytes()).unwrap();
        stream.set_nonblocking(true).unwrap();
        harness.text_stream(TcpStream::from_std(stream).unwrap())
    };
    let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\n";
    let mut socket = send_at_once(request("GET /", upgrade));
    let mut socket_task = harness.accept(&listener).await;
    socket_task.read_until("\r\n\r\n").await;
    socket_task.send(&format!("HTTP/1.1 101 Switching Protocols\r\n{upgrade}\r\n")).await;
    socket.read_until("\r\n\r\n").await;
    let mut upload = send_at_once(request("POST /", "Content-Length: 6\r\n") + "one");
    let mut upload_task = harness.accept(&listener).await;
    upload_task.read_until("one").await;

    harness.shutdown.hand_over();
    harness.clock.sleep(Duration::from_secs(45) / SPEEDUP).await;
    upload.send("two").await;
    upload_task.read_until("two").await;
    upload_task.send("HTTP/1.1 204 No Content\r\n\r\n").await;
    upload.read_until("204").await;
    socket.send("ping").await;
    socket_task.read_until("ping").await;
    // The process ends although the WebSocket is still open.
    harness.end([]);
}

#[tokio::test]
async fn clients_wait_for_certificates_that_a_reboot_has_lost() {
    let (mut harness, _listener) = proxy_with_task(Vec::new(), RouteBackendPool::default()).await;
    harness.send_command(ProxyCommand::CertificatesPending(true)).await;
    let mut plain = harness.connect().await;
    plain.send(&request("GET /", "")).await;
    let https = harness.https;
    let (secure, certificate) = tokio::join!(connect_tls(https), async {
        harness.clock.sleep(Duration::from_millis(200)).await;
        let certificate = add_certificate(&mut harness).await;
        harness.send_command(ProxyCommand::CertificatesPending(false)).await;
        certificate
    });
    assert_eq!(secure.unwrap().get_ref().1.peer_certificates().unwrap()[0].to_vec(), certificate);
    plain.read_until("location: https://shop.test/").await;
    harness.end([plain]);
}

#[tokio::test]
async fn no_handshake_completes_while_certificates_are_pending() {
    let mut harness = proxy_with_fast_timers().await;
    harness.send_command(ProxyCommand::CertificatesPending(true)).await;
    assert!(connect_tls(harness.https).await.is_err());
    harness.end([]);
}
