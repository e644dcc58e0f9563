//! Publishes the dashboard with an own certificate, and uses it through a worker while managers fail, the CA is rotated and
//! the cluster is restored.

use serde_json::Value;

use crate::lab::{self, Lab};

const HOST: &str = "swarm.test";
const WORKER: usize = 4;
const FORGED_ADDRESS: &str = "192.0.2.99";

fn file(name: &str) -> String {
    lab::state().join(name).display().to_string()
}

/// Sends a request from outside the cluster to a node, and verifies the certificate. Returns the status and the body.
fn request(lab: &Lab, node: usize, url: &str, more: &[&str]) -> (String, String) {
    let [https, http] = [443, 80].map(|port| format!("{HOST}:{port}:10.99.0.{node}"));
    let curl = ["curl", "-s", "--noproxy", "*", "--max-time", "3", "--write-out", "\n%{http_code}"];
    let target = ["--cacert", &file("site.pem"), "--resolve", &https, "--resolve", &http, url];
    let output = lab.outside(&[&curl[..], &target, more].concat()).out;
    let (body, status) = output.trim_end().rsplit_once('\n').unwrap_or_else(|| ("", output.trim()));
    (status.to_owned(), body.to_owned())
}

fn status(lab: &Lab, path: &str, more: &[&str]) -> String {
    request(lab, WORKER, &format!("https://{HOST}{path}"), more).0
}

fn add_certificate(lab: &Lab) {
    let make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 30 \
                -subj /CN=$1 -addext subjectAltName=DNS:$1 -keyout $0.key -out $0.pem && \
                cat $0.pem $0.key >$0.both";
    assert!(lab.outside(&["sh", "-c", make, &file("site"), HOST]).ok);
    let label = "swarm.certificate=own";
    lab.swarm(1, &["secret", "create", "--label", label, "site", &file("site.both")]);
}

/// Logs in as a browser does, and checks what its session can reach and which address the audit log has.
fn check_session(lab: &Lab, token: &str) {
    let (cookies, body) = (file("cookies"), format!(r#"{{"Token": "{token}"}}"#));
    let (origin, forged) =
        (format!("Origin: https://{HOST}"), format!("X-Forwarded-For: {FORGED_ADDRESS}"));
    assert_eq!(status(lab, "/x/v1/login", &["-d", &body, "-H", "Origin: https://a.test"]), "403");
    let login = ["-d", &body, "-H", &origin, "-H", &forged, "--cookie-jar", &cookies];
    let (_, response) = request(lab, WORKER, &format!("https://{HOST}/x/v1/login"), &login);
    let response: Value = serde_json::from_str(&response).unwrap();
    let secret = response["Page"].as_str().unwrap();
    let session = ["--cookie", &cookies, "-H", &format!("X-Swarm-Page: {secret}")];
    assert_eq!(status(lab, "/x/v1/status", &session), "200");
    assert_eq!(status(lab, "/x/v1/status", &[]), "401");
    let bearer = format!("Authorization: Bearer {token}");
    for path in ["/v1.41/swarm", "/containers/json", "/x/v1/nodes/host-1/engine/info"] {
        assert_eq!(status(lab, path, &["-H", &bearer]), "404", "{path}");
    }

    let protocols = format!("Sec-WebSocket-Protocol: swarm, swarm-page.{secret}");
    let key = "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==";
    let upgrade = ["Connection: Upgrade", "Upgrade: websocket", "Sec-WebSocket-Version: 13", key];
    let headers = upgrade.into_iter().chain([origin.as_str(), protocols.as_str()]);
    let mut handshake = vec!["--http1.1", "--cookie", &cookies, "--output", "/dev/null"];
    handshake.extend(headers.flat_map(|header| ["-H", header]));
    assert_eq!(status(lab, "/x/v1/map", &handshake), "101");

    let own = ["--output", "/dev/null", "--write-out", "%{local_ip}"];
    let client = status(lab, "/ui/", &own);
    let audit = || lab.swarm(1, &["audit", "--who", "ada", "--format", "json"]);
    lab.until("the audit log has the client's address", || {
        audit().contains(&format!("\"{client}\""))
    });
    assert!(!audit().contains(FORGED_ADDRESS));
}

#[test]
fn published_dashboard_survives_lost_managers_a_rotation_and_a_restore() {
    let lab = Lab::cluster(WORKER, 3);
    lab.swarm(1, &["user", "add", "--program", "ada"]);
    lab.swarm(1, &["grant", "ada", "admin"]);
    let token = lab.swarm(1, &["token", "create", "ada"]);
    let refused = lab.try_swarm(1, &["dashboard", "publish", HOST]);
    assert!(!refused.ok && refused.err.contains("cannot get a certificate"), "{refused:?}");
    add_certificate(&lab);
    assert_eq!(lab.swarm(1, &["dashboard", "publish", HOST]), format!("https://{HOST}/"));
    for node in 1..=WORKER {
        assert_eq!(
            request(&lab, node, &format!("https://{HOST}/ui/"), &[]).0,
            "200",
            "node {node}"
        );
    }
    assert_eq!(request(&lab, WORKER, &format!("http://{HOST}/x/v1/login"), &[]).0, "301");
    check_session(&lab, &token);

    let bearer = format!("Authorization: Bearer {token}");
    let works = || status(&lab, "/x/v1/status", &["-H", &bearer]) == "200";
    for manager in ["1", "2", "3"] {
        lab.act(&["cut", manager]);
        lab.until("the worker reaches another manager", works);
        lab.act(&["mend", manager]);
        lab.until("the manager is back", || lab.ready() == WORKER);
    }
    lab.swarm(1, &["ca", "--rotate", "--quiet"]);
    lab.until("the dashboard works with the new root", works);

    let (backup, key) = (file("backup.swarm"), file("key"));
    std::fs::write(&key, "correct horse battery\n").unwrap();
    lab.swarm(1, &["backup", "create", "--passphrase-file", &key, &backup]);
    for manager in [3, 2, 1] {
        lab.act(&["kill", &manager.to_string(), "daemon"]);
    }
    assert!(lab.exec(1, &["sh", "-c", "rm -r /var/lib/swarm/*"]).ok);
    lab.act(&["start", "1", "daemon"]);
    let restore = ["backup", "restore", "--passphrase-file", &key, "--advertise-addr", "10.99.0.1"];
    lab.until("the cluster is restored", || {
        lab.try_swarm(1, &[&restore[..], &[&backup]].concat()).ok
    });
    lab.swarm(1, &["user", "enable", "ada"]);
    lab.until("the dashboard works after the restore", works);

    lab.swarm(1, &["dashboard", "unpublish"]);
    assert_ne!(status(&lab, "/ui/", &[]), "200");
}
