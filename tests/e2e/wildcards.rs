//! A wildcard certificate by the DNS-01 challenge: the leader writes the record to a Knot zone, and Pebble is the CA.

use std::process::{Child, Command, Stdio};

use crate::lab::{Lab, state};

/// A child process that is killed when the test ends.
struct ChildGuard(Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// A CA and the name server of the zone `many.test`, which run on host 1 until the value is dropped.
pub(crate) struct TestCa {
    _servers: [ChildGuard; 2],
}

/// The URL of the CA's directory.
const DIRECTORY: &str = "https://10.99.0.1:14000/dir";

/// Starts a CA whose certificates are valid for some seconds, and makes the cluster use it.
pub(crate) fn start_ca(lab: &Lab, managers: usize, valid_seconds: u32) -> TestCa {
    let folder = state().join("wildcards");
    std::fs::create_dir_all(&folder).unwrap();
    let at = folder.display();
    let make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3";
    let line = format!(
        "cd {at} && {make} -subj /CN=root -keyout root.key -out root.pem && {make} -subj /CN=ca -CA root.pem \
         -CAkey root.key -addext subjectAltName=IP:10.99.0.1 -addext basicConstraints=critical,CA:FALSE \
         -keyout key.pem -out cert.pem"
    );
    let made = lab.exec(1, &["sh", "-c", &line]);
    assert!(made.ok, "{}", made.err);
    for host in 1..=managers {
        let root = format!("{at}/root.pem");
        assert!(
            lab.exec(host, &["mount", "--bind", &root, "/etc/ssl/certs/ca-certificates.crt"]).ok
        );
    }
    let write = |name: &str, text: String| std::fs::write(folder.join(name), text).unwrap();
    let key = "c2VjcmV0LXNlY3JldC1zZWNyZXQtc2VjcmV0";
    write("key", format!("key \"swarm\" {{ algorithm hmac-sha256; secret \"{key}\"; }};\n"));
    write("zone", "$TTL 60\n@ SOA ns a 1 3600 600 86400 60\n@ NS ns\nns A 10.99.0.1\n".to_owned());
    write(
        "knot.conf",
        format!(
            "server:\n  rundir: {at}\n  listen: 10.99.0.1@5353\n\
             key:\n- id: swarm\n  algorithm: hmac-sha256\n  secret: {key}\n\
             acl:\n- id: swarm\n  key: swarm\n  action: update\n\
             database:\n  storage: {at}\n\
             control:\n  listen: {at}/socket\n\
             zone:\n- domain: many.test\n  storage: {at}\n  file: zone\n  acl: swarm\n"
        ),
    );
    write(
        "pebble.json",
        format!(
            r#"{{"pebble": {{"listenAddress": "10.99.0.1:14000", "managementListenAddress": "10.99.0.1:15000",
            "certificate": "{at}/cert.pem", "privateKey": "{at}/key.pem", "httpPort": 80, "tlsPort": 443,
            "certificateValidityPeriod": {valid_seconds}}}}}"#
        ),
    );
    let path = |name: &str| folder.join(name).to_str().unwrap().to_owned();
    let start = |program: &str, arguments: &[&str]| {
        let mut command = Command::new(program);
        command.args(arguments).env("PEBBLE_VA_NOSLEEP", "1").env("PEBBLE_WFE_NONCEREJECT", "0");
        command.stdout(Stdio::null()).stderr(Stdio::null());
        ChildGuard(lab.in_network_namespace(1, || command.spawn()).unwrap())
    };
    let knot = start("knotd", &["-c", &path("knot.conf")]);
    let settings = path("pebble.json");
    let pebble = start("pebble", &["-config", &settings, "-dnsserver", "10.99.0.1:5353"]);
    lab.until("the authority answers", || lab.outside(&["curl", "-sk", DIRECTORY]).ok);

    lab.swarm(1, &["secret", "create", "dns-key", &path("key")]);
    let update = ["update", "--acme-server", DIRECTORY, "--acme-dns", "10.99.0.1:5353"];
    let refused = lab.try_swarm(1, &[&update[..], &["--acme-dns-secret", "dns-kye"]].concat());
    assert!(refused.err.contains("there is no secret dns-kye"), "{}", refused.err);
    lab.swarm(1, &[&update[..], &["--acme-dns-secret", "dns-key"]].concat());
    TestCa { _servers: [knot, pebble] }
}

/// Checks that every node serves the wildcard certificate for any host name in the domain.
pub(crate) fn a_wildcard_gets_its_certificate(lab: &Lab) {
    let _ca = start_ca(lab, 1, 90 * 24 * 3600);
    lab.swarm(1, &["service", "update", "--route-add", "*.many.test", "shop"]);
    let line = "openssl s_client -connect 10.99.0.2:443 -servername any.many.test </dev/null 2>/dev/null \
                | openssl x509 -noout -ext subjectAltName";
    lab.until("the other node shows the certificate", || {
        lab.outside(&["sh", "-c", line]).out.contains("DNS:*.many.test")
    });
    let routes = lab.swarm(1, &["route", "ls", "--format", "{{.Address}} {{.Certificate}}"]);
    assert!(routes.contains("*.many.test until 20"), "{routes}");
    std::fs::remove_dir_all(state().join("wildcards")).unwrap();
}
