//! Tests of wildcard certificates with DNS-01 against Knot, a name server that accepts dynamic updates, and of external
//! account binding.

use std::net::SocketAddr;

use swarm_dns::{DnsRecordChange, PublicZoneClient, TxtRecord};
use swarm_domain::certificate::TsigKey;

use super::*;

/// The wildcard and the domain itself, which have the same record.
const NAMES: [&str; 2] = ["*.a.test", "a.test"];
const RECORD: &str = "_acme-challenge.a.test";
const KEY: &str = "swarm:c2VjcmV0LXNlY3JldC1zZWNyZXQtc2VjcmV0";

/// The name server of `a.test`; it ends with the test.
struct Knot {
    child: Child,
    folder: tempfile::TempDir,
    at: SocketAddr,
}

impl Drop for Knot {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

impl Knot {
    async fn start() -> Self {
        let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let at = free.local_addr().unwrap();
        drop(free);
        let folder = tempfile::tempdir().unwrap();
        let (path, secret) = (folder.path().display(), KEY.split_once(':').unwrap().1);
        let port = at.port();
        let settings = format!(
            "server:\n  rundir: {path}\n  listen: 127.0.0.1@{port}\n\
             key:\n- id: swarm\n  algorithm: hmac-sha256\n  secret: {secret}\n\
             acl:\n- id: swarm\n  key: swarm\n  action: update\n\
             database:\n  storage: {path}\n\
             control:\n  listen: {path}/socket\n\
             zone:\n- domain: a.test\n  storage: {path}\n  file: zone\n  acl: swarm\n"
        );
        let zone = "$TTL 60\n@ SOA ns a 1 3600 600 86400 60\n@ NS ns\nns A 127.0.0.1\n\
                    _acme-challenge TXT another\n";
        std::fs::write(folder.path().join("conf"), settings).unwrap();
        std::fs::write(folder.path().join("zone"), zone).unwrap();
        let config = folder.path().join("conf");
        let child = Command::new("knotd")
            .arg("-c")
            .arg(config)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let child = child.unwrap_or_else(|error| panic!("knotd (apt-get install knot): {error}"));
        let knot = Self { child, folder, at };
        let clock = Env::system().clock;
        let serves = async {
            while knot.zone_client().propagation(&txt("another")).await.has.is_empty() {
                clock.sleep(Duration::from_millis(20)).await;
            }
        };
        clock.timeout(TEST_TIMEOUT, serves).await.unwrap();
        knot
    }

    fn zone_client(&self) -> PublicZoneClient {
        PublicZoneClient::new(&Env::system(), Some(vec![self.at]))
    }

    /// The number of challenge records that the CA would find.
    fn records(&self) -> usize {
        let config = self.folder.path().join("conf");
        let mut read = Command::new("knotc");
        read.arg("-c").arg(config).args(["zone-read", "a.test", "_acme-challenge", "TXT"]);
        String::from_utf8(read.output().unwrap().stdout).unwrap().matches(" TXT ").count()
    }

    /// Writes a DNS provider program that supports only one record per name at a time.
    fn program(&self) -> String {
        let path = self.folder.path().join("hook");
        let knotc = format!("knotc -c {}", self.folder.path().join("conf").display());
        let text = format!(
            "#!/bin/sh\nset -e\nname=${{2%.a.test.}}\n{knotc} zone-begin a.test\n\
             {knotc} zone-unset a.test $name TXT || true\n\
             [ $1 = cleanup ] || {knotc} zone-set a.test $name $TTL TXT $3\n\
             {knotc} zone-commit a.test\n"
        );
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o700))
            .unwrap();
        path.to_str().unwrap().to_owned()
    }
}

fn txt(value: &str) -> TxtRecord {
    TxtRecord { name: RECORD.to_owned(), value: value.to_owned() }
}

/// Starts a CA that queries the name server, and a cluster with credentials to update it.
async fn wildcard(knot: &Knot, dns: String, secret: &str) -> (Pebble, AcmeClient) {
    let pebble = Pebble::with(1, Some(&knot.at.to_string()), json!({})).await;
    let acme = AcmeSpec {
        server: pebble.url.clone(),
        dns,
        dns_secret: "secret1".to_owned(),
        ..AcmeSpec::default()
    };
    let acme_client = create_cluster(Store::in_memory(Env::system()), acme, &NAMES).await;
    let mut key = fixtures::secret(1);
    "secret1".clone_into(&mut key.spec.name);
    key.data = Sensitive::new(secret.as_bytes());
    acme_client.store.propose(None, vec![create(key)], TEST_TIMEOUT).await.unwrap();
    (pebble, AcmeClient { resolvers: Some(vec![knot.at]), ..acme_client })
}

#[tokio::test]
async fn wildcards_use_dns01_and_other_records_are_kept() {
    let knot = Knot::start().await;
    let (pebble, acme_client) = wildcard(&knot, knot.at.to_string(), KEY).await;
    let wanted = names(&NAMES);
    order_once(&acme_client, &wanted).await;
    let (mut life, mut leaders) = (Duration::from_millis(40), 2);
    while acme_client.env.clock.timeout(life, acme_client.order(&wanted, None)).await.is_err() {
        life = life.mul_f32(1.3);
        leaders += 1;
    }
    let view = acme_client.store.view();
    let state = view.certificates().state(&wanted, acme_client.env.clock.now());
    assert_eq!(state.progress, CertificateProgress::Done);
    assert_eq!(pebble.orders(), 1, "by {leaders} leaders");
    assert!(
        !knot.zone_client().propagation(&txt("another")).await.has.is_empty(),
        "it is of another order"
    );
    assert_eq!(knot.records(), 1, "ours are gone");
}

#[tokio::test]
async fn provider_programs_get_one_record_per_name_at_a_time() {
    let knot = Knot::start().await;
    let (_pebble, acme_client) = wildcard(&knot, knot.program(), "TTL=60").await;
    let wanted = names(&NAMES);
    acme_client.order(&wanted, None).await.unwrap();
    let state = acme_client.store.view().certificates().state(&wanted, acme_client.env.clock.now());
    assert_eq!(state.progress, CertificateProgress::Done);
}

#[tokio::test]
async fn leftover_records_are_removed_later() {
    let knot = Knot::start().await;
    let program = knot.program();
    let working = std::fs::read_to_string(&program).unwrap();
    std::fs::write(&program, working.replace("set -e", "set -e\n[ $1 = present ]")).unwrap();
    let (_pebble, acme_client) = wildcard(&knot, program.clone(), "TTL=60").await;
    let wanted = names(&NAMES);
    acme_client.order(&wanted, None).await.unwrap();
    let state = acme_client.store.view().certificates().state(&wanted, acme_client.env.clock.now());
    assert_eq!((state.progress, knot.records()), (CertificateProgress::Done, 1));
    let mut next = None;
    acme_client.retry_leftovers(&mut next).await.unwrap();
    assert!(next.is_some(), "it is tried again");
    std::fs::write(&program, working).unwrap();
    acme_client.retry_leftovers(&mut next).await.unwrap();
    assert_eq!(knot.records(), 1, "but not at once");
    // A new leader retries at once.
    next = None;
    acme_client.retry_leftovers(&mut next).await.unwrap();
    assert_eq!((knot.records(), next), (0, None));
    assert!(acme_client.garbage(StoredAcmeRecordKind::Leftover).is_empty());
}

#[tokio::test]
async fn rejected_updates_report_the_reason() {
    let knot = Knot::start().await;
    let client = knot.zone_client().with_server("127.0.0.1", knot.at.port()).await.unwrap();
    let change = async |key: &str, record: &TxtRecord, change: DnsRecordChange| {
        let key = TsigKey::read(key.as_bytes()).unwrap();
        client.change(record, change, Some(&key)).await
    };
    let record = txt("mine");
    assert_eq!(change(KEY, &record, DnsRecordChange::Add).await, Ok(()));
    assert_eq!(change(KEY, &record, DnsRecordChange::Add).await, Ok(()), "it is there already");
    assert_eq!(client.propagation(&record).await.has.len(), 1);
    assert_eq!(change(KEY, &record, DnsRecordChange::Remove).await, Ok(()));
    assert_eq!(client.propagation(&record).await.lacks, ["ns.a.test"]);
    assert_eq!(client.propagation(&txt("another")).await.has, ["ns.a.test"]);
    let refused = async |key: &str| change(key, &record, DnsRecordChange::Add).await.unwrap_err();
    assert!(refused("swarm:c2VjcmV0").await.contains("BADSIG"));
    assert!(refused("nobody:c2VjcmV0").await.contains("BADKEY"));
    let elsewhere = TxtRecord { name: "_acme-challenge.b.test".to_owned(), ..record.clone() };
    let error = change(KEY, &elsewhere, DnsRecordChange::Add).await.unwrap_err();
    assert!(error.contains("no zone for _acme-challenge.b.test"), "{error}");
}

#[tokio::test]
async fn external_account_binding_is_supported() {
    let scope = AsyncTaskScope::root("test");
    let store = Store::in_memory(Env::system());
    let door = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = door.local_addr().unwrap().port();
    scope.spawn("door", serve_challenges(door, store.clone()));
    let key = "c2VjcmV0LXNlY3JldC1zZWNyZXQtc2VjcmV0";
    let more = json!({
        "externalAccountBindingRequired": true,
        "externalAccountMACKeys": { "customer-1": key },
    });
    let pebble = Pebble::with(port, None, more).await;
    let acme = AcmeSpec { server: pebble.url.clone(), ..AcmeSpec::default() };
    let mut acme_client = create_cluster(store, acme, &[SHOP]).await;
    let secrets = [(1, "right", key), (2, "wrong", "d3Jvbmc")].map(|(number, name, data)| {
        let mut secret = fixtures::secret(number);
        name.clone_into(&mut secret.spec.name);
        secret.data = Sensitive::new(data.as_bytes());
        create(secret)
    });
    acme_client.store.propose(None, secrets.to_vec(), TEST_TIMEOUT).await.unwrap();
    let wanted = names(&[SHOP]);
    let mut order = async |kid: &str, secret: &str| {
        (acme_client.acme.eab_kid, acme_client.acme.eab_secret) =
            (kid.to_owned(), secret.to_owned());
        acme_client.order(&wanted, None).await.unwrap();
        let view = acme_client.store.view();
        let error = view.certificates().order(&wanted).map(|order| order.error.clone());
        error.map(Option::unwrap_or_default)
    };
    for (kid, secret, words) in [
        ("", "", "externalAccountBinding"),
        ("customer-1", "wrong", "verification error"),
        ("customer-2", "right", "references a key"),
        ("customer-1", "gone", "no secret gone"),
    ] {
        let error = order(kid, secret).await.unwrap();
        assert!(error.contains(words), "{error}");
    }
    assert_eq!(order("customer-1", "right").await, None, "there is a certificate");
    assert!(scope.shutdown(TEST_TIMEOUT).await);
}
