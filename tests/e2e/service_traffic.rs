//! Calls between services through the reverse proxy of the caller's node.

use serde_json::Value;

use crate::lab::Lab;
use crate::network_policy::receive_from;

/// `api` responds with its version, or with status 500 in a task that has the file `/tmp/broken`. The network is internal, and
/// has IPv6 addresses too.
const STACK: &str = r#"
networks:
  default: {internal: true, enable_ipv6: true}
services:
  api:
    image: swarm/test
    environment: {VERSION: one}
    command:
    - sh
    - -c
    - |
      mkdir /www/cgi-bin; cat > /www/cgi-bin/v <<'END'
      #!/bin/sh
      [ ! -e /tmp/broken ] || printf 'Status: 500 Broken\r\n'
      printf 'Content-Type: text/plain\r\n\r\n%s\n' "$$VERSION$${HTTP_X_FORWARDED_FOR:+ proxied}"
      END
      chmod +x /www/cgi-bin/v; exec httpd -f -p 8080 -h /www
    stop_grace_period: 1s
    deploy:
      replicas: 2
      placement: {constraints: [node.hostname==host-2]}
      update_config: {monitor: 1s}
      labels: {swarm.ports: '80:8080'}
  db:
    image: swarm/test
    command: [nc, -ll, -p, '5432', -e, sh, -c, 'echo hello; cat']
    stop_grace_period: 1s
    deploy: {update_config: {monitor: 1s}}
  web: &caller
    image: swarm/test
    command: sleep inf
    stop_grace_period: 1s
    deploy: {placement: {constraints: [node.hostname==host-1]}, update_config: {monitor: 1s}}
  other: *caller
"#;

/// Runs a shell command in the task of a service on host 1, and returns its output.
fn run_in(lab: &Lab, service: &str, line: &str) -> String {
    let (id, _) = lab.containers(1, service).remove(0);
    lab.try_docker(1, &["exec", &id, "sh", "-c", &format!("{{ {line}; }} 2>&1")]).out
}

/// Sends requests to `api`, and returns one line for each.
fn call(lab: &Lab, caller: &str, host: &str, count: usize) -> String {
    let request = format!("timeout 5 wget -q -O - http://{host}/cgi-bin/v");
    run_in(lab, caller, &format!("for i in $(seq {count}); do {request}; done"))
}

fn swarm(lab: &Lab, line: &str) -> String {
    lab.swarm(1, &line.split(' ').collect::<Vec<_>>())
}

fn has_proxy(lab: &Lab) -> bool {
    lab.exec(1, &["sh", "-c", "grep -qa 'exe.fron[t]' /proc/[0-9]*/cmdline"]).ok
}

fn has_redirects(lab: &Lab) -> bool {
    lab.exec(1, &["nft", "list", "table", "inet", "swarm"]).out.contains("service_traffic")
}

/// Returns the requests and errors of the last minute from one service to another.
fn calls_on_the_map(lab: &Lab, from: &str, to: &str) -> Option<(u64, u64)> {
    let [from, to] =
        [from, to].map(|it| swarm(lab, &format!("service inspect -f {{{{.ID}}}} {it}")));
    let map: Value = serde_json::from_str(&lab.curl(1, "/x/v1/usage/links", &[])).ok()?;
    let link = map["Links"].as_array()?.iter().find(|it| it["From"] == from && it["To"] == to)?;
    link["LastMinute"]["Requests"].as_u64().zip(link["LastMinute"]["Errors"].as_u64())
}

#[test]
fn calls_to_a_service_that_opts_in_are_balanced_by_request_within_the_network_policy() {
    let lab = Lab::cluster(2, 1);
    let folder = tempfile::tempdir_in(crate::lab::state()).unwrap();
    let file = folder.path().join("shop.yml");
    std::fs::write(&file, STACK).unwrap();
    swarm(&lab, &format!("stack deploy --resolve-image=never -c {} shop", file.display()));
    let update =
        |flags: &str| swarm(&lab, &format!("service update -d --no-resolve-image {flags}"));
    let responds = |caller: &str, host: &str, wanted: &str| {
        lab.until(&format!("{caller} gets {wanted:?} from {host}"), || {
            call(&lab, caller, host, 1).contains(wanted)
        });
    };
    lab.until("api responds directly", || call(&lab, "shop_web", "api", 1) == "one");
    assert!(!has_proxy(&lab) && !has_redirects(&lab), "nothing changes without opting in");

    update("--traffic-http-add 80 --label-add swarm.traffic.ejection-time=1h shop_api");
    let addresses = lab.resolve(1, "shop_web", "api");
    assert_eq!(addresses.len(), 2, "one of each family: {addresses:?}");
    for vip in addresses {
        let host = if vip.contains(':') { format!("[{vip}]") } else { vip };
        responds("shop_web", &host, "one proxied");
    }
    assert!(has_proxy(&lab));
    assert_eq!(call(&lab, "shop_web", "api:8080", 1), "one", "other ports stay direct");
    let from_outside =
        lab.outside(&["curl", "-sm3", "-H", "Host: api", "http://10.99.0.1/cgi-bin/v"]);
    assert!(!from_outside.ok, "{from_outside:?}");

    check_failing_task(&lab);

    update("--env-add VERSION=two --canary 30% shop_api");
    responds("shop_web", "api", "two proxied");
    let to_canary = call(&lab, "shop_web", "api", 100).matches("two proxied").count();
    assert!((10..=55).contains(&to_canary), "{to_canary} of 100");

    // A caller that may not reach the canary is connected directly to the service's own tasks.
    swarm(&lab, "network deny shop_other --to shop_api-canary");
    lab.until("other avoids the canary", || {
        call(&lab, "shop_other", "api", 20) == ["one"; 20].join("\n")
    });
    swarm(&lab, "network allow shop_web --to shop_api:8080");
    responds("shop_other", "api", "refused");
    assert!(swarm(&lab, "network refused").contains("shop_api:8080/tcp"));
    assert!(call(&lab, "shop_web", "api", 1).ends_with("proxied"));

    check_tcp_and_daemon_restart(&lab);

    swarm(&lab, "service rm shop_api shop_db");
    lab.until("the proxy and its rules are gone", || !has_proxy(&lab) && !has_redirects(&lab));
}

/// The circuit breaker ejects a task after five server errors, which appear on the service map.
fn check_failing_task(lab: &Lab) {
    let (broken, _) = lab.containers(2, "shop_api").remove(0);
    lab.docker(2, &["exec", &broken, "touch", "/tmp/broken"]);
    let mut errors = 0;
    lab.until("the broken task has failed five times", || {
        errors += call(lab, "shop_other", "api", 20).matches("500").count();
        errors >= 5
    });
    assert_eq!(
        (errors, call(lab, "shop_other", "api", 20).matches("one proxied").count()),
        (5, 20)
    );
    lab.until("the calls are on the service map", || {
        calls_on_the_map(lab, "shop_other", "shop_api").is_some_and(|it| it.0 >= 40 && it.1 == 5)
    });
    lab.docker(2, &["exec", &broken, "rm", "/tmp/broken"]);
}

/// A proxied connection outlasts its daemon, and is still cut off when the policy denies it.
fn check_tcp_and_daemon_restart(lab: &Lab) {
    swarm(
        lab,
        "service update -d --no-resolve-image --label-add swarm.balance=least-connections shop_db",
    );
    lab.until("connections to db go through the proxy", || {
        receive_from(lab, 1, "shop_web", "db 5432") == "hello"
            && calls_on_the_map(lab, "shop_web", "shop_db").is_some()
    });
    let (web, _) = lab.containers(1, "shop_web").remove(0);
    let chat =
        "echo early > /tmp/word; while cat /tmp/word; do sleep 0.2; done | nc db 5432 > /tmp/chat";
    lab.docker(1, &["exec", "-d", &web, "sh", "-c", chat]);
    let transcript = || run_in(lab, "shop_web", "cat /tmp/chat");
    lab.until("the connection is open", || transcript().contains("early"));
    // The daemon is also the DNS server.
    let vip = lab.resolve(1, "shop_web", "api").into_iter().find(|it| !it.contains(':')).unwrap();
    lab.act(&["kill", "1", "daemon"]);
    assert!(call(lab, "shop_web", &vip, 1).ends_with("proxied"), "the proxy outlives its daemon");
    lab.act(&["start", "1", "daemon"]);
    lab.until("a new proxy counts the calls", || {
        call(lab, "shop_web", "api", 1).ends_with("proxied")
            && lab.ready() == 2
            && calls_on_the_map(lab, "shop_web", "shop_api").is_some()
    });
    run_in(lab, "shop_web", "echo restarted > /tmp/word");
    lab.until("the connection still works", || transcript().contains("restarted"));
    swarm(lab, "network deny shop_web --to shop_db:5432");
    lab.until("new connections are refused", || {
        receive_from(lab, 1, "shop_web", "db 5432").is_empty()
    });
    run_in(lab, "shop_web", "echo denied > /tmp/word; sleep 1");
    assert!(!transcript().contains("denied"), "the open connection is cut off");
}
