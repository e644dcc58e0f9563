//! The slower cases of a migration: a site under load on both engines, a client that is killed, and a worker that is down.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::json;

use super::advice::{assert_advice_works, output};
use super::behaviour::{assert_ops_work, deploy_ops, load_busybox, redeploy_ops};
use super::{
    MIGRATE, PLACEMENT, assert_database_ran_once_at_a_time, deploy, deploy_shop, docker_state,
    docker_swarm, ids,
};
use crate::lab::{Lab, script, state, tool};
use crate::pasted_advice::advised;
use crate::rng::SeededRng;
use crate::ssh_hosts::{assert_refused, on_host};
use crate::volumes::databases::{POSTGRES, load_packages};

const IMAGE: &str = "swarm/databases";
const PSQL: &str = "$(echo /usr/lib/postgresql/*/bin)/psql -qAt -h db -U postgres";
/// Stores the number in the query in both databases, and answers with it if both have it.
const WRITE: &str = r#"#!/bin/sh
export PATH=$PATH:$(echo /usr/lib/postgresql/*/bin) PGCONNECT_TIMEOUT=2
psql -qAt -h db -U postgres -c "create table if not exists rows (n integer); insert into rows values ($QUERY_STRING)" >/dev/null 2>&1 &&
    timeout 2 redis-cli -h redis sadd rows $QUERY_STRING | grep -x 1 >&2 &&
    printf 'Content-Type: text/plain\r\n\r\nstored %s' $QUERY_STRING
"#;

/// Ends the load also if the test fails.
struct LoadGuard<'a>(&'a AtomicBool);

impl Drop for LoadGuard<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// What the cluster runs beside the site.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Setup {
    /// Nothing, so that the downtime is that of the migration itself.
    SiteOnly,
    /// Traefik in front of the site, and all that `behaviour` sets up.
    Complete,
}

fn deploy_site(lab: &Lab, setup: Setup) {
    load_packages(
        lab,
        IMAGE,
        &["postgresql-15", "postgresql-client-15", "redis-server", "redis-tools"],
    );
    std::fs::write(state().join("write"), WRITE).unwrap();
    let postgres = POSTGRES.replace('$', "$$");
    let dnsrr = json!({"endpoint_mode": "dnsrr"});
    let mut file = json!({
        "version": "3.9",
        "services": {
            "db": {"image": IMAGE, "command": ["sh", "-c", postgres], "stop_signal": "INT", "volumes": ["db:/data"], "secrets": ["key"], "deploy": dnsrr},
            "redis": {
                "image": IMAGE, "volumes": ["redis:/data"], "deploy": {"endpoint_mode": "dnsrr", "placement": {"constraints": ["node.labels.zone==b"]}},
                "command": "redis-server --dir /data --protected-mode no --appendonly yes --appendfsync always",
            },
            "web": {
                "image": IMAGE, "command": "httpd -f -p 80 -h /www", "stop_signal": "KILL", "deploy": {"mode": "global", "endpoint_mode": "dnsrr"},
                "configs": [{"source": "write", "target": "/www/cgi-bin/write", "mode": 0o555}],
                "ports": [{"target": 80, "published": 8080, "mode": "host"}],
            },
        },
        "volumes": {"db": {}, "redis": {}},
        "secrets": {"key": {"file": "/run/key"}},
        "configs": {"write": {"file": "./write"}},
    });
    if setup == Setup::Complete {
        deploy_ops(lab, 3);
        let flags = "--providers.swarm.exposedByDefault=false --providers.swarm.refreshSeconds=1 --entryPoints.web.address=:80";
        file["services"]["traefik"] = json!({
            "image": "busybox:latest", "command": format!("/traefik {flags}"), "ports": [{"target": 80, "published": 80, "mode": "host"}],
            "volumes": [format!("{}:/traefik:ro", tool("traefik").unwrap()), "/var/run/docker.sock:/var/run/docker.sock:ro"],
            "deploy": {"endpoint_mode": "dnsrr", "placement": {"constraints": ["node.hostname==host-1"]}},
        });
        file["services"]["web"]["deploy"]["labels"] = json!({
            "traefik.enable": "true", "traefik.http.routers.web.rule": "PathPrefix(`/`)", "traefik.http.services.web.loadbalancer.server.port": "80",
        });
    }
    deploy(lab, &file, &["shop_db 1/1", "shop_redis 1/1", "shop_web 3/3"]);
}

/// Sends requests until `is_over`, and notes each acknowledged number with the time since the one before it.
#[expect(clippy::disallowed_methods, reason = "a figure for people, in real time")]
fn send_requests(
    lab: &Lab,
    port: u16,
    acknowledged: &Mutex<Vec<(u64, Duration)>>,
    is_over: &AtomicBool,
) {
    let mut last = std::time::Instant::now();
    for number in (1..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
        let address = format!("http://10.99.0.1:{port}/cgi-bin/write?{number}");
        if lab.outside(&["curl", "-sm2", "--connect-timeout", "0.5", &address]).out
            == format!("stored {number}")
        {
            acknowledged.lock().unwrap().push((number, last.elapsed()));
            last = std::time::Instant::now();
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn assert_rows_are_stored(lab: &Lab, all: &[(u64, Duration)], after: &str) {
    for query in [&format!("{PSQL} -c 'select n from rows'"), "redis-cli -h redis smembers rows"] {
        let web = lab.docker(1, &["ps", "-qf", "name=shop_web"]);
        let rows = lab.docker(1, &["exec", &web, "sh", "-c", query]);
        let rows: BTreeSet<u64> = rows.lines().map(|it| it.parse().unwrap()).collect();
        assert!(
            all.iter().all(|(number, _)| rows.contains(number)),
            "rows are lost after {after}: {query}"
        );
    }
}

fn assert_site_keeps_its_rows(variants: &str, setup: Setup) {
    let Some(lab) = docker_swarm(3, 3, &[("LAB_BARE", variants), ("LAB_ENGINE", "")]) else {
        return;
    };
    deploy_site(&lab, setup);
    lab.docker(1, &["swarm", "update", "--autolock=true"]);
    let (key, before) = (lab.docker(1, &["swarm", "unlock-key", "-q"]), docker_state(&lab));
    let (acknowledged, is_over) = (Mutex::new(Vec::new()), AtomicBool::new(false));
    let mut checked = 0;
    let mut check = |after: &str, stops: usize| {
        let count = acknowledged.lock().unwrap().len();
        lab.until(&format!("the site takes requests after {after}"), || {
            acknowledged.lock().unwrap().len() > count + 3
        });
        let all = acknowledged.lock().unwrap().clone();
        assert_rows_are_stored(&lab, &all, after);
        println!(
            "{after}: {} rows, at most {:.1?} between two",
            all.len(),
            all[checked..].iter().map(|it| it.1).max().unwrap()
        );
        checked = all.len();
        if setup == Setup::Complete {
            assert_ops_work(&lab, stops);
        }
    };
    std::thread::scope(|threads| {
        let _guard = LoadGuard(&is_over);
        threads.spawn(|| {
            send_requests(
                &lab,
                if setup == Setup::Complete { 80 } else { 8080 },
                &acknowledged,
                &is_over,
            )
        });
        check("its deployment", 0);
        let said = lab.laptop(MIGRATE);
        assert!(said.contains("SWMKEY-1-") && !said.contains(&key), "{said}");
        check("the migration", 1);
        if setup == Setup::Complete {
            redeploy_ops(&lab);
            on_host(
                &lab,
                1,
                &format!("docker stack deploy -c {}/shop.yml shop", state().display()),
            );
            check("a redeploy", 1);
        }
        assert_refused(
            &lab,
            "echo SWMKEY-1-wrong | swarm migrate --undo --yes",
            &["that is not the key"],
        );
        lab.laptop(&format!("echo {key} | swarm migrate --undo --yes"));
        check("the return", 2);
        assert_eq!(docker_state(&lab), before);
        lab.laptop(&format!("{MIGRATE} && swarm migrate --finish"));
        check("the second migration", 3);
    });
    assert!(lab.laptop(MIGRATE).contains("the migration is finished"));
    on_host(
        &lab,
        2,
        "! ls -d /var/lib/docker/swarm-* /var/lib/swarm-migration 2>/dev/null | grep .",
    );
    assert_eq!(
        lab.laptop("swarm node ls --format {{.ManagerStatus}} | sort | xargs"),
        "Leader Reachable Reachable"
    );
}

const LATEST_ENGINES: &str = "1:latest-engine 2:latest-engine 3:latest-engine";

#[test]
fn site_under_load_keeps_its_rows_on_the_oldest_engine() {
    assert_site_keeps_its_rows("", Setup::SiteOnly);
}

#[test]
fn site_under_load_keeps_its_rows_on_the_latest_engine() {
    if tool("dockerd").is_some() {
        assert_site_keeps_its_rows(LATEST_ENGINES, Setup::SiteOnly);
    }
}

#[test]
fn everything_works_behind_traefik_on_the_oldest_engine() {
    if tool("traefik").is_some() {
        assert_site_keeps_its_rows("", Setup::Complete);
    }
}

#[test]
fn everything_works_behind_traefik_on_the_latest_engine() {
    if tool("dockerd").is_some() && tool("traefik").is_some() {
        assert_site_keeps_its_rows(LATEST_ENGINES, Setup::Complete);
    }
}

#[test]
fn port_that_no_longer_answers_fails_the_command_and_a_moved_volume_the_way_back() {
    let Some(lab) = docker_swarm(2, 1, &[]) else { return };
    load_busybox(&lab, 2);
    let file = json!({"version": "3.9", "volumes": {"data": {}}, "services": {"web": {
        "image": "busybox:latest", "command": ["sh", "-c", "mkdir /data/lock && httpd -p 80 -h /etc; exec sleep 9999"], "stop_signal": "KILL",
        "volumes": ["data:/data"], "ports": [{"target": 80, "published": 8080, "mode": "host"}], "deploy": {"endpoint_mode": "dnsrr"},
    }}});
    lab.docker(1, &["node", "update", "--availability", "pause", "host-1"]);
    deploy(&lab, &file, &["shop_web 1/1"]);
    lab.docker(1, &["node", "update", "--availability", "active", "host-1"]);
    let lost = "service shop_web: the port 8080 on host-2 no longer answers";
    assert_refused(&lab, MIGRATE, &[lost, &format!("`{MIGRATE} --undo`"), &format!("`{MIGRATE}`")]);
    lab.laptop("swarm exec shop_web.1 httpd -p 80 -h /etc");
    assert!(lab.laptop(MIGRATE).contains("The swarm is migrated"));

    lab.laptop("swarm volume move host-2/shop_data host-1");
    let undo = "swarm migrate --undo --yes";
    assert_refused(&lab, undo, &["run `swarm volume move host-1/shop_data host-2`"]);
    on_host(&lab, 1, "swarm leave --force");
    assert_refused(
        &lab,
        undo,
        &["the volume shop_data has moved from host-2 to host-1: make the swarm respond"],
    );
}

/// Starts a command on the laptop, and switches the laptop off a moment after the command has printed a step.
fn kill_laptop_at(lab: &Lab, command: &str, step: &str, rng: &mut SeededRng) {
    let mut running = script("lab.sh")
        .args(["laptop", "sh", "-c", &format!("{command} 2>&1")])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(running.stdout.take().unwrap()).lines().map_while(Result::ok);
    let earlier: Vec<_> = lines.by_ref().take_while(|line| !line.starts_with(step)).collect();
    assert!(
        !earlier.iter().any(|it| it.starts_with("error")),
        "{command} before {step}: {earlier:#?}"
    );
    std::thread::sleep(rng.millis(0, 300));
    lab.act(&["kill", "99"]);
    running.wait().unwrap();
    lab.act(&["start", "99"]);
}

#[test]
fn command_continues_after_the_client_was_killed_at_each_step() {
    let Some(lab) = docker_swarm(3, 3, &[]) else { return };
    let _registries = deploy_shop(&lab, 3);
    let (placement, before) =
        (on_host(&lab, 1, &format!("docker {PLACEMENT}")), docker_state(&lab));
    let rng = &mut SeededRng::new(
        std::env::var("SWARM_MIGRATION_SEED").map_or(1, |it| it.parse().unwrap()),
        0,
    );
    let stored = ids::list(&lab);
    let undo = "swarm migrate --undo ssh://root@host-2";
    let assert_is_back = || {
        assert_eq!(
            (&on_host(&lab, 1, &format!("docker {PLACEMENT}")), &docker_state(&lab)),
            (&placement, &before)
        );
        assert_database_ran_once_at_a_time(&lab, 3);
    };
    for step in [
        "Testing",
        "Installing",
        "Reading",
        "Pausing",
        "Stopping",
        "Creating the swarm",
        "Creating the networks",
        "Waiting",
    ] {
        kill_laptop_at(&lab, MIGRATE, step, rng);
    }
    let agent = || lab.docker(2, &["ps", "-qf", "name=shop_agent"]);
    lab.until("the new cluster runs a task", || !agent().is_empty());
    let running = agent();
    lab.laptop("swarm migrate ssh://root@host-3");
    assert_eq!((ids::list(&lab), agent()), (stored, running));
    assert_eq!(lab.laptop(&format!("swarm {PLACEMENT}")), placement);
    assert_database_ran_once_at_a_time(&lab, 3);
    for step in ["Stopping", "Restarting", "Starting"] {
        kill_laptop_at(&lab, undo, step, rng);
    }
    assert_refused(&lab, MIGRATE, &["--undo"]);
    lab.laptop(advised(&output(&lab, MIGRATE), "--undo"));
    assert_is_back();

    // The managers lose the secrets with their memory, so that only the way back is left.
    kill_laptop_at(&lab, MIGRATE, "Creating the swarm", rng);
    (1..=3).for_each(|host| drop(on_host(&lab, host, "rm -r /run/swarm-migration")));
    assert_refused(&lab, MIGRATE, &["the managers have restarted"]);
    lab.laptop(advised(&output(&lab, MIGRATE), "--undo"));
    assert_is_back();
}

#[test]
fn worker_that_is_down_is_left_out_until_it_is_back() {
    let Some(lab) = docker_swarm(3, 1, &[]) else { return };
    let registries = deploy_shop(&lab, 3);
    let stored = ids::list(&lab);
    let constraint = lab.docker(3, &["info", "--format", "node.id=={{.Swarm.NodeID}}"]);
    lab.docker(1, &["service", "update", "-d", "--constraint-add", &constraint, "shop_db"]);
    lab.docker(1, &["service", "rm", "shop_shard"]);
    lab.act(&["kill", "3"]);
    assert_refused(&lab, MIGRATE, &["host-3"]);
    lab.until("the worker is down", || lab.docker(1, &["node", "ls"]).contains("Down"));
    lab.until("the others have its tasks", || {
        lab.docker(1, &["service", "ps", "-f", "desired-state=running", "shop_web"])
            .matches("Running")
            .count()
            == 2
    });
    assert!(lab.laptop(MIGRATE).contains("host-3: the node is down and is left out"));
    assert!(lab.laptop("swarm service ps shop_db").contains("Pending"));

    lab.act(&["start", "3"]);
    assert_refused(&lab, "swarm migrate --finish", &["host-3 is back"]);
    let refusal = output(&lab, "swarm migrate --finish");
    assert!(lab.laptop(advised(&refusal, "swarm migrate")).contains("Added host-3"));
    assert_eq!(ids::list(&lab), stored);
    let log = || on_host(&lab, 3, "cat /var/lib/docker/volumes/shop_data/_data/log");
    lab.until("the database finds its data", || log() == "started\nstarted");
    lab.laptop("swarm migrate --undo");
    lab.until("the database runs in Docker Swarm", || {
        log() == "started\nstarted\nstopped\nstarted"
    });
    assert!(!lab.docker(1, &["node", "ls"]).contains("Down"));
    drop(registries);
}

#[test]
fn advice_of_a_migration_works_when_it_is_pasted() {
    assert_advice_works();
}

#[test]
fn undo_leaves_no_volume_behind_with_a_plugin_that_ignores_sizes() {
    super::cluster_volumes::take_over_and_give_back(|it| {
        it.ignores_limits.store(true, Ordering::SeqCst)
    });
}
