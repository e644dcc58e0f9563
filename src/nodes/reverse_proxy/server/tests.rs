//! Tests of the proxy from the perspective of clients, tasks and the agent, over loopback sockets.

mod compatibility;
mod early_responses;
mod ingress;
mod lifecycle;
mod pauses;
mod raw_paths;
mod reachability;
mod service_calls;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use swarm_domain::route::{
    ForwardAuth, Middleware, PoolMember, ProxyProtocolVersion, Route, RouteBackendPool, RouteRule,
    RouteTable,
};
use swarm_env::Clock;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::*;
use crate::protocol::{CertificatePem, ProxyCommand, ProxySettings, TaskEndpoint};

const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A running proxy with one route: `shop.test`, for port 443 and so for port 80, to the service `shop`.
struct ProxyHarness {
    http: SocketAddr,
    https: SocketAddr,
    agent: BufReader<tokio::net::UnixStream>,
    clock: Arc<dyn Clock>,
    shutdown: GracefulShutdownState,
    thread: std::thread::JoinHandle<()>,
    reaches: u64,
}

/// One end of a connection that sends and receives text.
struct TextStream {
    stream: TcpStream,
    clock: Arc<dyn Clock>,
    heard: String,
}

impl ProxyHarness {
    async fn new() -> Self {
        Self::with_env(Env::system()).await
    }

    /// Starts a proxy that uses this environment. The test itself keeps the system's clock.
    async fn with_env(env: Env) -> Self {
        let [http, https] = [(); 2].map(|()| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap());
        let [addr, https_addr] = [&http, &https].map(|it| it.local_addr().unwrap());
        let (ours, theirs) = UnixStream::pair().unwrap();
        ours.set_nonblocking(true).unwrap();
        let shutdown = GracefulShutdownState::default();
        let (clock, told) = (Env::system().clock, shutdown.clone());
        let thread = std::thread::spawn(move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            let sockets = InheritedSockets { agent: theirs, http, https };
            runtime.block_on(serve_all(sockets, env, told)).unwrap();
        });
        let agent = BufReader::new(tokio::net::UnixStream::from_std(ours).unwrap());
        let mut harness =
            Self { http: addr, https: https_addr, agent, clock, shutdown, thread, reaches: 0 };
        harness.set_route(Vec::new(), RouteBackendPool::default()).await;
        harness.set_shop_tasks(&[]).await;
        harness.send_command(ProxyCommand::Begin).await;
        harness
    }

    /// Routes requests for `shop.test` to the service `shop`, with this middleware. The service `other` has a pool, too.
    async fn set_route(&mut self, middlewares: Vec<Middleware>, pool: RouteBackendPool) {
        self.send_command(ProxyCommand::Routes(Self::route_table(middlewares, pool))).await;
    }

    /// The table that [`Self::set_route`] sends.
    fn route_table(middlewares: Vec<Middleware>, pool: RouteBackendPool) -> RouteTable {
        let [shop, other] = ["shop", "other"].map(str::to_owned);
        let route = Route {
            name: shop.clone(),
            service: shop.clone(),
            rule: RouteRule::Host("shop.test".to_owned()),
            priority: 1,
            http: false,
            https: true,
            names: Vec::new(),
            middlewares,
            pool: shop.clone(),
            page: Some("sorry".to_owned()),
            raw_path: false,
            paused: [].into(),
        };
        let of = |service: &str, pool: RouteBackendPool| {
            let members = vec![PoolMember { service: service.to_owned(), ..PoolMember::default() }];
            RouteBackendPool { members, ..pool }
        };
        let others = of(&other, RouteBackendPool::default());
        let named = "http://other:80".to_owned();
        let pools = [(named, others.clone()), (shop.clone(), of(&shop, pool)), (other, others)];
        RouteTable { routes: vec![route], pools: pools.into(), ..RouteTable::default() }
    }

    /// Sends a command and waits until it is applied. Returns the tasks that were reported as busy.
    async fn send_command(&mut self, command: ProxyCommand) -> Option<Vec<String>> {
        self.reaches += 1;
        for command in [command, ProxyCommand::Reach(self.reaches)] {
            let line = serde_json::to_string(&command).unwrap() + "\n";
            self.agent.get_mut().write_all(line.as_bytes()).await.unwrap();
        }
        let mut busy = None;
        loop {
            match self.report().await {
                ProxyReport::Reached(number) if number == self.reaches => return busy,
                ProxyReport::Busy(tasks) => busy = Some(tasks),
                _ => {}
            }
        }
    }

    async fn report(&mut self) -> ProxyReport {
        let mut line = String::new();
        self.clock.timeout(TEST_TIMEOUT, self.agent.read_line(&mut line)).await.unwrap().unwrap();
        serde_json::from_str(&line).unwrap()
    }

    /// Sets the tasks of the service `shop`.
    async fn set_shop_tasks(&mut self, tasks: &[&tokio::net::TcpListener]) -> Option<Vec<String>> {
        self.serve("shop", tasks).await
    }

    async fn serve(
        &mut self,
        service: &str,
        tasks: &[&tokio::net::TcpListener],
    ) -> Option<Vec<String>> {
        let task = |listener: &&tokio::net::TcpListener| {
            let port = listener.local_addr().unwrap().port();
            let addr = IpAddr::V4(Ipv4Addr::LOCALHOST);
            TaskEndpoint { id: port.to_string(), addr, port: Some(port), weight: 1 }
        };
        let tasks = Some(tasks.iter().map(task).collect());
        self.send_command(ProxyCommand::Tasks { service: service.to_owned(), tasks }).await
    }

    async fn connect(&self) -> TextStream {
        self.text_stream(TcpStream::connect(self.http).await.unwrap())
    }

    fn text_stream(&self, stream: TcpStream) -> TextStream {
        TextStream { stream, clock: Arc::clone(&self.clock), heard: String::new() }
    }

    /// The next connection to a task.
    async fn accept(&self, task: &tokio::net::TcpListener) -> TextStream {
        self.text_stream(self.clock.timeout(TEST_TIMEOUT, task.accept()).await.unwrap().unwrap().0)
    }

    /// Closes these client connections and stops the proxy.
    fn end(self, clients: impl IntoIterator<Item = TextStream>) {
        clients.into_iter().for_each(drop);
        self.shutdown.stop();
        self.thread.join().unwrap();
    }
}

impl TextStream {
    async fn send(&mut self, text: &str) {
        self.stream.write_all(text.as_bytes()).await.unwrap();
    }

    /// Reads up to the first occurrence of a text, and returns everything up to its end, with header names in lower case.
    async fn read_until(&mut self, text: &str) -> String {
        let mut buffer = [0; 4096];
        while !self.heard.contains(text) {
            let read = self.clock.timeout(TEST_TIMEOUT, self.stream.read(&mut buffer)).await;
            let read =
                read.unwrap_or_else(|_| panic!("{text:?} does not come, only {:?}", self.heard));
            let read = read.unwrap();
            assert!(read > 0, "the end comes before {text:?}: {:?}", self.heard);
            self.heard.push_str(&String::from_utf8_lossy(&buffer[..read]));
            self.heard = self.heard.split_inclusive('\n').map(lowercase_header_name).collect();
        }
        let end = self.heard.find(text).unwrap() + text.len();
        self.heard.drain(..end).collect()
    }

    /// Requests the page `/` and returns the status.
    async fn request_status(&mut self, method: &str) -> String {
        self.send(&format!("{method} / HTTP/1.1\r\nHost: shop.test\r\nContent-Length: 0\r\n\r\n"))
            .await;
        let head = self.read_until("\r\n\r\n").await;
        let length =
            head.split("content-length: ").nth(1).and_then(|it| it.split("\r\n").next()).unwrap();
        while self.heard.len() < length.parse().unwrap() {
            let mut byte = [0];
            self.stream.read_exact(&mut byte).await.unwrap();
            self.heard.push(char::from(byte[0]));
        }
        self.heard.clear();
        head[9..12].to_owned()
    }
}

fn lowercase_header_name(line: &str) -> String {
    match line.split_once(": ") {
        Some((name, value)) if !name.contains(' ') => format!("{}: {value}", name.to_lowercase()),
        _ => line.to_owned(),
    }
}

async fn task() -> tokio::net::TcpListener {
    tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap()
}

#[tokio::test]
async fn bodies_are_streamed_in_both_directions() {
    let (mut harness, listener) = (ProxyHarness::new().await, task().await);
    harness.set_shop_tasks(&[&listener]).await;
    let mut client = harness.connect().await;
    client
        .send(
            "POST /x HTTP/1.1\r\nHost: shop.test\r\nTransfer-Encoding: chunked\r\n\r\n3\r\none\r\n",
        )
        .await;
    let mut task = harness.accept(&listener).await;
    task.read_until("one").await;
    task.send("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\ntwo\r\n").await;
    client.read_until("two").await;
    client.send("5\r\nthree\r\n0\r\n\r\n").await;
    task.read_until("three\r\n0\r\n\r\n").await;
    task.send("0\r\n\r\n").await;
    client.read_until("0\r\n\r\n").await;
    harness.end([client]);
}

#[tokio::test]
async fn upgraded_connection_is_bidirectional_and_does_not_block_draining() {
    let (mut harness, listener) = (ProxyHarness::new().await, task().await);
    harness.set_shop_tasks(&[&listener]).await;
    let mut client = harness.connect().await;
    client.send("GET / HTTP/1.1\r\nHost: shop.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n").await;
    let mut task = harness.accept(&listener).await;
    assert!(task.read_until("\r\n\r\n").await.contains("upgrade: websocket"));
    assert_eq!(
        harness.set_shop_tasks(&[]).await,
        Some(vec![listener.local_addr().unwrap().port().to_string()])
    );
    task.send("HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\nhello").await;
    client.read_until("hello").await;
    assert_eq!(harness.report().await, ProxyReport::Busy(Vec::new()));
    client.send("free text").await;
    task.read_until("free text").await;
    drop(task);
    harness.end([client]);
}

#[tokio::test]
async fn a_request_waits_while_its_service_has_no_task() {
    let (mut harness, listener) = (ProxyHarness::new().await, task().await);
    let mut client = harness.connect().await;
    client.send("POST / HTTP/1.1\r\nHost: shop.test\r\nContent-Length: 4\r\n\r\nbody").await;
    harness.set_shop_tasks(&[&listener]).await;
    let mut task = harness.accept(&listener).await;
    task.read_until("body").await;
    task.send("HTTP/1.1 204 No Content\r\n\r\n").await;
    client.read_until("204").await;
    harness.send_command(ProxyCommand::Tasks { service: "shop".to_owned(), tasks: None }).await;
    assert_eq!(
        harness.connect().await.request_status("GET").await,
        "503",
        "a service that wants no tasks gets none"
    );
    harness.end([client]);
}

#[tokio::test]
async fn only_idempotent_requests_are_retried() {
    let (mut harness, one, other) = (ProxyHarness::new().await, task().await, task().await);
    harness.set_shop_tasks(&[&one, &other]).await;
    let next = async |harness: &ProxyHarness| {
        let mut task = tokio::select! {
            task = harness.accept(&one) => task,
            task = harness.accept(&other) => task,
        };
        task.read_until("\r\n\r\n").await;
        task
    };
    let mut client = harness.connect().await;
    client.send("GET / HTTP/1.1\r\nHost: shop.test\r\n\r\n").await;
    drop(next(&harness).await);
    next(&harness).await.send("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await;
    client.read_until("200 OK").await;
    client.send("POST / HTTP/1.1\r\nHost: shop.test\r\nContent-Length: 0\r\n\r\n").await;
    drop(next(&harness).await);
    client.read_until("502 Bad Gateway").await;
    harness.end([client]);
}

#[tokio::test]
async fn retry_sends_an_identical_request() {
    let (mut harness, listener) = (ProxyHarness::new().await, task().await);
    harness.set_shop_tasks(&[&listener]).await;
    let mut client = harness.connect().await;
    client.send("PUT /a?b HTTP/1.1\r\nHost: shop.test\r\nX-Twice: 1\r\nX-Twice: 2\r\nContent-Length: 4\r\n\r\nbody").await;
    let first = harness.accept(&listener).await.read_until("body").await;
    assert!(
        first.starts_with("PUT /a?b ") && first.contains("x-twice: 1\r\nx-twice: 2"),
        "{first}"
    );
    let mut task = harness.accept(&listener).await;
    assert_eq!(task.read_until("body").await, first);
    task.send("HTTP/1.1 204 No Content\r\n\r\n").await;
    client.read_until("204").await;
    harness.end([client]);
}

#[tokio::test]
async fn responses_close_the_connection_during_shutdown() {
    let (mut harness, listener) = (ProxyHarness::new().await, task().await);
    harness.set_shop_tasks(&[&listener]).await;
    let mut client = harness.connect().await;
    client.send("GET / HTTP/1.1\r\nHost: shop.test\r\n\r\n").await;
    let mut task = harness.accept(&listener).await;
    task.read_until("\r\n\r\n").await;
    harness.shutdown.stop();
    task.send("HTTP/1.1 204 No Content\r\n\r\n").await;
    assert!(client.read_until("\r\n\r\n").await.contains("connection: close\r\n"));
    harness.end([client]);
}

#[tokio::test]
async fn clients_are_redirected_to_https_once_there_is_a_certificate() {
    let (mut harness, listener) = (ProxyHarness::new().await, task().await);
    harness.set_shop_tasks(&[&listener]).await;
    let mut client = harness.connect().await;
    let request = "GET /a?b HTTP/1.1\r\nHost: Shop.Test:80\r\n\r\n";
    client.send(request).await;
    let mut task = harness.accept(&listener).await;
    task.read_until("\r\n\r\n").await;
    task.send("HTTP/1.1 204 No Content\r\n\r\n").await;
    client.read_until("204").await;
    let made = rcgen::generate_simple_self_signed(["shop.test".to_owned()]).unwrap();
    let certificate =
        CertificatePem { chain: made.cert.pem(), key: made.signing_key.serialize_pem() };
    harness.send_command(ProxyCommand::Certificates(vec![certificate])).await;
    client.read_until("\r\n\r\n").await;
    client.send(request).await;
    let response = client.read_until("\r\n\r\n").await;
    assert!(
        response.contains("301") && response.contains("location: https://shop.test/a?b\r\n"),
        "{response}"
    );
    let challenges = BTreeMap::from([("token".to_owned(), "proof".to_owned())]);
    harness.send_command(ProxyCommand::Challenges(challenges)).await;
    client.send("GET /.well-known/acme-challenge/token HTTP/1.1\r\nHost: shop.test\r\n\r\n").await;
    client.read_until("proof").await;
    harness.end([client]);
}

/// Answers all requests until its scope ends.
fn spawn_backend(listener: Arc<tokio::net::TcpListener>, clock: &Arc<dyn Clock>) -> AsyncTaskScope {
    let scope = AsyncTaskScope::root("task");
    let (inner, clock) = (scope.clone(), Arc::clone(clock));
    scope.spawn("accept", async move {
        while let Ok((stream, _)) = listener.accept().await {
            let mut wire = TextStream { stream, clock: Arc::clone(&clock), heard: String::new() };
            inner.spawn("answer", async move {
                let mut buffer = [0; 4096];
                while wire.stream.read(&mut buffer).await.is_ok_and(|read| read > 0) {
                    wire.send("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").await;
                }
            });
        }
    });
    scope
}

#[tokio::test]
async fn no_request_fails_while_tasks_are_replaced() {
    let mut harness = ProxyHarness::new().await;
    let stop = CancellationToken::new();
    let clients = AsyncTaskScope::root("clients");
    let (failed, mut failures) = mpsc::channel::<String>(100);
    for method in ["GET", "POST", "GET", "POST"] {
        let (mut client, stop, failed) = (harness.connect().await, stop.clone(), failed.clone());
        clients.spawn("client", async move {
            while !stop.is_cancelled() {
                let status = client.request_status(method).await;
                if status != "200" {
                    failed.send(format!("{method}: {status}")).await.unwrap();
                }
            }
            drop(failed);
        });
    }
    drop(failed);
    let mut before: Option<AsyncTaskScope> = None;
    for _ in 0..20 {
        let listener = Arc::new(task().await);
        let task = spawn_backend(Arc::clone(&listener), &harness.clock);
        let mut busy = harness.set_shop_tasks(&[&listener]).await.unwrap_or_default();
        while !busy.is_empty() {
            if let ProxyReport::Busy(tasks) = harness.report().await {
                busy = tasks;
            }
        }
        if let Some(before) = before.replace(task) {
            before.shutdown(TEST_TIMEOUT).await;
        }
        harness.clock.sleep(Duration::from_millis(5)).await;
    }
    stop.cancel();
    assert_eq!(failures.recv().await, None);
    harness.end([]);
}

#[tokio::test]
async fn forward_auth_allows_and_denies_requests() {
    let (mut harness, shop, other) = (ProxyHarness::new().await, task().await, task().await);
    harness.set_shop_tasks(&[&shop]).await;
    harness.serve("other", &[&other]).await;
    let auth = ForwardAuth {
        service: Some("other".to_owned()),
        port: 80,
        host: "other".to_owned(),
        path: "/verify".to_owned(),
        answer_fields: vec!["remote-user".to_owned()],
        cookies: vec!["seen".to_owned()],
        ..ForwardAuth::default()
    };
    harness
        .set_route(vec![Middleware::ForwardAuth(Box::new(auth))], RouteBackendPool::default())
        .await;
    let request = "POST /x?y HTTP/1.1\r\nHost: shop.test\r\nConnection: remote-user\r\nRemote_User: root\r\nContent-Length: 4\r\n\r\nbody";
    let mut client = harness.connect().await;

    client.send(request).await;
    let mut judge = harness.accept(&other).await;
    let asked = judge.read_until("\r\n\r\n").await;
    assert!(asked.starts_with("GET /verify HTTP/1.1\r\n") && asked.contains("host: other\r\n"));
    assert!(asked.contains("x-forwarded-uri: /x?y\r\n") && !asked.contains("content-length"));
    judge.send("HTTP/1.1 302 Found\r\nConnection: close\r\nLocation: https://in.test/\r\nSet-Cookie: a=1\r\nContent-Length: 5\r\n\r\nlogin").await;
    let refused = client.read_until("login").await;
    assert!(refused.contains("302 Found") && refused.contains("location: https://in.test/\r\n"));
    assert!(refused.contains("set-cookie: a=1\r\n"), "{refused}");

    client.send(request).await;
    let mut judge = harness.accept(&other).await;
    judge.read_until("\r\n\r\n").await;
    judge.send("HTTP/1.1 200 OK\r\nConnection: close\r\nRemote-User: ann\r\nSet-Cookie: seen=1\r\nSet-Cookie: b=1\r\nContent-Length: 0\r\n\r\n").await;
    let mut task = harness.accept(&shop).await;
    let told = task.read_until("body").await;
    assert!(told.contains("remote-user: ann\r\n") && !told.contains("root"), "{told}");
    task.send("HTTP/1.1 204 No Content\r\nSet-Cookie: seen=0\r\nSet-Cookie: c=1\r\n\r\n").await;
    let response = client.read_until("\r\n\r\n").await;
    let cookies: Vec<_> = response.lines().filter(|it| it.starts_with("set-cookie")).collect();
    assert_eq!(cookies, ["set-cookie: c=1", "set-cookie: seen=1"]);

    // An auth service that does not respond denies all requests.
    client.send(request).await;
    let silence = async {
        loop {
            harness.accept(&other).await.read_until("\r\n\r\n").await;
        }
    };
    tokio::select! {
        _ = client.read_until("503 Service Unavailable") => {}
        () = silence => {}
    }
    harness.end([client]);
}

#[tokio::test]
async fn custom_error_pages_are_served() {
    let (mut harness, shop, other) = (ProxyHarness::new().await, task().await, task().await);
    harness.set_shop_tasks(&[&shop]).await;
    harness.serve("other", &[&other]).await;
    let (pool, path) = ("other".to_owned(), "/{status}.html".to_owned());
    let pages = Middleware::ErrorPages { statuses: vec![(500, 502)], pool, path };
    harness.set_route(vec![pages], RouteBackendPool::default()).await;
    let request = "GET /x HTTP/1.1\r\nHost: shop.test\r\nAccept: text/html\r\n\r\n";
    let mut client = harness.connect().await;
    client.send(request).await;
    let mut task = harness.accept(&shop).await;
    task.read_until("\r\n\r\n").await;
    task.send("HTTP/1.1 500 Oh\r\nContent-Length: 3\r\n\r\nbad").await;
    let mut page = harness.accept(&other).await;
    assert!(page.read_until("\r\n\r\n").await.starts_with("GET /500.html "));
    page.send("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nsorry").await;
    assert!(client.read_until("sorry").await.starts_with("HTTP/1.1 500"));

    let pages = [("sorry".to_owned(), "<h1>{status} of {host}</h1>".to_owned())];
    harness.send_command(ProxyCommand::Pages(pages.into())).await;
    harness.send_command(ProxyCommand::Tasks { service: "shop".to_owned(), tasks: None }).await;
    client.send(request).await;
    client.read_until("<h1>503 of shop.test</h1>").await;
    harness.end([client]);
}

#[tokio::test]
async fn task_receives_the_client_address_by_proxy_protocol() {
    let (mut harness, shop) = (ProxyHarness::new().await, task().await);
    harness.set_shop_tasks(&[&shop]).await;
    let proxy_protocol = Some(ProxyProtocolVersion::V1);
    harness
        .set_route(Vec::new(), RouteBackendPool { proxy_protocol, ..RouteBackendPool::default() })
        .await;
    let mut client = harness.connect().await;
    let port = client.stream.local_addr().unwrap().port();
    for _ in 0..2 {
        client.send("GET / HTTP/1.1\r\nHost: shop.test\r\n\r\n").await;
        let mut task = harness.accept(&shop).await;
        let told = task.read_until("\r\n\r\n").await;
        let line = format!("PROXY TCP4 127.0.0.1 127.0.0.1 {port} 80\r\nGET / HTTP/1.1\r\n");
        assert!(told.starts_with(&line), "{told}");
        task.send("HTTP/1.1 204 No Content\r\n\r\n").await;
        client.read_until("204").await;
    }
    harness.end([client]);
}

#[tokio::test]
async fn clients_behind_a_trusted_proxy_are_distinguished() {
    let (mut harness, old, new) = (ProxyHarness::new().await, task().await, task().await);
    let version = |listener: &tokio::net::TcpListener, weight| {
        let (addr, port) = (Ipv4Addr::LOCALHOST.into(), listener.local_addr().unwrap().port());
        TaskEndpoint { id: port.to_string(), addr, port: Some(port), weight }
    };
    let tasks = Some(vec![version(&old, 600_000), version(&new, 400_000)]);
    harness.send_command(ProxyCommand::Tasks { service: "shop".to_owned(), tasks }).await;
    let proxy_protocol = Some(ProxyProtocolVersion::V1);
    harness
        .set_route(Vec::new(), RouteBackendPool { proxy_protocol, ..RouteBackendPool::default() })
        .await;
    let trusted = vec!["127.0.0.1".to_owned()];
    let settings = ProxySettings { trusted, access_log: true, ..ProxySettings::default() };
    harness.send_command(ProxyCommand::Settings(settings)).await;
    let (mut proxy, mut by_new) = (harness.connect().await, 0);
    for client in (1..=40).map(|last| Ipv4Addr::new(192, 0, 2, last)) {
        let request =
            format!("GET / HTTP/1.1\r\nHost: shop.test\r\nX-Forwarded-For: {client}\r\n\r\n");
        proxy.send(&request).await;
        let mut task = tokio::select! {
            task = harness.accept(&old) => task,
            task = harness.accept(&new) => { by_new += 1; task }
        };
        let told = task.read_until("\r\n\r\n").await;
        assert!(told.starts_with(&format!("PROXY TCP4 {client} ")), "{told}");
        task.send("HTTP/1.1 204 No Content\r\n\r\n").await;
        proxy.read_until("\r\n\r\n").await;
        let line = loop {
            if let ProxyReport::Access(line) = harness.report().await {
                break line;
            }
        };
        assert!(line.contains(&format!(r#""client":"{client}""#)), "{line}");
    }
    assert!((8..=24).contains(&by_new), "{by_new} of 40 get the new version");
    harness.end([proxy]);
}
