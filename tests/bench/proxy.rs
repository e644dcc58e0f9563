//! Compares the reverse proxy with HAProxy, nginx and Traefik: `cargo bench --profile dist --bench proxy`.
//!
//! Each proxy in turn forwards the same requests of `h2load` and `wrk` to one backend, on loopback. Proxies that are not
//! installed are skipped. `SWARM_BIN` selects another build of ours. The argument `between-services` runs only the
//! case of calls between services.
//!
//! Goals: per request, at most 1.25 times HAProxy's CPU time and a third of Traefik's, also with TLS, with HTTP/2, with
//! 1,000 routes and between services; at half load, a 99th percentile no worse than HAProxy's; for bodies of any size, a constant time
//! per byte and no additional memory.
#![expect(clippy::disallowed_methods, reason = "a benchmark measures real time and prints")]

use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::{Pid, SysconfVar, sysconf};
use swarm_domain::network::traffic::RequestPolicy;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

/// How long one proxy is measured in one round, in seconds.
const WINDOW: u32 = 1;
/// The number of rounds, of which the median counts. Many short rounds even out changes in the machine's speed.
const ROUNDS: usize = 15;
/// The routes of which one is used; the others must not cost anything.
const ROUTES: usize = 1_000;
const HOST: &str = "site-500.test";
const PAGE: usize = 1_024;
const MIB: usize = 1 << 20;
/// Bodies, in MiB.
const BODIES: [usize; 2] = [8, 1_024];

/// The client protocols, with the number of connections and of concurrent requests on each.
const PROTOCOLS: [(&str, &[&str]); 3] = [
    ("HTTP/1.1", &["--h1", "-c32", "-m1"]),
    ("HTTP/1.1 with TLS", &["--h1", "-c32", "-m1"]),
    ("HTTP/2 with TLS", &["-c8", "-m4"]),
];

/// Makes HAProxy add the headers that our proxy and Traefik always add.
const FORWARDED_HEADERS: [&str; 5] = [
    "x-forwarded-proto http",
    "x-forwarded-port 80",
    "x-forwarded-host %[req.hdr(host)]",
    "x-forwarded-server host-1",
    "x-real-ip %[src]",
];

/// A proxy that listens.
struct Proxy {
    name: &'static str,
    /// For HTTP and for HTTPS.
    ports: [u16; 2],
    child: Child,
    /// The agent's end; the proxy serves as long as it lives.
    _agent: Option<UnixStream>,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // It may have ended by itself.
        killpg(self.group(), Signal::SIGTERM).ok();
        self.child.wait().ok();
    }
}

impl Proxy {
    fn start(name: &'static str, ports: [u16; 2], command: &mut Command) -> Option<Self> {
        let quiet = command.stdout(Stdio::null()).stderr(Stdio::null()).stdin(Stdio::null());
        let child = quiet.process_group(0).spawn().ok()?;
        Some(Self { name, ports, child, _agent: None })
    }

    fn group(&self) -> Pid {
        Pid::from_raw(self.child.id().try_into().unwrap())
    }

    /// Its processes, with the fields of their `stat` behind the name, which may contain anything.
    fn processes(&self) -> Vec<(PathBuf, Vec<String>)> {
        let group = self.group().to_string();
        let all = std::fs::read_dir("/proc").unwrap().map(|it| it.unwrap().path());
        let read = all.map(|path| {
            let stat = std::fs::read_to_string(path.join("stat")).unwrap_or_default();
            let fields = stat.rsplit(") ").next().unwrap().split(' ').map(str::to_owned);
            (path, fields.collect::<Vec<_>>())
        });
        read.filter(|(_, fields)| fields.get(2) == Some(&group)).collect()
    }

    /// The processor time of all its processes so far, in seconds.
    fn cpu_time(&self) -> f64 {
        let ticks = self.processes().into_iter().map(|(_, fields)| {
            fields[11].parse::<u32>().unwrap() + fields[12].parse::<u32>().unwrap()
        });
        let per_second = sysconf(SysconfVar::CLK_TCK).unwrap().unwrap();
        f64::from(ticks.sum::<u32>()) / f64::from(i32::try_from(per_second).unwrap())
    }

    /// Resets the proxy's peak memory.
    fn reset_peak_memory(&self) {
        for (path, _) in self.processes() {
            std::fs::write(path.join("clear_refs"), "5").unwrap();
        }
    }

    /// The proxy's peak resident memory since the last reset, in MiB.
    fn peak(&self) -> u32 {
        let of = |path: &Path| -> Option<u32> {
            let status = std::fs::read_to_string(path.join("status")).ok()?;
            let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
            line.split_whitespace().next()?.parse().ok()
        };
        self.processes().iter().filter_map(|(path, _)| of(path)).sum::<u32>() / 1_024
    }

    /// Runs `wrk`, whose requests have no header but `Host`; returns their number.
    fn load_with_wrk(&self) -> u32 {
        let mut load = Command::new("wrk");
        load.args(["-t1", "-c32", &format!("-d{WINDOW}s"), "-H", &format!("Host: {HOST}")]);
        let output = load.arg(format!("http://127.0.0.1:{}/page", self.ports[0])).output();
        let output =
            String::from_utf8(output.unwrap_or_else(|error| panic!("wrk: {error}")).stdout)
                .unwrap();
        let count =
            output.lines().find_map(|line| line.trim().split_once(" requests in ")?.0.parse().ok());
        count
            .filter(|_| !output.contains("Non-2xx"))
            .unwrap_or_else(|| panic!("{}: {output}", self.name))
    }

    /// Runs `h2load` against it; returns the requests that were answered with a page.
    fn load(&self, protocol: usize, more: &[&str]) -> u32 {
        let (scheme, port) =
            if protocol == 0 { ("http", self.ports[0]) } else { ("https", self.ports[1]) };
        let mut load = Command::new("h2load");
        load.args(PROTOCOLS[protocol].1).args(more).arg(format!("--connect-to=127.0.0.1:{port}"));
        for field in
            ["accept: text/html,*/*", "accept-language: en", "cookie: session=0123456789ab"]
        {
            load.args(["-H", field]);
        }
        let output = load.arg(format!("{scheme}://{HOST}/page?a=b")).output();
        let output =
            output.unwrap_or_else(|error| panic!("h2load (nghttp2-client): {error}")).stdout;
        let output = String::from_utf8(output).unwrap();
        let line = output.lines().find(|line| line.starts_with("status codes:"));
        let count = line.and_then(|line| line.split_whitespace().nth(2)?.parse().ok());
        count.filter(|count| *count > 0).unwrap_or_else(|| panic!("{}: {output}", self.name))
    }
}

fn free_ports() -> [u16; 2] {
    let listen = || std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    [listen(), listen()].map(|it| it.local_addr().unwrap().port())
}

/// Starts our proxy with the commands that `configure` returns for its HTTP port.
fn start_swarm(configure: impl FnOnce(u16) -> Vec<serde_json::Value>) -> Proxy {
    let listen = || std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let (http, https) = (listen(), listen());
    let ports = [&http, &https].map(|it| it.local_addr().unwrap().port());
    let (mut ours, theirs) = UnixStream::pair().unwrap();
    let program = std::env::var_os("SWARM_BIN");
    let mut command = Command::new(program.unwrap_or_else(|| env!("CARGO_BIN_EXE_swarm").into()));
    command
        .arg("front")
        .stdin(OwnedFd::from(theirs))
        .stdout(OwnedFd::from(http))
        .stderr(OwnedFd::from(https));
    let child = command.process_group(0).spawn().unwrap();
    drop(command);
    for order in configure(ports[0]).into_iter().chain([serde_json::json!("Begin")]) {
        writeln!(ours, "{order}").unwrap();
    }
    let mut ready = String::new();
    BufReader::new(&ours).read_line(&mut ready).unwrap();
    assert_eq!(ready.trim(), "\"Ready\"");
    Proxy { name: "swarm", ports, child, _agent: Some(ours) }
}

/// Starts our proxy for calls between services. Its own HTTP address stands for the virtual IP of one of them.
fn swarm_between_services(task: u16) -> Proxy {
    start_swarm(|http| {
        let service = |number: usize| {
            let vip =
                Ipv4Addr::from(u32::from(Ipv4Addr::LOCALHOST) + u32::try_from(number).unwrap());
            let name = format!("service-{number}");
            let tasks =
                [serde_json::json!({"id": name, "addr": "127.0.0.1", "port": task, "weight": 1})];
            let port = serde_json::json!({
                "service": name, "vips": [vip], "port": http, "protocol": "Http", "policy": RequestPolicy::default(),
                "callers": {"127.0.0.1": "web"}, "expects_tasks": true,
                "backends": [{"service": name, "share": 1_000_000, "tasks": tasks}],
            });
            (name, port)
        };
        let ports: serde_json::Map<_, _> = (0..ROUTES).map(service).collect();
        vec![serde_json::json!({"ServicePorts": ports})]
    })
}

fn swarm(task: u16, dir: &Path) -> Proxy {
    let route = |number: usize| {
        serde_json::json!({
            "name": format!("site-{number}"), "service": "web", "pool": "web", "priority": 1, "http": true, "https": true,
            "rule": {"Host": format!("site-{number}.test")}, "names": [], "middlewares": [],
        })
    };
    let pool = serde_json::json!({
        "members": [{"service": "web", "port": null}], "scheme": "Http", "sticky": null, "check": null,
    });
    let tasks = [serde_json::json!({"id": "task", "addr": "127.0.0.1", "port": task, "weight": 1})];
    let routes: Vec<_> = (0..ROUTES).map(route).collect();
    let pem = std::fs::read_to_string(dir.join("tls.pem")).unwrap();
    let orders = vec![
        serde_json::json!({"Routes": {"routes": routes, "pools": {"web": pool}, "notes": []}}),
        serde_json::json!({"Tasks": {"service": "web", "tasks": tasks}}),
        serde_json::json!({"Certificates": [{"chain": pem, "key": pem}]}),
    ];
    start_swarm(|_| orders)
}

fn haproxy(name: &'static str, headers: &[&str], task: u16, dir: &Path) -> Option<Proxy> {
    let folder = dir.join(format!("haproxy-{}", headers.len()));
    std::fs::create_dir(&folder).unwrap();
    let (ports, file) = (free_ports(), folder.join("haproxy.cfg"));
    let mut rules = String::new();
    headers.iter().for_each(|header| writeln!(rules, " http-request set-header {header}").unwrap());
    let (routes, pem) = (folder.join("hosts.map"), dir.join("tls.pem"));
    let mut hosts = String::new();
    (0..ROUTES).for_each(|number| writeln!(hosts, "site-{number}.test b").unwrap());
    std::fs::write(&routes, hosts).unwrap();
    let config = format!(
        "defaults\n mode http\n timeout connect 2s\n timeout client 60s\n timeout server 60s\n option forwardfor\n \
         http-reuse always\nfrontend f\n bind 127.0.0.1:{}\n bind 127.0.0.1:{} ssl crt {} alpn h2,http/1.1\n{rules} \
         use_backend %[req.hdr(host),lower,map({})]\nbackend b\n server s 127.0.0.1:{task}\n",
        ports[0],
        ports[1],
        pem.display(),
        routes.display()
    );
    std::fs::write(&file, config).unwrap();
    Proxy::start(name, ports, Command::new("haproxy").arg("-db").arg("-f").arg(file))
}

fn nginx(task: u16, dir: &Path) -> Option<Proxy> {
    let ([http, https], file) = (free_ports(), dir.join("nginx.conf"));
    let mut names = String::new();
    (0..ROUTES).for_each(|number| write!(names, " site-{number}.test").unwrap());
    let config = format!(
        "daemon off; worker_processes auto; pid {0}/nginx.pid; error_log /dev/null; events {{ }}\n\
         http {{ access_log off; client_body_temp_path {0}/body; proxy_temp_path {0}/proxy; fastcgi_temp_path {0}/f;\n\
         uwsgi_temp_path {0}/u; scgi_temp_path {0}/s; keepalive_requests 1000000000; server_names_hash_max_size 4096;\n\
         client_max_body_size 0; proxy_request_buffering off; proxy_max_temp_file_size 0;\n\
         upstream task {{ server 127.0.0.1:{task}; keepalive 64; keepalive_requests 1000000000; }}\n\
         ssl_certificate {0}/tls.pem; ssl_certificate_key {0}/tls.pem;\n\
         server {{ listen 127.0.0.1:{http}; listen 127.0.0.1:{https} ssl http2; server_name{names};\n\
         location / {{ proxy_pass http://task; proxy_http_version 1.1; proxy_set_header Connection \"\";\n\
         proxy_set_header Host $host; proxy_set_header X-Forwarded-For $remote_addr; }} }} }}\n",
        dir.display()
    );
    std::fs::write(&file, config).unwrap();
    let mut command = Command::new("nginx");
    Proxy::start("nginx", [http, https], command.arg("-p").arg(dir).arg("-c").arg(file))
}

fn traefik(task: u16, dir: &Path) -> Option<Proxy> {
    let (ports, file) = (free_ports(), dir.join("traefik.yml"));
    let mut routers = String::new();
    for number in 0..ROUTES {
        let rule = format!("rule: 'Host(`site-{number}.test`)', service: s");
        writeln!(routers, "    r{number}: {{{rule}, entryPoints: [web]}}").unwrap();
        writeln!(routers, "    t{number}: {{{rule}, entryPoints: [tls], tls: {{}}}}").unwrap();
    }
    let config = format!(
        "tls:\n  certificates: [{{certFile: '{0}/tls.pem', keyFile: '{0}/tls.pem'}}]\nhttp:\n  routers:\n{routers}  \
         services:\n    s: {{loadBalancer: {{servers: [{{url: 'http://127.0.0.1:{task}'}}]}}}}\n",
        dir.display()
    );
    std::fs::write(&file, config).unwrap();
    let mut command = Command::new("traefik");
    for (name, port) in ["web", "tls"].into_iter().zip(ports) {
        command.arg(format!("--entrypoints.{name}.address=127.0.0.1:{port}"));
    }
    // Like the other proxies, Traefik gets no read timeout for uploads.
    command.arg("--entrypoints.web.transport.respondingTimeouts.readTimeout=0");
    command.arg(format!("--providers.file.filename={}", file.display())).arg("--log.level=ERROR");
    Proxy::start("Traefik", ports, &mut command)
}

/// The backend: serves one fixed page, and `/SIZE` with that many MiB; accepts bodies of any size.
async fn serve(listener: TcpListener) {
    let head = |length: usize| {
        format!("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: {length}\r\n\r\n")
    };
    let page: &'static [u8] = [head(PAGE).as_bytes(), &[b'x'; PAGE]].concat().leak();
    while let Ok((mut stream, _)) = listener.accept().await {
        stream.set_nodelay(true).unwrap();
        tokio::spawn(async move {
            let mut buffer = vec![0; 256 << 10];
            while let Ok(read @ 1..) = stream.read(&mut buffer).await {
                let text = String::from_utf8_lossy(&buffer[..read.min(2_048)]).to_ascii_lowercase();
                if let Some(length) = text.split("content-length: ").nth(1) {
                    let length: usize = length.split('\r').next().unwrap().parse().unwrap();
                    let mut left = length + text.find("\r\n\r\n").unwrap() + 4 - read;
                    while left > 0 {
                        left -= stream.read(&mut buffer).await.unwrap();
                    }
                }
                let size =
                    text.split(['/', ' ']).nth(2).and_then(|size| size.parse::<usize>().ok());
                if let Some(size) = size {
                    stream.write_all(head(size * MIB).as_bytes()).await.unwrap();
                    for _ in 0..size * MIB / buffer.len() {
                        stream.write_all(&buffer).await.unwrap();
                    }
                } else if stream.write_all(page).await.is_err() {
                    break;
                }
            }
        });
    }
}

/// Moves a body of so many MiB through a proxy, to the task or from there.
async fn transfer(port: u16, sent: usize, asked: usize) {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.unwrap();
    let mut buffer = vec![b'x'; 256 << 10];
    let (line, mut awaited) = if sent > 0 {
        (format!("POST /page HTTP/1.1\r\nContent-Length: {}", sent * MIB), PAGE)
    } else {
        (format!("GET /{asked} HTTP/1.1"), asked * MIB)
    };
    stream.write_all(format!("{line}\r\nHost: {HOST}\r\n\r\n").as_bytes()).await.unwrap();
    for _ in 0..sent * MIB / buffer.len() {
        stream.write_all(&buffer).await.unwrap();
    }
    let mut is_first = true;
    while awaited > 0 {
        let read = stream.read(&mut buffer).await.unwrap();
        assert!(read > 0, "the proxy on port {port} has closed the connection");
        let head = buffer[..read].windows(4).position(|it| it == b"\r\n\r\n").filter(|_| is_first);
        assert!(!is_first || buffer.starts_with(b"HTTP/1.1 200"));
        is_first = false;
        awaited = awaited.saturating_sub(read - head.map_or(0, |head| head + 4));
    }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// The median of the ratios between two proxies' results in the same round.
fn ratio(own: &[f64], other: &[f64]) -> f64 {
    median(own.iter().zip(other).map(|(own, other)| own / other).collect())
}

/// The processor time for a request; returns how many requests a second HAProxy, or the first proxy, has answered.
fn costs(proxies: &[Proxy]) -> f64 {
    println!(
        "| processor time for a request | {} |",
        proxies.iter().map(|it| it.name).collect::<Vec<_>>().join(" | ")
    );
    println!("|---|{}", "---:|".repeat(proxies.len()));
    let proxies: Vec<_> = proxies.iter().collect();
    let window = ["-D", &WINDOW.to_string()];
    let rates = [0, 1, 2].map(|protocol| {
        cost_row(PROTOCOLS[protocol].0, &proxies, &|it| it.load(protocol, &window))
    });
    cost_row("HTTP/1.1 from wrk", &proxies, &Proxy::load_with_wrk);
    rates[0]
}

/// Prints each proxy's processor time for a request of a load. Returns the requests per second of the first one.
fn cost_row(what: &str, proxies: &[&Proxy], load: &dyn Fn(&Proxy) -> u32) -> f64 {
    let (mut costs, mut rates) = (vec![Vec::new(); proxies.len()], Vec::new());
    for _ in 0..ROUNDS {
        for (proxy, costs) in proxies.iter().zip(&mut costs) {
            let before = proxy.cpu_time();
            let answers = f64::from(load(proxy));
            costs.push((proxy.cpu_time() - before) / answers * 1e6);
            if proxy.name == proxies[0].name {
                rates.push(answers / f64::from(WINDOW));
            }
        }
    }
    let cells = costs
        .iter()
        .map(|own| format!("{:.0} µs ({:.2})", median(own.clone()), ratio(own, &costs[0])));
    println!("| {what} | {} |", cells.collect::<Vec<_>>().join(" | "));
    median(rates)
}

/// Compares the processor time for a call between services with that of another proxy for a plain request.
fn costs_between_services(other: &Proxy, own: &Proxy) {
    println!("\n| processor time for a call between services | {} | {} |", other.name, own.name);
    println!("|---|---:|---:|");
    cost_row("HTTP/1.1", &[other, own], &|it| it.load(0, &["-D", &WINDOW.to_string()]));
}

/// Measures the latency of requests at a constant rate.
fn latencies(proxies: &[Proxy], rate: f64, dir: &Path) {
    println!("\n| {rate:.0} requests a second | median | 99th percentile |\n|---|---:|---:|");
    let log = dir.join("h2load.log");
    let [pace, log_file] =
        [format!("--rps={:.0}", rate / 32.0), format!("--log-file={}", log.display())];
    let mut found = vec![(Vec::new(), Vec::new()); proxies.len()];
    for _ in 0..ROUNDS {
        for (proxy, (middles, tails)) in proxies.iter().zip(&mut found) {
            std::fs::remove_file(&log).ok();
            proxy.load(0, &["-D", &WINDOW.to_string(), &pace, &log_file]);
            let text = std::fs::read_to_string(&log).unwrap();
            let times = text.lines().map(|line| line.split('\t').nth(2).unwrap().parse().unwrap());
            let mut times: Vec<f64> = times.collect();
            times.sort_by(f64::total_cmp);
            middles.push(times[times.len() / 2]);
            tails.push(times[times.len() * 99 / 100]);
        }
    }
    let cell = |own: &[f64], first: &[f64]| {
        format!("{:.2} ms ({:.2})", median(own.to_vec()) / 1e3, ratio(own, first))
    };
    for (proxy, (middles, tails)) in proxies.iter().zip(&found) {
        println!(
            "| {} | {} | {} |",
            proxy.name,
            cell(middles, &found[0].0),
            cell(tails, &found[0].1)
        );
    }
}

/// Measures the time and memory that large bodies cost.
async fn bodies(proxies: &[Proxy]) {
    let heads =
        ["upload", "download"].map(|what| BODIES.map(|size| format!("{what} of {size} MiB")));
    println!("\n| processor time for a MiB, most memory | {} |", heads.concat().join(" | "));
    println!("|---|{}", "---:|".repeat(4));
    for proxy in proxies {
        let mut cells = Vec::new();
        for is_upload in [true, false] {
            for size in BODIES {
                proxy.reset_peak_memory();
                let before = proxy.cpu_time();
                // Small bodies are repeated often enough for the resolution of the kernel's CPU clock.
                let count = BODIES[1] / size;
                for _ in 0..count {
                    let (sent, asked) = if is_upload { (size, 0) } else { (0, size) };
                    transfer(proxy.ports[0], sent, asked).await;
                }
                let total = f64::from(u32::try_from(count * size).unwrap());
                let cost = (proxy.cpu_time() - before) / total * 1e6;
                cells.push(format!("{cost:.0} µs, {} MiB", proxy.peak()));
            }
        }
        println!("| {} | {} |", proxy.name, cells.join(" | "));
    }
}

#[tokio::main]
async fn main() {
    let dir = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed([HOST.to_owned()]).unwrap();
    let pem = format!("{}{}", made.cert.pem(), made.signing_key.serialize_pem());
    std::fs::write(dir.path().join("tls.pem"), pem).unwrap();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let task = listener.local_addr().unwrap().port();
    tokio::spawn(serve(listener));
    let others = [
        haproxy("HAProxy", &[], task, dir.path()),
        haproxy("HAProxy with our headers", &FORWARDED_HEADERS, task, dir.path()),
        traefik(task, dir.path()),
        nginx(task, dir.path()),
    ];
    let ours = swarm(task, dir.path());
    let proxies: Vec<Proxy> = others.into_iter().flatten().chain([ours]).collect();
    for port in proxies.iter().flat_map(|it| it.ports) {
        while TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    let between_services = || costs_between_services(&proxies[0], &swarm_between_services(task));
    if std::env::args().any(|it| it == "between-services") {
        return tokio::task::block_in_place(between_services);
    }
    // Traefik listens before it has read its routes.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let rate = tokio::task::block_in_place(|| costs(&proxies));
    tokio::task::block_in_place(between_services);
    tokio::task::block_in_place(|| latencies(&proxies, rate / 2.0, dir.path()));
    bodies(&proxies).await;
}
