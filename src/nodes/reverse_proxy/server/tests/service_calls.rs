//! Tests of calls between services. Without nftables, the listener's own address stands for the virtual IP.

use swarm_domain::network::traffic::RequestPolicy;
use swarm_domain::network::traffic::proxied_ports::ProxiedProtocol;

use super::*;
use crate::protocol::{ServicePort, ServicePortBackends};

const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

fn backends(service: &str, share: u32, tasks: &[&tokio::net::TcpListener]) -> ServicePortBackends {
    let task = |listener: &&tokio::net::TcpListener| {
        let port = listener.local_addr().unwrap().port();
        TaskEndpoint { id: port.to_string(), addr: LOCALHOST, port: Some(port), weight: 1 }
    };
    ServicePortBackends {
        service: service.to_owned(),
        share,
        tasks: tasks.iter().map(task).collect(),
    }
}

impl ProxyHarness {
    /// A port of the service `api` that `web` may call.
    fn api_port(&self, backends: Vec<ServicePortBackends>) -> ServicePort {
        ServicePort {
            service: "api".to_owned(),
            vips: vec![LOCALHOST],
            port: Some(self.http.port()),
            protocol: ProxiedProtocol::Http,
            policy: RequestPolicy::default(),
            callers: [(LOCALHOST, "web".to_owned())].into(),
            backends,
            expects_tasks: true,
        }
    }

    async fn set_api_port(&mut self, port: ServicePort) {
        self.send_command(ProxyCommand::ServicePorts([("api".to_owned(), Some(port))].into()))
            .await;
    }

    /// Sends requests over one connection, and returns the status of each. The tasks respond with their own status.
    async fn statuses(
        &self,
        count: usize,
        tasks: [(&tokio::net::TcpListener, u16); 2],
    ) -> Vec<String> {
        let respond = async |(listener, status): (&tokio::net::TcpListener, u16)| loop {
            let mut task = self.text_stream(listener.accept().await.unwrap().0);
            task.read_until("\r\n\r\n").await;
            task.send(&format!(
                "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
            ))
            .await;
        };
        let call = async {
            let (mut client, mut statuses) = (self.connect().await, Vec::new());
            for _ in 0..count {
                statuses.push(client.request_status("POST").await);
            }
            statuses
        };
        tokio::select! {
            statuses = call => statuses,
            statuses = respond(tasks[0]) => statuses,
            statuses = respond(tasks[1]) => statuses,
        }
    }
}

#[tokio::test]
async fn a_call_reaches_its_service_unchanged_whatever_host_it_names() {
    let (mut harness, api, shop) = (ProxyHarness::new().await, task().await, task().await);
    harness.set_shop_tasks(&[&shop]).await;
    harness.set_api_port(harness.api_port(vec![backends("api", 1, &[&api])])).await;
    let mut client = harness.connect().await;
    client
        .send("GET /a/../%62 HTTP/1.1\r\nHost: shop.test\r\nX-Forwarded-Proto: https\r\n\r\n")
        .await;
    let mut task = harness.accept(&api).await;
    let head = task.read_until("\r\n\r\n").await;
    for part in ["GET /a/../%62 ", "x-forwarded-proto: https", "x-forwarded-for: 127.0.0.1"] {
        assert!(head.contains(part), "{part} is not in {head}");
    }
    task.send(OK).await;
    client.read_until("200 OK").await;
    let usage = loop {
        if let ProxyReport::Usage(usage) = harness.report().await {
            break usage;
        }
    };
    let subject = MetricsSubject::Call { caller: "web".to_owned(), called: "api".to_owned() };
    assert_eq!((&usage[0].subject, usage[0].statuses), (&subject, [0, 1, 0, 0, 0]));
    harness.end([client]);
}

#[tokio::test]
async fn the_requests_of_one_connection_are_split_by_weight() {
    let (mut harness, old, new) = (ProxyHarness::new().await, task().await, task().await);
    let versions =
        vec![backends("api", 750_000, &[&old]), backends("api-canary", 250_000, &[&new])];
    harness.set_api_port(harness.api_port(versions)).await;
    let statuses = harness.statuses(400, [(&old, 200), (&new, 201)]).await;
    let to_canary = statuses.iter().filter(|it| *it == "201").count();
    assert!((50..=150).contains(&to_canary), "{to_canary} of 400");
    harness.end([]);
}

#[tokio::test]
async fn a_task_is_ejected_after_consecutive_server_errors() {
    let (mut harness, good, bad) = (ProxyHarness::new().await, task().await, task().await);
    let mut port =
        harness.api_port(vec![backends("api", 1, &[&good]), backends("new", 1, &[&bad])]);
    (port.policy.max_failures, port.policy.ejection_time) = (3, Duration::from_secs(3600));
    harness.set_api_port(port).await;
    let statuses = harness.statuses(60, [(&good, 200), (&bad, 500)]).await;
    assert_eq!(statuses.iter().filter(|it| *it == "500").count(), 3, "{statuses:?}");
    harness.end([]);
}

#[tokio::test]
async fn the_timeout_the_retries_and_the_request_limit_are_those_of_the_service() {
    let (mut harness, api) = (ProxyHarness::new().await, task().await);
    let mut port = harness.api_port(vec![backends("api", 1, &[&api])]);
    (port.policy.retries, port.policy.max_requests) = (0, 1);
    harness.set_api_port(port.clone()).await;
    let mut client = harness.connect().await;
    client.send("GET / HTTP/1.1\r\nHost: api\r\n\r\n").await;
    let mut task = harness.accept(&api).await;
    task.read_until("\r\n\r\n").await;
    assert_eq!(harness.connect().await.request_status("GET").await, "503");
    drop(task);
    client.read_until("502 Bad Gateway").await;
    port.policy.timeout = Duration::from_millis(50);
    harness.set_api_port(port).await;
    assert_eq!(harness.connect().await.request_status("GET").await, "504");
    harness.end([client]);
}

#[tokio::test]
async fn http2_stays_http2_and_upgrades_pass() {
    let (mut harness, api) = (ProxyHarness::new().await, task().await);
    harness.set_api_port(harness.api_port(vec![backends("api", 1, &[&api])])).await;
    let stream = hyper_util::rt::TokioIo::new(harness.connect().await.stream);
    let handshake = hyper::client::conn::http2::handshake(worker::WorkerExecutor, stream);
    let (mut sender, connection) = handshake.await.unwrap();
    worker::spawn(async move { drop(connection.await) });
    let request = http::Request::get("http://api/x").body(String::new()).unwrap();
    let serve = async {
        let stream = hyper_util::rt::TokioIo::new(harness.accept(&api).await.stream);
        let echo =
            hyper::service::service_fn(async |request: http::Request<hyper::body::Incoming>| {
                http::Response::builder()
                    .header("uri", request.uri().to_string())
                    .body(String::new())
            });
        let builder = hyper::server::conn::http2::Builder::new(worker::WorkerExecutor);
        builder.serve_connection(stream, echo).await
    };
    tokio::select! {
        response = sender.send_request(request) => assert_eq!(response.unwrap().headers()["uri"], "http://api/x"),
        ended = serve => panic!("{ended:?}"),
    }
    drop(sender);

    let mut client = harness.connect().await;
    client
        .send("GET / HTTP/1.1\r\nHost: api\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
        .await;
    let mut task = harness.accept(&api).await;
    task.read_until("upgrade: websocket").await;
    task.send("HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\nhello").await;
    client.read_until("hello").await;
    // The proxy's end of the HTTP/2 connection closes only when this runtime answers its GOAWAY.
    harness.shutdown.stop();
}

#[tokio::test]
async fn a_caller_that_is_no_longer_admitted_loses_its_connection() {
    let (mut harness, api) = (ProxyHarness::new().await, task().await);
    let port = harness.api_port(vec![backends("api", 1, &[&api])]);
    harness.set_api_port(port.clone()).await;
    let mut client = harness.connect().await;
    client.send("GET / HTTP/1.1\r\nHost: api\r\n\r\n").await;
    let mut task = harness.accept(&api).await;
    task.read_until("\r\n\r\n").await;
    task.send(OK).await;
    client.read_until("\r\n\r\n").await;
    harness.set_api_port(ServicePort { callers: BTreeMap::new(), ..port }).await;
    let read = harness.clock.timeout(TEST_TIMEOUT, client.stream.read(&mut [0])).await.unwrap();
    assert_eq!(read.unwrap(), 0);
    harness.end([client]);
}

#[tokio::test]
async fn a_tcp_connection_goes_to_the_task_with_the_fewest() {
    let (mut harness, first, second) = (ProxyHarness::new().await, task().await, task().await);
    let mut port = harness.api_port(vec![backends("api", 1, &[&first])]);
    port.protocol = ProxiedProtocol::Tcp;
    harness.set_api_port(port.clone()).await;
    let mut open = Vec::new();
    for (round, listener) in [&first, &second].into_iter().enumerate() {
        for number in 0..5 {
            let (mut client, mut task) = (harness.connect().await, harness.accept(listener).await);
            task.send(&format!("the server speaks first {round}.{number}")).await;
            client.read_until(&format!("{round}.{number}")).await;
            open.extend([client, task]);
        }
        port.backends = vec![backends("api", 1, &[&first, &second])];
        harness.set_api_port(port.clone()).await;
    }
    harness.end(open);
}
