//! Four commands take a folder on a laptop to HTTPS on three hosts that have only sshd and an engine. The
//! cluster then needs neither the laptop, nor one of its hosts, nor any engine's images.

use crate::lab::{Lab, state};

const COMPOSE_FILE: &str = "
services:
  web:
    build: ./web
    volumes: [./httpd.conf:/etc/httpd.conf:ro, ./static:/www/static:ro]
    deploy:
      mode: global
      update_config: {parallelism: 0, monitor: 1s}
      labels: {swarm.route: shop.test, swarm.route.port: 80}
secrets:
  certificate: {file: ./shop.pem, labels: {swarm.certificate: own}}
";
const DOCKERFILE: &str = r#"FROM scratch
ADD root.tar /
COPY index.html /www/
STOPSIGNAL SIGKILL
CMD ["httpd", "-f", "-h", "/www", "-c", "/etc/httpd.conf"]
"#;

/// Writes the files that differ between versions: one in the image, one that is mounted, and one in a mounted folder.
fn write_version(version: &str) {
    let write =
        |path: &str, text: &str| std::fs::write(state().join("shop").join(path), text).unwrap();
    write("web/index.html", &format!("page {version}"));
    write("static/a.css", &format!("style {version}"));
    write("httpd.conf", &format!(".css:text/{version}\n"));
}

fn write_folder(lab: &Lab) {
    let folder = state().join("shop");
    for directory in ["web", "static"] {
        std::fs::create_dir_all(folder.join(directory)).unwrap();
    }
    lab.laptop(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/scripts/lab/make-image.sh >shop/web/root.tar"
    ));
    std::fs::write(folder.join("web/Dockerfile"), DOCKERFILE).unwrap();
    std::fs::write(folder.join("compose.yaml"), COMPOSE_FILE).unwrap();
    lab.laptop(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -subj /CN=shop.test \
         -addext subjectAltName=DNS:shop.test -keyout key.pem -out cert.pem && cat cert.pem key.pem >shop/shop.pem",
    );
}

fn wait_for_version(lab: &Lab, hosts: &[usize], version: &str) {
    let certificate = state().join("cert.pem");
    for host in hosts {
        let resolve = format!("shop.test:443:10.99.0.{host}");
        let curl =
            ["curl", "-sm5", "--cacert", certificate.to_str().unwrap(), "--resolve", &resolve];
        let get = |more: &[&str]| lab.outside(&[&curl[..], more].concat()).out;
        lab.until(&format!("host {host} serves version {version}"), || {
            get(&["https://shop.test/"]) == format!("page {version}")
                && get(&["-w", " %{content_type}", "https://shop.test/static/a.css"])
                    == format!("style {version} text/{version}")
        });
    }
}

fn on_host(lab: &Lab, host: usize, line: &str) -> String {
    let output = lab.exec(host, &["sh", "-ec", &format!("export HOME=/root; {line}")]);
    assert!(output.ok, "host {host}: {line}: {}\n{}", output.out, output.err);
    output.out
}

#[test]
fn four_commands_deploy_a_folder_and_the_cluster_then_needs_no_laptop() {
    let Some(lab) = Lab::bare(4, "3:latest-engine") else { return };
    write_folder(&lab);
    write_version("one");
    lab.laptop("swarm init ssh://root@host-1");
    lab.laptop("swarm node add --manager ssh://root@host-2 ssh://root@host-3");
    lab.laptop("cd shop && swarm stack deploy shop");
    let page = lab.laptop(
        "swarm dashboard >address & until [ -s address ]; do kill -0 $! || exit; sleep 0.1; done
         curl -sL -c cookies \"$(head -1 address)\"; kill $!",
    );
    assert!(page.contains("main.js"), "{page}");
    wait_for_version(&lab, &[1, 2, 3], "one");

    let tasks = || lab.laptop("swarm stack ps --quiet shop");
    let before = tasks();
    assert!(lab.laptop("cd shop && swarm stack deploy shop").contains("stack shop is up to date"));
    assert_eq!(tasks(), before);
    write_version("two");
    lab.laptop("cd shop && swarm stack deploy shop");
    wait_for_version(&lab, &[1, 2, 3], "two");

    lab.laptop("cp -r ~/.ssh keys && rm -r shop");
    lab.act(&["stop", "99"]);
    lab.act(&["stop", "1"]);
    for host in [2, 3] {
        on_host(&lab, host, "docker system prune --all --force");
    }
    lab.until("the two other managers have a leader", || {
        lab.exec(2, &["swarm", "node", "ls"]).out.contains("Down")
    });
    let keys = state().join("keys");
    on_host(&lab, 2, &format!("cp -r {} ~/.ssh; swarm node add ssh://root@host-4", keys.display()));
    lab.until("the new node runs a task", || {
        !on_host(&lab, 4, "docker ps --quiet --filter name=shop_web").is_empty()
    });
    wait_for_version(&lab, &[4], "two");
    on_host(&lab, 2, "swarm stack rollback shop --to 1");
    wait_for_version(&lab, &[2, 3, 4], "one");
}
