//! The slower cases of installing and upgrading over SSH: sudo, missing engines, firewalls, restores, and upgrades under load.

use super::{LIST_NODES, assert_refused, assert_tasks_reach_each_other, logins, on_host};
use crate::lab::{IMAGE, Lab, state, tool};
use crate::load::{self, under_load};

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

#[test]
fn ufw_and_firewalld_are_found_and_opened() {
    let Some(_) = tool("ufw").and_then(|_| tool("firewalld")) else { return };
    let Some(lab) = Lab::bare(3, "1:ufw 2:firewalld 3:firewalld") else { return };
    assert!(
        lab.try_laptop("swarm init --encrypt ssh://root@host-1").err.contains("ufw allow 4790/udp")
    );
    let add = "swarm node add --manager ssh://root@host-2";
    assert_refused(
        &lab,
        &format!("{add} --dry-run"),
        &["host-1 has ufw: pass --open-ports", "ufw allow 2377/tcp"],
    );
    lab.laptop(&format!("{add} --dry-run --open-ports"));
    on_host(&lab, 1, "! ufw status | grep 2377");
    lab.laptop(&format!("{add} --open-ports"));

    // The ports are open to the nodes, but decrypted packets are rejected.
    let nodes = "firewall-cmd --zone=work --add-source=10.99.0.1; firewall-cmd --zone=work --add-source=10.99.0.2";
    on_host(&lab, 3, nodes);
    on_host(&lab, 3, "firewall-cmd --zone=work --add-service=docker-swarm");
    on_host(&lab, 3, "firewall-cmd --zone=work --add-port=4790/udp");
    let add = "swarm node add ssh://root@host-3";
    let refused = lab.try_laptop(add);
    assert!(!refused.ok && refused.err.contains("host-3: no packet passes"), "{refused:?}");
    let printed = refused.err.lines().map(str::trim).filter(|it| it.starts_with("firewall-cmd "));
    printed.for_each(|command| drop(on_host(&lab, 3, command)));
    lab.laptop(add);
    assert_eq!(on_host(&lab, 3, "firewall-cmd --zone=public --list-ports"), "");
    on_host(&lab, 1, "ufw reload");
    on_host(&lab, 2, "firewall-cmd --reload");
    assert_tasks_reach_each_other(&lab, &[1, 2, 3], "swarm");
    let site = load::SITE_FLAGS.join(" ");
    lab.laptop(&format!(
        "swarm service create --name site {site} swarm.invalid/web sh -c 'echo >/www/index.html; httpd -f -h /www'"
    ));
    under_load(1..=3, || std::thread::sleep(std::time::Duration::from_secs(2)));
    assert_eq!(logins(1), 1, "ufw limits the logins");
    let unshared = "XDG_RUNTIME_DIR=/proc swarm init --dry-run ssh://root@host-1";
    assert_refused(&lab, unshared, &["would lock you out", "ufw prepend allow from 10.99.0.99"]);
}

#[test]
fn unencrypted_cloud_cluster_takes_a_worker_behind_nat_and_is_restored_on_a_bare_host() {
    let Some(lab) = Lab::bare_with(4, &[("LAB_NAT", "1:cloud 2:cloud 4:cloud")]) else { return };
    lab.laptop("swarm init --advertise-addr 198.51.100.1 ssh://root@host-1");
    lab.laptop("swarm node add ssh://root@host-2 ssh://root@host-3");
    // Without its public address, a worker is reached as one behind NAT.
    let reached = |address: &str, is_expected: fn(&str) -> bool| {
        lab.laptop(&format!("swarm -H ssh://root@host-2 node advertise {address}"));
        let format = "{{.Status.Addr}} {{.Description.NatAddr}}";
        lab.until(address, || {
            is_expected(&lab.laptop(&format!("swarm node inspect --format '{format}' host-2")))
        });
    };
    reached("eth0", |shown| shown == "172.30.0.5 198.51.100.2");
    reached("198.51.100.2", |shown| {
        shown.starts_with("198.51.100.2") && !shown.ends_with(" 198.51.100.2")
    });
    lab.laptop("swarm node add --behind-nat ssh://root@host-4");
    assert_tasks_reach_each_other(&lab, &[1, 2, 3, 4], "swarm");
    lab.laptop("swarm network create --opt encrypted private; swarm service update --publish-add 8080:80 on-swarm");
    assert_tasks_reach_each_other(&lab, &[1, 2, 3, 4], "private");
    lab.laptop("for i in 1 2 3 4 5 6 7 8; do curl -sfm 10 -o /dev/null http://host-2:8080/large || exit; done");
    lab.laptop("swarm update --encrypt; echo the right passphrase >key; echo another one >other; swarm backup create --passphrase-file key all.swarm");

    lab.act(&["kill", "1"]);
    let mut start = crate::lab::script("lab.sh");
    assert!(start.args(["start", "5"]).env("LAB_NAT", "1:cloud").status().unwrap().success());
    let restore = "swarm backup restore all.swarm --passphrase-file";
    assert_refused(&lab, &format!("{restore} other ssh://root@host-5"), &["nothing was installed"]);
    on_host(&lab, 5, "! test -e /usr/local/bin/swarm");
    assert_refused(
        &lab,
        &format!("{restore} key ssh://root@host-2"),
        &["host-2 is a node already"],
    );
    lab.laptop(&format!("SWARM_HOST=ssh://root@host-5 {restore} key"));
    assert!(lab.laptop(LIST_NODES).contains("host-5 Ready Leader"));
    assert_eq!(lab.laptop("swarm service ls --format {{.Name}}"), "on-private\non-swarm");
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
    // The first host is installed from the package.
    let package = crate::package::package(&state().join("old"));
    on_host(&lab, 1, &format!("dpkg --no-triggers --install {}", package.display()));
    lab.laptop("swarm init --autolock --binary old ssh://root@host-1");
    lab.laptop("swarm node add --binary old --manager ssh://root@host-2 ssh://root@host-3");
    lab.laptop("swarm node add --binary old ssh://root@host-4; swarm node update --label-rm swarm.ssh host-4");
    let make_image = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/lab/make-image.sh");
    lab.laptop(&format!(
        "{make_image} | docker import - {IMAGE}; docker save -o image.tar {IMAGE}"
    ));
    lab.laptop("for k in 1 2 3 4; do ssh host-$k docker load <image.tar; done");
    lab.laptop(&format!(
        "swarm service create --name shop --replicas 4 --route http://shop.test --publish 8080:80 {IMAGE} \
         sh -c 'hostname >/www/index.html; exec httpd -f -p 80 -h /www'"
    ));
    load::wait_until_served(&lab, 4);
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
    under_load(1..=4, || {
        let expected =
            ["host-2: the new program failed", "has its old program back, and is healthy"];
        assert_refused(&lab, "swarm upgrade --ssh host-4=ssh://root@host-4", &expected);
        let running_now = running();
        assert_eq!([&running_now[1], &running_now[3]], [&old, &new]);
        on_host(&lab, 2, &format!("rm {drop_in}; systemctl daemon-reload"));
        let upgraded = lab.try_laptop("swarm upgrade");
        assert!(
            upgraded.ok && upgraded.out.contains("Backup: /var/backups/swarm/"),
            "{upgraded:?}"
        );
        assert!(upgraded.err.contains("On host-1, the program of the package"), "{upgraded:?}");
    });
    assert!(running().iter().all(|checksum| *checksum == new));
    assert_eq!(containers(), before);
    assert!(lab.laptop("swarm upgrade").contains("run this program already"));
    if previous.is_some() {
        assert_refused(&lab, "swarm upgrade --binary old", &["which is newer than"]);
    }
}
