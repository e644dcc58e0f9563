//! Names that several stacks have, and the address of a task's host name.

use crate::lab::{IMAGE, Lab, state};

/// Deploys a file of `tests/e2e/names`, and returns all output.
fn deploy(lab: &Lab, file: &str, stack: &str) -> String {
    let path = state().join(file);
    std::fs::copy(format!("{}/tests/e2e/names/{file}", env!("CARGO_MANIFEST_DIR")), &path).unwrap();
    let line = ["stack", "deploy", "--resolve-image", "never", "-c", path.to_str().unwrap(), stack];
    let output = lab.try_swarm(1, &line);
    assert!(output.ok, "{} {}", output.out, output.err);
    output.out + &output.err
}

/// A shell command that makes ten requests, and prints their distinct results.
fn requests(arguments: &str) -> String {
    format!(
        "for n in $(seq 10); do busybox timeout 10 busybox wget -Y off -qO- {arguments} 2>/dev/null || echo failed; done | sort -u"
    )
}

fn responses_in(lab: &Lab, service: &str, host: &str) -> String {
    let (container, _) = lab.containers(1, service).remove(0);
    lab.docker(1, &["exec", &container, "sh", "-c", &requests(&format!("http://{host}/"))])
}

#[test]
fn a_shared_name_means_the_service_of_the_callers_stack() {
    let lab = Lab::cluster(1, 1);
    lab.swarm(1, &["network", "create", "proxy"]);
    for stack in ["shop", "blog"] {
        let output = deploy(&lab, "shared-name.yml", stack);
        assert!(!output.contains("the name"), "{output}");
        let cache = format!("{stack}_cache");
        lab.until("the full name responds", || responses_in(&lab, "shop_app", &cache) == cache);
    }
    let names = ["cache", "tasks.cache", "cache.proxy", "store"];
    for name in names {
        assert_eq!(responses_in(&lab, "shop_app", name), "shop_cache", "{name}");
    }
    assert_eq!(
        lab.swarm(1, &["run", "--like", "shop_app", "--", "sh", "-c", &requests("http://cache/")]),
        "shop_cache"
    );

    let create = format!(
        "service create --no-resolve-image --detach --name tool --network proxy {IMAGE} sleep inf"
    );
    let created = lab.try_swarm(1, &create.split(' ').collect::<Vec<_>>()).err;
    assert!(created.contains("resolves to blog_cache and shop_cache"), "{created}");
    let output = deploy(&lab, "shared-name.yml", "blog");
    assert_eq!(output.matches("blog_cache shares the name cache").count(), 1, "{output}");

    lab.swarm(1, &["service", "scale", "shop_cache=0"]);
    lab.until("the task has stopped", || lab.containers(1, "shop_cache").is_empty());
    for name in names {
        assert_eq!(responses_in(&lab, "shop_app", name), "failed", "{name}");
    }
    lab.act(&["kill", "1", "daemon"]);
    assert_eq!(responses_in(&lab, "blog_app", "cache"), "blog_cache");
    assert_eq!(responses_in(&lab, "shop_app", "cache"), "failed");
}

#[test]
fn a_server_that_binds_to_its_host_name_gets_every_request() {
    let lab = Lab::cluster(2, 1);
    deploy(&lab, "bind-hostname.yml", "site");
    // The response is the number of the host name's addresses.
    let responds = |arguments: &str| {
        lab.until(arguments, || lab.outside(&["sh", "-c", &requests(arguments)]).out == "1");
    };
    for (port, name) in (8080..).zip(["plain", "one", "two", "direct"]) {
        for host in 1..=2 {
            responds(&format!("http://10.99.0.{host}:{port}/"));
            responds(&format!("--header 'Host: {name}.test' http://10.99.0.{host}/"));
        }
        // The server does not listen on IPv6, and busybox tries only one address of a name.
        let mut addresses = lab.resolve(1, "site_plain", name);
        addresses.retain(|it| !it.contains(':'));
        assert_eq!(addresses.len(), 1, "{name}: {addresses:?}");
        assert_eq!(responses_in(&lab, "site_plain", &addresses[0]), "1", "{name}");
    }
    responds("http://10.99.0.1:8084/");
    let warning = "site_two listens on port 80 only at its IPv4 address in site_c";
    lab.until(warning, || lab.swarm(1, &["service", "inspect", "site_two"]).contains(warning));
}
