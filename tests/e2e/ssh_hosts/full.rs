//! The slower cases of installing and upgrading over SSH: sudo, missing engines, closed ports, and upgrades under load.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use super::{LIST_NODES, assert_refused, on_host};
use crate::lab::{IMAGE, Lab, state};

/// Prints the checksum of the program that the daemon runs.
const RUNNING_CHECKSUM: &str = "cksum </proc/$(cat /var/lib/swarm/lock)/exe";

#[test]
fn hosts_with_sudo_without_an_engine_and_without_systemd_are_installed() {
    let Some(lab) = Lab::bare(3, "1:sudo 2:sudo 2:no-engine 3:no-systemd") else { return };
    lab.laptop("swarm init --dry-run ssh://ops@host-1");
    on_host(&lab, 1, "! ls /usr/local/bin/swarm /var/lib/swarm");
    lab.laptop("swarm init ssh://ops@host-1");
    let add = "swarm node add --manager ssh://anna@host-2 ssh://root@host-3";
    on_host(&lab, 3, "mount -t tmpfs -o size=1m full /usr/local/bin");
    assert_refused(
        &lab,
        add,
        &["host-2: sudo wants a password", "host-3: the disk of /usr/local/bin/swarm"],
    );

    // The upload of an earlier attempt has arrived damaged.
    let upload =
        format!("/usr/local/bin/.swarm-upload-{}", lab.laptop("sha256sum swarm | cut -c1-16"));
    on_host(&lab, 3, &format!("umount /usr/local/bin; echo damaged >{upload}"));
    assert_refused(&lab, "swarm node add ssh://root@host-3", &["wrong checksum"]);
    let firewall =
        "table inet wall { chain in { type filter hook input priority 0; udp dport 4789 drop; }; }";
    on_host(&lab, 3, &format!("echo '{firewall}' | nft -f -"));
    assert_refused(
        &lab,
        "swarm node add ssh://root@host-3",
        &["host-3: UDP port 4789 at 10.99.0.3 is closed to host-1"],
    );
    on_host(
        &lab,
        3,
        &format!(
            "nft delete table inet wall; truncate -s 1M {upload}; ! test -e /usr/local/bin/swarm"
        ),
    );

    let on_terminal =
        |password| lab.try_laptop(&format!("echo {password} | script -qec '{add}' /dev/null"));
    let refused = on_terminal("wrong");
    assert!(!refused.ok && refused.out.contains("sudo refused anna"), "{}", refused.out);
    let added = on_terminal("lab-password");
    assert!(added.ok && added.out.contains("will not start at boot"), "{}", added.out);
    assert_eq!(on_host(&lab, 2, "docker info --format '{{.LiveRestoreEnabled}}'"), "true");
    assert!(lab.laptop("swarm init ssh://ops@host-1").contains("keep the swarm"));
    lab.act(&["kill", "1"]);
    lab.until("the context outlives its first manager", || {
        lab.try_laptop(LIST_NODES).out.contains("host-1 Down")
    });
    lab.act(&["start", "1"]);
    lab.until("the daemon starts at boot", || {
        lab.try_laptop(LIST_NODES).out.contains("host-1 Ready Reachable")
    });
}

/// Requests the test's site from a port of a host.
fn request(host: usize, port: u16) -> Result<(), String> {
    let send = || {
        let mut stream = TcpStream::connect(format!("10.99.0.{host}:{port}"))?;
        stream.set_read_timeout(Some(Duration::from_secs(20)))?;
        stream.write_all(b"GET / HTTP/1.1\r\nhost: shop.test\r\nconnection: close\r\n\r\n")?;
        let mut response = String::new();
        stream.read_to_string(&mut response).map(|_| response)
    };
    match send() {
        Ok(response) if response.starts_with("HTTP/1.1 200") => Ok(()),
        other => Err(format!("host {host}, port {port}: {other:?}")),
    }
}

/// Runs a closure while clients request the reverse proxy and the published port of all hosts. No request may fail.
fn under_load(lab: &Lab, act: impl FnOnce() + Send) {
    let (is_over, count) = (AtomicBool::new(false), AtomicUsize::new(0));
    let client = |port| {
        let hosts = (1..=4).cycle().take_while(|_| !is_over.load(Ordering::Relaxed));
        let failure = |host| {
            count.fetch_add(1, Ordering::Relaxed);
            std::thread::sleep(Duration::from_millis(5));
            request(host, port).err()
        };
        lab.in_network_namespace(99, || hosts.filter_map(failure).collect::<Vec<_>>())
    };
    let failures = std::thread::scope(|scope| {
        let clients = [80, 80, 8080].map(|port| scope.spawn(move || client(port)));
        let acted = scope.spawn(act).join();
        is_over.store(true, Ordering::Relaxed);
        acted.unwrap();
        clients.into_iter().flat_map(|it| it.join().unwrap()).collect::<Vec<_>>()
    });
    let count = count.into_inner();
    assert!(failures.is_empty() && count > 100, "{} of {count}: {failures:?}", failures.len());
}

/// Starts from the previous release if `SWARM_PREVIOUS` names it, and otherwise from this program with another digest.
#[test]
fn upgrade_loses_no_request_and_stops_at_a_node_that_fails() {
    let Some(lab) = Lab::bare(4, "3:no-systemd") else { return };
    let previous = std::env::var("SWARM_PREVIOUS").ok();
    match &previous {
        Some(program) => lab.laptop(&format!("strip -o old {program}")),
        None => lab.laptop("cp swarm old; echo >>old"),
    };
    lab.laptop("swarm init --autolock --binary old ssh://root@host-1");
    lab.laptop("swarm node add --binary old --manager ssh://root@host-2 ssh://root@host-3");
    lab.laptop("swarm node add --binary old ssh://root@host-4; swarm node update --label-rm swarm.ssh host-4");
    let make_image = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/make-image.sh");
    lab.laptop(&format!(
        "{make_image} | docker import - {IMAGE}; docker save -o image.tar {IMAGE}"
    ));
    lab.laptop("for k in 1 2 3 4; do ssh host-$k docker load <image.tar; done");
    lab.laptop(&format!(
        "swarm service create --name shop --replicas 4 --route http://shop.test --publish 8080:80 {IMAGE} \
         sh -c 'hostname >/www/index.html; exec httpd -f -p 80 -h /www'"
    ));
    let serves = || (1..=4).all(|host| request(host, 80).is_ok() && request(host, 8080).is_ok());
    lab.until("all hosts serve the site", || lab.in_network_namespace(99, serves));
    let containers = || [1, 2, 3, 4].map(|host| lab.containers(host, "shop"));
    let (before, old, new) = (containers(), lab.laptop("cksum <old"), lab.laptop("cksum <swarm"));
    let running = || [1, 2, 3, 4].map(|host| on_host(&lab, host, RUNNING_CHECKSUM));

    assert_refused(&lab, "swarm upgrade", &["pass --ssh host-4=ssh://"]);
    assert_refused(
        &lab,
        "swarm upgrade --ssh host-4=ssh://root@host-2",
        &["does not run at its SSH address"],
    );
    // On host 2, only the old program can start.
    let unit =
        format!("[Service]\\nExecStartPre=cmp /usr/local/bin/swarm {}/old\\n", state().display());
    let drop_in = "/etc/systemd/system/swarm.service.d/only-old.conf";
    on_host(&lab, 2, &format!("printf '{unit}' >{drop_in}; systemctl daemon-reload"));
    under_load(&lab, || {
        let expected =
            ["host-2: the new program failed", "has its old program back, and is healthy"];
        assert_refused(&lab, "swarm upgrade --ssh host-4=ssh://root@host-4", &expected);
        let running_now = running();
        assert_eq!([&running_now[1], &running_now[3]], [&old, &new]);
        on_host(&lab, 2, &format!("rm {drop_in}; systemctl daemon-reload"));
        assert!(lab.laptop("swarm upgrade").contains("Backup: /var/backups/swarm/"));
    });
    assert!(running().iter().all(|checksum| *checksum == new));
    assert_eq!(containers(), before);
    assert!(lab.laptop("swarm upgrade").contains("run this program already"));
    if previous.is_some() {
        assert_refused(&lab, "swarm upgrade --binary old", &["which is newer than"]);
    }
}
