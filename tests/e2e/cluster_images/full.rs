//! Cluster images with mixed engines, NAT, lost hosts, pruned engines and full disks.

use super::{build, create, push, wait_for_version};
use crate::lab::Lab;

/// Returns the number of blobs that a host has fetched for its own tasks.
fn cached_blobs(lab: &Lab, host: usize) -> usize {
    lab.exec(host, &["ls", "/var/lib/swarm/agent/blobs/cached"]).out.lines().count()
}

#[test]
fn a_new_node_behind_nat_and_a_rollback_work_after_a_holder_died_and_all_engines_were_pruned() {
    if crate::lab::tool("dockerd").is_none() {
        return;
    }
    let lab = Lab::cluster_with(3, 1, &[("LAB_ENGINE_HOSTS", "2")]);
    build(&lab, "1", 8);
    create(&lab, &push(&lab, "1"), &["--mode", "global"]);
    lab.add(4, &[("LAB_NAT", "4")]);
    lab.add(5, &[("LAB_ENGINE_HOSTS", "5")]);
    for host in [4, 5] {
        lab.docker(host, &["image", "prune", "--all", "--force"]);
        lab.join(host, "worker");
        wait_for_version(&lab, host, "1");
        assert_eq!(cached_blobs(&lab, host), 3, "the config and two layers");
    }

    build(&lab, "2", 8);
    lab.swarm(1, &["service", "update", "--image", &push(&lab, "2"), "web"]);
    for host in 1..=5 {
        wait_for_version(&lab, host, "2");
        let names = lab.docker(host, &["images", "--digests"]);
        assert!(!names.contains("127.0.0.1"), "{names}");
    }

    lab.act(&["kill", "3", "host"]);
    for host in [1, 2, 4, 5] {
        lab.docker(host, &["system", "prune", "--all", "--force"]);
        assert!(
            lab.exec(host, &["find", "/var/lib/swarm/agent/blobs/cached", "-type", "f", "-delete"])
                .ok
        );
    }
    lab.swarm(1, &["service", "rollback", "--detach", "web"]);
    for host in [1, 2, 4, 5] {
        wait_for_version(&lab, host, "1");
    }
    for host in [4, 5] {
        assert_eq!(cached_blobs(&lab, host), 2, "the engine has the base layer");
    }
}

#[test]
fn a_push_is_refused_long_before_the_disk_is_full() {
    let lab = Lab::cluster_with(1, 1, &[("LAB_DISK", "700M")]);
    build(&lab, "1", 1);
    let refused = lab.try_swarm(1, &["image", "push", "web:1"]);
    assert!(!refused.ok && refused.err.contains("must stay free"), "{}", refused.err);
    assert_eq!(lab.exec(1, &["find", "/var/lib/swarm/agent/blobs", "-type", "f"]).out, "");
    lab.web(1, "other", 1, &[]);
}
