//! Measures requests to managers: throughput and tail latency, the cost of authentication, and the time to the first byte
//! of an exec. `scripts/bench/api.sh` prepares the hosts.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Subcommand;
use http::{Method, Request};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;

use super::median;

/// The number of concurrent connections, each of which sends one request after the other.
const CONNECTIONS: usize = 32;
/// The number of rounds for each system.
const ROUNDS: u64 = 5;

#[derive(Subcommand)]
pub(super) enum ApiBench {
    /// Reads and writes as fast as the managers answer, in turn for each cluster; prints a row.
    Rates {
        /// The sockets of our managers.
        #[arg(long, num_args = 1..)]
        ours: Vec<PathBuf>,
        /// The sockets of Docker Swarm's managers.
        #[arg(long, num_args = 0..)]
        theirs: Vec<PathBuf>,
        /// The time for each figure in all.
        #[arg(long, default_value_t = 5)]
        seconds: u64,
    },
    /// One request after the other by the local socket, by certificate and by token; prints a table.
    Login {
        socket: PathBuf,
        /// A manager's address with port.
        manager: String,
        /// A folder with `ca.pem`, `cert.pem` and `key.pem`.
        folder: PathBuf,
        token: String,
        #[arg(long, default_value_t = 2_000)]
        requests: usize,
    },
    /// A command in a container of another host, by a manager and by that host's engine; prints a table.
    Exec {
        socket: PathBuf,
        engine: PathBuf,
        container: String,
        /// An address of that host.
        peer: String,
        #[arg(long, default_value_t = 30)]
        runs: usize,
    },
}

impl ApiBench {
    pub(super) async fn run(self) {
        match self {
            Self::Rates { ours, theirs, seconds } => rates(&ours, &theirs, seconds).await,
            Self::Login { socket, manager, folder, token, requests } => {
                login(&socket, &manager, &folder, &token, requests).await;
            }
            Self::Exec { socket, engine, container, peer, runs } => {
                exec(&socket, &engine, &container, &peer, runs).await;
            }
        }
    }
}

/// A persistent HTTP connection.
struct Connection {
    sender: SendRequest<Full<Bytes>>,
    authorization: Option<String>,
}

impl Connection {
    async fn over(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Self {
        let (sender, connection) = handshake(TokioIo::new(stream)).await.unwrap();
        tokio::task::spawn(connection);
        Self { sender, authorization: None }
    }

    async fn unix(path: &Path) -> Self {
        Self::over(UnixStream::connect(path).await.unwrap()).await
    }

    async fn send(&mut self, method: Method, path: &str, body: Option<&Value>) -> Value {
        let body = body.map_or_else(Bytes::new, |body| serde_json::to_vec(body).unwrap().into());
        let mut request = Request::builder()
            .method(method.clone())
            .uri(path)
            .header("host", "docker")
            .header("content-type", "application/json");
        if let Some(authorization) = &self.authorization {
            request = request.header("authorization", authorization);
        }
        self.sender.ready().await.unwrap();
        let answer =
            self.sender.send_request(request.body(Full::new(body)).unwrap()).await.unwrap();
        let status = answer.status();
        let bytes = answer.into_body().collect().await.unwrap().to_bytes();
        let text = String::from_utf8_lossy(&bytes);
        assert!(status.is_success(), "{method} {path}: {status} {text}");
        serde_json::from_slice(&bytes).unwrap_or(Value::Null)
    }
}

/// The request that a connection sends repeatedly.
#[derive(Clone, Copy)]
enum Operation {
    Read,
    Write,
}

/// Requests of one kind to one cluster.
#[derive(Default)]
struct Load {
    /// The requests per second in each round.
    rates: Vec<f64>,
    /// The latency of each request, in milliseconds.
    times: Vec<f64>,
}

fn config(name: &str) -> Value {
    json!({"Name": name, "Data": "aGVsbG8="})
}

impl Load {
    /// Runs one round: every connection sends one request after the other.
    async fn run_round(
        &mut self,
        managers: &[PathBuf],
        act: Operation,
        id: &str,
        turn: u64,
        length: Duration,
    ) {
        let began = Instant::now();
        let lines = (0..CONNECTIONS).map(|line| {
            let (manager, id) = (managers[line % managers.len()].clone(), id.to_owned());
            tokio::task::spawn(async move {
                let (mut line_to, mut times) = (Connection::unix(&manager).await, Vec::new());
                while began.elapsed() < length {
                    let name = format!("bench-{turn}-{line}-{}", times.len());
                    let sent = Instant::now();
                    match act {
                        Operation::Read => {
                            line_to.send(Method::GET, &format!("/configs/{id}"), None).await
                        }
                        Operation::Write => {
                            let body = config(&name);
                            line_to.send(Method::POST, "/configs/create", Some(&body)).await
                        }
                    };
                    times.push(sent.elapsed().as_secs_f64() * 1e3);
                }
                times
            })
        });
        let mut count = 0;
        for line in lines.collect::<Vec<_>>() {
            let times = line.await.unwrap();
            count += times.len();
            self.times.extend(times);
        }
        self.rates.push(count as f64 / began.elapsed().as_secs_f64());
    }

    fn summary(&self) -> String {
        let mut times = self.times.clone();
        times.sort_by(f64::total_cmp);
        let slow = times[(times.len() * 99 / 100).min(times.len() - 1)];
        format!("{:.0} /s, {slow:.1} ms", median(&self.rates))
    }
}

async fn rates(ours: &[PathBuf], theirs: &[PathBuf], seconds: u64) {
    let clusters = [ours, theirs].map(|managers| (!managers.is_empty()).then_some(managers));
    let mut loads: [[Load; 2]; 2] = Default::default();
    let mut ids = Vec::new();
    for managers in clusters.iter().flatten() {
        let name = format!("read-{}", managers.len());
        let made = Connection::unix(&managers[0]).await;
        let made = { made }.send(Method::POST, "/configs/create", Some(&config(&name))).await;
        ids.push(made["ID"].as_str().unwrap().to_owned());
    }
    let length = Duration::from_secs(seconds) / u32::try_from(ROUNDS).unwrap();
    // The first round is not counted.
    for turn in 0..=ROUNDS {
        for (act, which) in [(Operation::Read, 0), (Operation::Write, 1)] {
            for (cluster, managers) in clusters.iter().flatten().enumerate() {
                let mut load = Load::default();
                let turn = turn * 100 + u64::try_from(managers.len()).unwrap();
                load.run_round(managers, act, &ids[cluster], turn, length).await;
                if turn > 0 {
                    loads[cluster][which].rates.extend(load.rates);
                    loads[cluster][which].times.extend(load.times);
                }
            }
        }
    }
    let summary = |cluster: usize, which: usize| match clusters[cluster] {
        Some(_) => loads[cluster][which].summary(),
        None => "".to_owned(),
    };
    let cells = [summary(0, 0), summary(1, 0), summary(0, 1), summary(1, 1)];
    println!("| {} | {} |", ours.len(), cells.join(" | "));
}

async fn tls(manager: &str, folder: &Path, token: Option<&str>) -> Connection {
    let read = |name: &str| std::fs::read(folder.join(name)).unwrap();
    let mut roots = RootCertStore::empty();
    for root in CertificateDer::pem_slice_iter(&read("ca.pem")) {
        roots.add(root.unwrap()).unwrap();
    }
    let provider = Arc::new(swarm_env::crypto::tls_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_root_certificates(roots);
    let config = match token {
        Some(_) => config.with_no_client_auth(),
        None => {
            let own = read("cert.pem");
            let chain = CertificateDer::pem_slice_iter(&own).map(Result::unwrap).collect();
            let key = PrivateKeyDer::from_pem_slice(&read("key.pem")).unwrap();
            config.with_client_auth_cert(chain, key).unwrap()
        }
    };
    let host = manager.rsplit_once(':').unwrap().0.to_owned();
    let stream = TcpStream::connect(manager).await.unwrap();
    stream.set_nodelay(true).unwrap();
    let name = ServerName::try_from(host).unwrap();
    let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await.unwrap();
    Connection {
        authorization: token.map(|it| format!("Bearer {it}")),
        ..Connection::over(stream).await
    }
}

async fn login(socket: &Path, manager: &str, folder: &Path, token: &str, requests: usize) {
    let made = Connection::unix(socket).await;
    let made = { made }.send(Method::POST, "/configs/create", Some(&config("login"))).await;
    let path = format!("/configs/{}", made["ID"].as_str().unwrap());
    let mut lines = [
        ("the local socket", Connection::unix(socket).await),
        ("a certificate, by TLS", tls(manager, folder, None).await),
        ("a token, by TLS", tls(manager, folder, Some(token)).await),
    ];
    let mut times: [Vec<f64>; 3] = Default::default();
    for _ in 0..requests {
        for ((_, line), times) in lines.iter_mut().zip(&mut times) {
            let sent = Instant::now();
            line.send(Method::GET, &path, None).await;
            times.push(sent.elapsed().as_secs_f64() * 1e6);
        }
    }
    println!(
        "| one request after the other, on a kept connection, by … | median | more |\n|---|---|---|"
    );
    let first = median(&times[0]);
    for ((what, _), times) in lines.iter().zip(&times) {
        let time = median(times);
        println!("| {what} | {time:.0} µs | {:.0} µs |", time - first);
    }
}

/// Milliseconds from the request for a command to its first byte.
async fn first_byte(socket: &Path, container: &str) -> f64 {
    let wish = json!({"AttachStdout": true, "Tty": true, "Cmd": ["echo", "x"]});
    let sent = Instant::now();
    let mut line = Connection::unix(socket).await;
    let made = line.send(Method::POST, &format!("/containers/{container}/exec"), Some(&wish)).await;
    let (id, body) = (made["Id"].as_str().unwrap(), r#"{"Detach":false,"Tty":true}"#);
    let mut stream = UnixStream::connect(socket).await.unwrap();
    let head = format!(
        "POST /exec/{id}/start HTTP/1.1\r\nHost: docker\r\nContent-Type: application/json\r\n\
         Connection: Upgrade\r\nUpgrade: tcp\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    loop {
        let count = stream.read_buf(&mut answer).await.unwrap();
        let end = answer.windows(4).position(|it| it == b"\r\n\r\n");
        if end.is_some_and(|end| answer.len() > end + 4) {
            return sent.elapsed().as_secs_f64() * 1e3;
        }
        assert!(count > 0, "no output: {}", String::from_utf8_lossy(&answer));
    }
}

async fn exec(socket: &Path, engine: &Path, container: &str, peer: &str, runs: usize) {
    let (mut ours, mut own, mut trips) = (Vec::new(), Vec::new(), Vec::new());
    for run in 0..=runs {
        let took = (first_byte(socket, container).await, first_byte(engine, container).await);
        let sent = Instant::now();
        // A refusal takes one round trip, too.
        drop(TcpStream::connect(peer).await);
        if run > 0 {
            ours.push(took.0);
            own.push(took.1);
            trips.push(sent.elapsed().as_secs_f64() * 1e3);
        }
    }
    let ratios: Vec<f64> = ours.iter().zip(&own).map(|(ours, own)| ours / own).collect();
    println!("| `exec` in a container of another host, until its first byte | median |\n|---|---|");
    println!("| by a manager | {:.1} ms |", median(&ours));
    println!("| by that host's engine | {:.1} ms |", median(&own));
    println!("| ratio, in turn | {:.2} |", median(&ratios));
    println!("| a round trip between the hosts | {:.2} ms |", median(&trips));
}
