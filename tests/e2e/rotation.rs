//! Rotation of the root certificate, while services run and while nodes are down.

use crate::lab::{IMAGE, Lab};

/// The number of nodes with a given state of their certificates.
fn tls(lab: &Lab, by: usize, word: &str) -> usize {
    let said = lab.try_swarm(by, &["node", "ls", "--format", "{{.TLSStatus}}"]);
    said.out.lines().filter(|line| *line == word).count()
}

/// The number of certificates in a host's certificate file.
fn certificates_in_file(lab: &Lab, host: usize) -> String {
    let file = "/var/lib/swarm/certificates/swarm-node.pem";
    lab.exec(host, &["sh", "-c", &format!("grep -c 'BEGIN CERTIFICATE' {file}")]).out
}

#[test]
fn root_ca_rotates_without_restarts_and_a_down_node_catches_up() {
    let lab = Lab::cluster(3, 3);
    lab.web(1, "web", 3, &[]);
    let hosts = [1, 2, 3];
    // Host 3 is away for so long that its task may be replaced.
    let before = lab.all_containers(&[1, 2], "web");
    let old_root = lab.swarm(1, &["ca"]);
    let old_token = lab.swarm(1, &["join-token", "--quiet", "worker"]);

    // A node is down when the rotation begins: the switch to the new root waits for the node, and
    // the progress names it.
    lab.act(&["kill", "3", "daemon"]);
    lab.swarm(1, &["ca", "--rotate", "--detach"]);
    lab.until("those that are there have rotated", || tls(&lab, 1, "Ready") == 2);
    assert_eq!(tls(&lab, 1, "Needs Rotation"), 1);
    let both = lab.swarm(1, &["ca"]);
    assert!(both.starts_with(&old_root) && both.matches("BEGIN").count() == 2, "{both}");
    let waits =
        lab.exec(1, &["timeout", "--signal=INT", "10", crate::lab::program(), "ca", "--rotate"]);
    // The command started a second rotation, which replaces the target of the first one.
    assert!(waits.out.contains("rotated TLS certificates: "), "{waits:?}");
    assert!(waits.out.contains("waiting for: ") && waits.out.contains("host-3"), "{waits:?}");
    lab.until("those that are there have followed", || tls(&lab, 1, "Ready") == 2);
    assert_eq!(lab.swarm(1, &["join-token", "--quiet", "worker"]), old_token, "until the switch");

    // Everything works during the rotation, even after the death of a leader.
    lab.swarm(1, &["service", "update", "--detach", "--label-add", "during=rotation", "web"]);
    lab.act(&["kill", "1", "daemon"]);
    lab.act(&["start", "1", "daemon"]);
    lab.until("two are ready", || lab.ready_by(2) >= 2);

    lab.act(&["start", "3", "daemon"]);
    lab.until("the root is switched, and all have followed", || {
        lab.ready() == 3
            && tls(&lab, 1, "Ready") == 3
            && lab.swarm(1, &["ca"]).matches("BEGIN").count() == 1
    });
    let new_root = lab.swarm(1, &["ca"]);
    assert!(new_root != old_root && !old_root.contains(&new_root), "{new_root}");
    for host in hosts {
        lab.until("its file is as ever: a certificate and a root", || {
            certificates_in_file(&lab, host) == "2"
        });
    }
    lab.until("all run", || lab.replicas(1, "web") == "3/3");
    let after = lab.all_containers(&[1, 2], "web");
    assert!(before.iter().all(|it| after.contains(it)), "same processes, same start times");

    // The old token is refused with a reason, and the new token works.
    lab.swarm(3, &["leave", "--force"]);
    let refused = lab.try_swarm(3, &["join", "--token", &old_token, "10.99.0.1:2377"]);
    let words = "from before this swarm's root certificate was rotated";
    assert!(!refused.ok && refused.err.contains(words), "{}", refused.err);
    // The old token's secret is refused together with the new root's digest as well.
    let token = lab.swarm(1, &["join-token", "--quiet", "worker"]);
    let (digest, secret) =
        (token.rsplit_once('-').unwrap().0, old_token.rsplit_once('-').unwrap().1);
    let forged = format!("{digest}-{secret}");
    assert!(!lab.try_swarm(3, &["join", "--token", &forged, "10.99.0.1:2377"]).ok);
    lab.join(3, "worker");
    lab.until("it is a node", || lab.ready() == 3);

    // Docker's client starts another rotation, and waits for its end.
    let docker = "docker -H unix:///run/swarm/swarm.sock";
    let nodes = || lab.swarm(1, &["node", "ls", "--quiet"]).lines().count();
    lab.until("what host 3 was is forgotten", || nodes() == 3);
    let said = lab.exec(1, &["sh", "-c", &format!("{docker} swarm ca --rotate")]);
    assert!(said.ok && said.out.contains("rotated TLS certificates"), "{said:?}");
    assert_eq!(lab.swarm(1, &["ca"]), said.out[said.out.rfind("-----BEGIN").unwrap()..].trim());
    lab.swarm(
        1,
        &["service", "create", "--name", "after", "--replicas", "3", IMAGE, "sleep", "1h"],
    );
}

#[test]
fn removing_a_lost_node_unblocks_the_rotation() {
    let lab = Lab::cluster(2, 1);
    let old_root = lab.swarm(1, &["ca"]);
    lab.act(&["kill", "2", "host"]);
    lab.swarm(1, &["ca", "--rotate", "--detach", "--cert-expiry", "720h"]);
    lab.until("the manager has rotated", || tls(&lab, 1, "Ready") == 1);
    assert!(lab.swarm(1, &["ca"]).starts_with(&old_root));
    let down = lab.swarm(1, &["node", "ls", "--filter", "role=worker", "--quiet"]);
    lab.swarm(1, &["node", "rm", "--force", &down]);
    lab.until("the root is switched", || {
        let root = lab.swarm(1, &["ca"]);
        root.matches("BEGIN").count() == 1 && root != old_root && tls(&lab, 1, "Ready") == 1
    });
}

/// Several failures at once: while a node that is down delays a rotation, a locked manager is
/// unlocked, and then the majority is lost for good. The rotation still ends, and the key still
/// unlocks.
#[test]
fn rotation_survives_a_locked_manager_and_a_lost_quorum() {
    let lab = Lab::cluster(4, 3);
    lab.web(1, "web", 4, &[]);
    let before = lab.all_containers(&[1], "web");
    let old_root = lab.swarm(1, &["ca"]);
    lab.swarm(1, &["update", "--autolock"]);
    let key = lab.swarm(1, &["unlock-key", "--quiet"]);
    lab.act(&["kill", "3", "daemon"]);
    lab.swarm(1, &["ca", "--rotate", "--detach"]);
    lab.until("three have rotated", || tls(&lab, 1, "Ready") == 3);

    let state = || lab.try_swarm(1, &["info", "--format", "{{.Swarm.LocalNodeState}}"]).out;
    let restart_and_open = || {
        lab.act(&["kill", "1", "daemon"]);
        lab.act(&["start", "1", "daemon"]);
        lab.until("it comes up locked", || state() == "locked");
        let swarm = crate::lab::program();
        let opened = lab.exec(1, &["sh", "-c", &format!("echo '{key}' | {swarm} unlock")]);
        assert!(opened.ok, "{opened:?}");
        lab.until("it is open", || state() == "active");
    };
    restart_and_open();
    lab.until("two managers and the worker are there", || lab.ready() == 3);
    assert_eq!(lab.swarm(1, &["ca"]).matches("BEGIN").count(), 2, "the rotation goes on");

    lab.act(&["stop", "2"]);
    lab.act(&["stop", "3"]);
    let refusal = || lab.try_swarm(1, &["service", "ls"]).err;
    lab.until("no leader", || refusal().contains("does not have a leader"));
    let done = lab.swarm(1, &["recover", "--force"]);
    assert!(done.contains("is the only manager"), "{done}");
    lab.until("it leads, and the worker is back", || lab.ready() == 2);
    lab.until("the root is switched, now that those who held it up are gone", || {
        let root = lab.swarm(1, &["ca"]);
        root.matches("BEGIN").count() == 1 && root != old_root && tls(&lab, 1, "Ready") == 2
    });
    restart_and_open();
    lab.until("everything runs", || lab.ready() == 2 && lab.replicas(1, "web") == "4/4");
    let after = lab.all_containers(&[1, 4], "web");
    assert!(before.iter().all(|it| after.contains(it)), "no container was restarted");
}
