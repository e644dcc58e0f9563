//! Tests against Pebble, Let's Encrypt's test CA. It runs locally and resolves all names to loopback.

mod dns;

use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::json;
use swarm_domain::certificate::{
    ACME, ACME_SERVER, ACME_URL, CertificateProgress, ProxyCertificateInfo, StoredAcmeRecordKind,
};
use swarm_domain::secret::Sensitive;
use swarm_domain::{Labels, Revision, ServiceSpec};
use swarm_env::AsyncTaskScope;
use swarm_state::fixtures::{self, cluster, create, network, service, version};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::*;

/// A certificate for 127.0.0.1, that of its issuer, and its key.
const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../base/transport/tests/webhook.pem");
const TEST_TIMEOUT: Duration = Duration::from_secs(60);
const SHOP: &str = "shop.a.test";
/// The host whose challenges fail.
const GONE: &str = "gone.test";

/// A Pebble CA and its DNS server, which are stopped at the end of the test.
struct Pebble {
    children: Vec<Child>,
    folder: tempfile::TempDir,
    url: String,
}

impl Drop for Pebble {
    fn drop(&mut self) {
        for child in &mut self.children {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }
}

impl Pebble {
    /// Starts a CA that validates HTTP-01 challenges on the given port.
    async fn start(port: u16) -> Self {
        Self::with(port, None, json!({})).await
    }

    /// Starts a CA that uses the given name server, or its own, with additional settings.
    async fn with(port: u16, server: Option<&str>, more: serde_json::Value) -> Self {
        let free = [(); 4].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let ports = free.map(|it| it.local_addr().unwrap().to_string());
        let folder = tempfile::tempdir().unwrap();
        let config = folder.path().join("pebble.json");
        let mut settings = json!({ "pebble": {
            "listenAddress": ports[0],
            "managementListenAddress": ports[1],
            "certificate": SERVER,
            "privateKey": SERVER,
            "httpPort": port,
            "tlsPort": 1,
            "certificateValidityPeriod": 3600,
        }});
        for (name, value) in more.as_object().unwrap() {
            settings["pebble"][name] = value.clone();
        }
        std::fs::write(&config, settings.to_string()).unwrap();
        let log = std::fs::File::create(folder.path().join("log")).unwrap();
        let start = |program: &str, arguments: &[&str], log: Stdio| {
            let command = &mut Command::new(program);
            let command = command.args(arguments).env("PEBBLE_VA_NOSLEEP", "1");
            // By default, Pebble rejects nonces at random, sometimes more often in a row than a request is retried.
            let command = command.env("PEBBLE_WFE_NONCEREJECT", "0");
            let child = command.stdout(log).stderr(Stdio::null()).spawn();
            child.unwrap_or_else(|error| panic!("{program} (apt-get install pebble): {error}"))
        };
        let [dns, management] = [&ports[2], &ports[3]];
        let names = ["-dns01", dns, "-management", management, "-defaultIPv6", ""];
        let off = ["-http01", "", "-https01", "", "-tlsalpn01", ""];
        let names = start("pebble-challtestsrv", &[&names[..], &off].concat(), Stdio::null());
        let config = config.to_str().unwrap();
        let server = server.unwrap_or(dns);
        let authority = start("pebble", &["-config", config, "-dnsserver", server], log.into());
        for address in [&ports[0], management] {
            while tokio::net::TcpStream::connect(address).await.is_err() {
                Env::system().clock.sleep(Duration::from_millis(20)).await;
            }
        }
        let url = format!("https://{}/dir", ports[0]);
        Self { children: vec![names, authority], folder, url }
    }

    /// The number of orders that the CA has received.
    fn orders(&self) -> usize {
        let log = std::fs::read_to_string(Path::new(self.folder.path()).join("log")).unwrap();
        log.matches("Added order").count()
    }
}

/// Responds to HTTP-01 challenges from the secrets, as the reverse proxy does.
async fn serve_challenges(listener: TcpListener, store: Store) {
    loop {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0);
        }
        let request = String::from_utf8(request).unwrap();
        let path = request.split(' ').nth(1).unwrap();
        let token = path.strip_prefix("/.well-known/acme-challenge/").unwrap();
        let view = store.view();
        let notes = view
            .secrets
            .values()
            .filter(|it| StoredAcmeRecordKind::of(it) == Some(StoredAcmeRecordKind::Challenge));
        let answer = notes.into_iter().find_map(|note| {
            let answers: BTreeMap<String, String> =
                serde_json::from_slice(note.data.expose()).unwrap();
            answers.get(token).cloned()
        });
        let answer = answer.filter(|_| !request.contains(GONE));
        let status = if answer.is_some() { "200 OK" } else { "404 Not Found" };
        let body = answer.unwrap_or_default();
        let length = body.len();
        let text = format!("HTTP/1.1 {status}\r\nContent-Length: {length}\r\n\r\n{body}");
        stream.write_all(text.as_bytes()).await.unwrap();
    }
}

/// Starts a CA, a cluster that uses it, and a challenge responder.
async fn begin(scope: &AsyncTaskScope) -> (Pebble, AcmeClient) {
    let store = Store::in_memory(Env::system());
    let door = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let pebble = Pebble::start(door.local_addr().unwrap().port()).await;
    scope.spawn("door", serve_challenges(door, store.clone()));
    let acme = AcmeSpec { server: pebble.url.clone(), ..AcmeSpec::default() };
    (pebble, create_cluster(store, acme, &[SHOP, GONE]).await)
}

/// Creates a cluster with routed services, and returns its ACME client.
async fn create_cluster(store: Store, acme: AcmeSpec, routes: &[&str]) -> AcmeClient {
    let env = Env::system();
    let mut founded = cluster();
    founded.spec.acme = Some(acme.clone());
    let mut changes = vec![create(founded), create(network(1))];
    for (number, hosts) in (1..).zip(routes) {
        let labels = Labels::from([("swarm.route".to_owned(), (*hosts).to_owned())]);
        let spec = ServiceSpec { labels, ..ServiceSpec::default() };
        changes.extend([create(service(number, 1)), create(version(number, 1, spec))]);
    }
    store.propose(None, changes, TEST_TIMEOUT).await.unwrap();
    let term = store.leadership().borrow().term;
    let applied_revision = Arc::new(|| Revision(u64::MAX));
    AcmeClient { env, store, term, acme, root: Some(SERVER), resolvers: None, applied_revision }
}

fn names(list: &[&str]) -> Vec<String> {
    list.iter().map(|name| (*name).to_owned()).collect()
}

fn certificates(view: &View) -> Vec<ProxyCertificateInfo> {
    view.secrets.values().filter_map(|secret| ProxyCertificateInfo::of(secret)).collect()
}

#[tokio::test]
async fn certificates_are_issued_and_renewed_and_failures_are_reported() {
    let scope = AsyncTaskScope::root("test");
    let (_pebble, acme_client) = begin(&scope).await;
    let (store, clock) = (acme_client.store.clone(), Arc::clone(&acme_client.env.clock));
    let mut old = fixtures::secret(1);
    let labels = [(CERTIFICATE, "acme"), (ACME_SERVER, "https://another.test")];
    old.spec.labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    old.data = Sensitive::new(include_bytes!("../../pure/domain/certificate/shop.pem"));
    let former = old.id;
    store.propose(None, vec![create(old)], TEST_TIMEOUT).await.unwrap();
    scope.spawn("certificates", manage_certificates(acme_client));
    let mut views = store.watch();
    let mut until = async |what: &str, reached: &dyn Fn(&View) -> bool| {
        let view = clock.timeout(TEST_TIMEOUT, views.wait_for(|view| reached(view))).await;
        view.unwrap_or_else(|_| panic!("{what}")).unwrap().clone()
    };
    let is_renewed = |view: &View| matches!(&certificates(view)[..], [it] if it.names == [SHOP]);
    let view = until("a renewal", &is_renewed).await;
    assert!(view.secrets.get(&former).is_none(), "the new one is in its place");
    let failed = |view: &View| view.certificates().state(&names(&[GONE]), Timestamp(0)).progress;
    let has_failed = |view: &View| matches!(failed(view), CertificateProgress::Failed { .. });
    let view = until("a failure", &has_failed).await;
    let CertificateProgress::Failed { error, .. } = failed(&view) else { panic!("it has not") };
    assert!(error.contains(GONE) && error.contains("404"), "{error}");
    let left = view
        .secrets
        .values()
        .filter(|it| StoredAcmeRecordKind::of(it) == Some(StoredAcmeRecordKind::Challenge));
    assert_eq!(left.count(), 0, "no answers are left");
    assert!(scope.shutdown(TEST_TIMEOUT).await);
}

#[tokio::test]
async fn events_of_a_burst_of_changes_are_released() {
    let (scope, store) = (AsyncTaskScope::root("test"), Store::in_memory(Env::system()));
    let acme = AcmeSpec { off: true, ..AcmeSpec::default() };
    let acme_client = create_cluster(store.clone(), acme, &[]).await;
    let clock = Arc::clone(&acme_client.env.clock);
    scope.spawn("certificates", manage_certificates(acme_client));
    let (mut events, mut batches) = (store.events(), Vec::new());
    for number in 1..=250 {
        store.propose(None, vec![create(fixtures::secret(number))], TEST_TIMEOUT).await.unwrap();
        batches.push(Arc::downgrade(&events.recv().await.unwrap()));
        tokio::task::yield_now().await;
    }
    let retained = || batches.iter().filter(|it| it.strong_count() > 0).count();
    for _ in 0..4 {
        clock.sleep(DEBOUNCE_DELAY).await;
    }
    assert_eq!(retained(), 0);
    assert!(scope.shutdown(TEST_TIMEOUT).await);
}

/// Starts an order, and abandons it as soon as its URL is stored.
async fn order_once(acme_client: &AcmeClient, wanted: &[String]) {
    let has_order =
        |view: &View| view.certificates().order(wanted).is_some_and(|order| order.url.is_some());
    let mut views = acme_client.store.watch();
    tokio::select! {
        ended = acme_client.order(wanted, None) => panic!("it was faster than its notes: {ended:?}"),
        _ = views.wait_for(has_order) => {}
    }
}

#[tokio::test]
async fn leader_changes_do_not_duplicate_an_order() {
    let scope = AsyncTaskScope::root("test");
    let (pebble, acme_client) = begin(&scope).await;
    let wanted = names(&[SHOP]);
    order_once(&acme_client, &wanted).await;
    let (mut life, mut leaders) = (Duration::from_millis(50), 2);
    while acme_client.env.clock.timeout(life, acme_client.order(&wanted, None)).await.is_err() {
        life = life.mul_f32(1.2);
        leaders += 1;
    }
    let view = acme_client.store.view();
    let state = view.certificates().state(&wanted, acme_client.env.clock.now());
    assert_eq!(state.progress, CertificateProgress::Done);
    assert_eq!(pebble.orders(), 1, "by {leaders} leaders");
    assert!(scope.shutdown(TEST_TIMEOUT).await);
}

#[tokio::test]
async fn validation_that_the_previous_leader_requested_is_no_failure() {
    let scope = AsyncTaskScope::root("test");
    let (_pebble, acme_client) = begin(&scope).await;
    let wanted = names(&[SHOP]);
    order_once(&acme_client, &wanted).await;
    let view = acme_client.store.view();
    let secret = view.certificates().order(&wanted).unwrap().secret;
    let url = &view.secrets.get(&secret).unwrap().spec.labels[ACME_URL];
    let Ok(account) = acme_client.account().await else { panic!("there is no account") };
    let mut orders = Vec::new();
    for leader in ["previous", "next"] {
        let mut order = account.order(url.clone()).await.unwrap();
        let status = order.authorizations().next().await.unwrap().unwrap().status;
        assert_eq!(status, instant_acme::AuthorizationStatus::Pending);
        orders.push((leader, order));
    }
    for (leader, mut order) in orders {
        assert!(acme_client.solve_challenges(&mut order, secret).await.is_ok(), "{leader} leader");
        let status = order.poll_ready(&acme_client::ORDER_POLL_POLICY).await.unwrap();
        assert_eq!(status, instant_acme::OrderStatus::Ready);
    }
    assert!(scope.shutdown(TEST_TIMEOUT).await);
}

#[tokio::test]
async fn order_without_a_stored_url_is_found_at_the_ca() {
    let scope = AsyncTaskScope::root("test");
    let (pebble, acme_client) = begin(&scope).await;
    // Pebble lists three on a page.
    let hosts = ["a", "b", "c", "d", "e"].map(|it| vec![format!("{it}.a.test")]);
    for wanted in &hosts {
        order_once(&acme_client, wanted).await;
    }
    let wanted = &hosts[3];
    let note = acme_client.store.view().certificates().order(wanted).unwrap().secret;
    acme_client
        .write(vec![acme_client.relabelled(note, [(ACME_URL, None)]).unwrap()])
        .await
        .unwrap();
    acme_client.order(wanted, None).await.unwrap();
    let state = acme_client.store.view().certificates().state(wanted, acme_client.env.clock.now());
    assert_eq!((state.progress, pebble.orders()), (CertificateProgress::Done, hosts.len()));
    assert!(scope.shutdown(TEST_TIMEOUT).await);
}

#[test]
fn transient_ca_errors_do_not_discard_an_order() {
    let passes = |kind: &str| {
        let problem = json!({ "type": format!("urn:ietf:params:acme:error:{kind}") });
        acme_client::is_transient(&serde_json::from_value(problem).unwrap())
    };
    assert!(passes("badNonce") && passes("rateLimited") && passes("serverInternal"));
    assert!(!passes("malformed") && !passes("unauthorized"));
}

/// Acts as a CA that provides renewal information (ARI), which Pebble does not.
async fn serve_renewal_info(listener: TcpListener) {
    let url = format!("http://{}", listener.local_addr().unwrap());
    loop {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0);
        }
        let answer = if request.starts_with(b"GET /dir ") {
            let urls = ["newNonce", "newAccount", "newOrder", "renewalInfo"];
            json!(urls.map(|name| (name, url.clone())).into_iter().collect::<BTreeMap<_, _>>())
        } else {
            // The key identifier of the issuer and the serial number.
            assert!(request.starts_with(b"GET /380SDPx3qIYbPR4q4StKxfjJ24A."));
            let window = ["2030-01-01T00:00:00Z", "2030-01-03T00:00:00Z"];
            json!({ "suggestedWindow": { "start": window[0], "end": window[1] } })
        };
        let body = answer.to_string();
        let head = format!("Retry-After: 21600\r\nContent-Length: {}", body.len());
        let text = format!("HTTP/1.1 200 OK\r\n{head}\r\n\r\n{body}");
        stream.write_all(text.as_bytes()).await.unwrap();
    }
}

#[tokio::test]
async fn renewal_information_of_the_ca_is_used() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = format!("http://{}/dir", listener.local_addr().unwrap());
    scope.spawn("adviser", serve_renewal_info(listener));
    let pem = std::fs::read_to_string(SERVER).unwrap();
    let (_, key) = pem.split_once("-----BEGIN PRIVATE KEY-----").unwrap();
    let key: String = key.lines().take_while(|line| !line.starts_with("---")).collect();
    let key = key.replace('+', "-").replace('/', "_").trim_end_matches('=').to_owned();
    let account = json!({ "id": "us", "key_pkcs8": key, "directory": server }).to_string();
    let secret = |number: u8, labels: [(&str, &str); 2], data: &str| {
        let mut secret = fixtures::secret(number);
        secret.spec.labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        secret.data = Sensitive::new(data.as_bytes());
        create(secret)
    };
    let store = Store::in_memory(env.clone());
    let here = (ACME_SERVER, server.as_str());
    let changes = vec![
        secret(1, [(ACME, "account"), here], &account),
        secret(2, [(CERTIFICATE, "acme"), here], &pem),
    ];
    store.propose(None, changes, TEST_TIMEOUT).await.unwrap();
    let acme = AcmeSpec { server: server.clone(), ..AcmeSpec::default() };
    let applied_revision = Arc::new(Revision::default);
    let store_of_clerk = store.clone();
    let acme_client = AcmeClient {
        env,
        store: store_of_clerk,
        term: 1,
        acme,
        root: None,
        resolvers: None,
        applied_revision,
    };
    let mut hints = RenewalHints::new();
    let again = refresh_renewal_hints(&acme_client, &store.view(), &mut hints).await.unwrap();
    let [(Some(renewal), _)] = hints.values().collect::<Vec<_>>()[..] else { panic!("{hints:?}") };
    assert!(renewal.brief().starts_with("2030-01-0"), "{}", renewal.brief());
    let pause = again.since(acme_client.env.clock.now());
    assert!(
        pause > RENEWAL_INFO_INTERVAL_BOUNDS.0 && pause <= Duration::from_secs(21_600),
        "{pause:?}"
    );
    assert!(scope.shutdown(TEST_TIMEOUT).await);
}
