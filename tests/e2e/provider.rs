//! OIDC logins of users and CI pipelines, and API requests that workers forward to a manager.

use std::process::{Child, Command, Stdio};

use serde_json::json;

use crate::lab::{IMAGE, Lab, state, tool};

const ISSUER: &str = "https://10.99.0.1:8443";
const MANAGERS: [&str; 2] = ["10.99.0.1", "10.99.0.2"];

/// The provider's process, which ends with the test.
struct Provider(Child);

impl Drop for Provider {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// A file of this test.
fn file(name: &str) -> String {
    state().join("provider").join(name).to_str().unwrap().to_owned()
}

/// Starts the provider on host 1, and lets both hosts trust its certificate. `None` where there is none.
fn open(lab: &Lab) -> Option<Provider> {
    let library = tool("provider")?;
    let folder = state().join("provider");
    std::fs::create_dir_all(&folder).unwrap();
    let at = folder.display();
    let make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3";
    let line = format!(
        "cd {at} && {make} -subj /CN=root -keyout root.key -out root.pem && {make} -subj /CN=corp -CA root.pem \
         -CAkey root.key -addext subjectAltName=IP:10.99.0.1 -addext basicConstraints=critical,CA:FALSE \
         -keyout key.pem -out cert.pem"
    );
    let made = lab.exec(1, &["sh", "-c", &line]);
    assert!(made.ok, "{}", made.err);
    for host in [1, 2] {
        let line = format!("mount --bind {at}/root.pem /etc/ssl/certs/ca-certificates.crt");
        assert!(lab.exec(host, &["sh", "-c", &line]).ok);
    }
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/provider.mjs");
    let spawn = || {
        let mut command = Command::new("node");
        command.args([script, &library]).arg(&folder).args(["10.99.0.1", "8443"]);
        command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()
    };
    let provider = Provider(lab.in_network_namespace(1, spawn).unwrap());
    lab.until("the provider answers", || {
        lab.outside(&["curl", "-s", "--cacert", &file("root.pem"), &format!("{ISSUER}/jwks")]).ok
    });
    Some(provider)
}

/// Checks that every manager accepts a CI job's ID token.
fn pipelines(lab: &Lab) {
    let ask = |manager: &str, token: &str, path: &str| {
        let token = std::fs::read_to_string(file(&format!("{token}.jwt"))).unwrap();
        let (header, url) =
            (format!("Authorization: Bearer {token}"), format!("https://{manager}:2376{path}"));
        lab.outside(&["curl", "-s", "--cacert", &file("ca.pem"), "-H", &header, &url]).out
    };
    for manager in MANAGERS {
        lab.until("the port is open", || ask(manager, "good", "/_ping") == "OK");
        assert_eq!(ask(manager, "good", "/services"), "[]");
        for (token, told) in [
            ("expired", "it expired at"),
            ("audience", "must be \\\"swarm-prod\\\""),
            ("fork", "no grant matches"),
            ("unknown", "no key with the token's key ID"),
        ] {
            let refused = ask(manager, token, "/services");
            assert!(refused.contains(told), "{token}: {refused}");
        }
    }
}

/// The stock client of a job deploys with that token, which its environment or its settings name.
fn stock_client(lab: &Lab) {
    let folder = state().join("provider/job");
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::copy(file("ca.pem"), folder.join("ca.pem")).unwrap();
    let token = std::fs::read_to_string(file("good.jwt")).unwrap();
    let settings = json!({ "HttpHeaders": { "Authorization": format!("Bearer {token}") } });
    std::fs::write(folder.join("config.json"), settings.to_string()).unwrap();
    let at = folder.display();
    let docker = |own: &str, arguments: &[&str]| {
        let settings = ["DOCKER_HOST=tcp://10.99.0.1:2376", "DOCKER_TLS_VERIFY=1"];
        let certificates = format!("DOCKER_CERT_PATH={at}");
        let said = lab.outside(
            &[&["env"], &settings[..], &[&certificates, own, "docker"], arguments].concat(),
        );
        assert!(said.ok, "{arguments:?}: {}{}", said.out, said.err);
        said.out
    };
    let file = folder.join("stack.yml");
    let stack = format!("services: {{ web: {{ image: {IMAGE}, command: sleep inf }} }}\n");
    std::fs::write(&file, stack).unwrap();
    let by_header = format!("DOCKER_CUSTOM_HEADERS=Authorization=Bearer {token}");
    let deploy = ["stack", "deploy", "--detach", "--resolve-image=never", "-c"];
    docker(&by_header, &[&deploy[..], &[file.to_str().unwrap(), "shop"]].concat());
    let by_settings = format!("DOCKER_CONFIG={at}");
    let listed = docker(&by_settings, &["service", "ls", "--format", "{{.Name}}"]);
    assert_eq!(listed.trim(), "shop_web");
    docker(&by_settings, &["stack", "rm", "shop"]);
}

/// Checks that a user logs in at the provider, and that one manager completes the login that another started.
fn people(lab: &Lab) {
    let (both, jar) = (file("both.pem"), file("jar"));
    let certificates = ["root.pem", "ca.pem"].map(|it| std::fs::read_to_string(file(it)).unwrap());
    std::fs::write(&both, certificates.concat()).unwrap();
    let browse = |more: &[&str]| {
        let curl = ["curl", "-s", "--cacert", &both, "-c", &jar, "-b", &jar];
        lab.outside(&[&curl, more].concat()).out
    };
    let login = |name: &str| {
        std::fs::remove_file(&jar).ok();
        let mut page = browse(&["-L", "https://10.99.0.1:2376/x/v1/login/corp"]);
        for form in [format!("prompt=login&password=x&login={name}"), "prompt=consent".to_owned()] {
            let action = page.split("action=\"").nth(1).unwrap_or_else(|| panic!("{page}"));
            let action = action.split('"').next().unwrap().to_owned();
            let other = ["--connect-to", "10.99.0.1:2376:10.99.0.2:2376", "-L", "-i"];
            page = browse(&[&other[..], &["-d", &form, &action]].concat());
        }
        page
    };
    assert!(login("guest").contains("no grant matches"));
    let page = login("boss");
    let half = page.split("/ui/#login=").nth(1).unwrap_or_else(|| panic!("{page}"));
    let half = format!("X-Swarm-Page: {}", half.split_whitespace().next().unwrap());
    let me = || browse(&["-H", &half, "https://10.99.0.1:2376/x/v1/me"]);
    assert!(me().contains("corp:boss@example.com") && me().contains("viewer"), "{}", me());
    lab.swarm(1, &["revoke", "corp", "viewer", "--claim", "groups=ops"]);
    assert!(me().contains("no grant matches"), "{}", me());
}

/// Checks that containers on a worker use the API with their service's role, and that root can read if worker reads are
/// enabled.
fn workers(lab: &Lab) {
    lab.swarm(1, &["node", "demote", "host-2"]);
    let create = ["service", "create", "--no-resolve-image", "--name", "panel"];
    let place = ["--label", "swarm.api=viewer", "--constraint", "node.hostname==host-2"];
    lab.swarm(1, &[&create[..], &place, &[IMAGE, "sleep", "inf"]].concat());
    let containers = lab.containers(2, "panel");
    let process = containers[0].1.split(' ').next().unwrap();
    // The container's own socket, as it sees it.
    let socket = format!("/proc/{process}/root/var/run/docker.sock");
    let ask = ["curl", "-s", "--unix-socket", &socket, "http://swarm/services"];
    lab.until("the container sees the services", || lab.exec(2, &ask).out.contains("\"panel\""));
    let list = ["service", "ls", "--format", "{{.Name}}"];
    assert!(lab.try_swarm(2, &list).err.contains("not a swarm manager"));
    lab.swarm(1, &["update", "--worker-reads"]);
    assert_eq!(lab.swarm(2, &list), "panel");
    let refused = lab.try_swarm(2, &["service", "rm", "panel"]);
    assert!(refused.err.contains("not a swarm manager"), "{}", refused.err);
}

#[test]
fn oidc_provider_authenticates_pipelines_and_users() {
    let lab = Lab::cluster(2, 2);
    let Some(_provider) = open(&lab) else { return workers(&lab) };
    std::fs::write(file("secret"), "not so secret\n").unwrap();
    let add = ["provider", "add", "corp", "--issuer", ISSUER, "--audience", "swarm-prod"];
    let client = ["--client-id", "swarm", "--client-secret", &file("secret")];
    lab.swarm(1, &[&add[..], &client, &["--ca", &file("ca.pem")]].concat());
    let job = ["grant", "corp", "deployer", "--stack", "shop", "--claim", "project_id=42"];
    lab.swarm(1, &job);
    lab.swarm(1, &["grant", "corp", "viewer", "--claim", "groups=ops"]);
    pipelines(&lab);
    stock_client(&lab);
    lab.browser(&["--test", "tests/e2e/provider-login.mjs"]);
    people(&lab);
    workers(&lab);
}
