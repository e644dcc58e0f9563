//! Images that the cluster stores itself: nodes fetch them from each other, and replace damaged blobs.

mod full;

use crate::lab::{IMAGE, Lab};

/// The directory of the blobs that a host holds for the cluster.
const HELD: &str = "/var/lib/swarm/agent/blobs/held";

/// Builds an image on host 1 whose top layer has the version and `mebibytes` of random data.
fn build(lab: &Lab, version: &str, mebibytes: usize) {
    let context = crate::lab::state().join("context").display().to_string();
    let script = format!(
        "mkdir -p {context}/www && cd {context} && echo {version} > www/version && \
         head -c {mebibytes}M /dev/urandom > www/data && \
         printf 'FROM {IMAGE}\\nCOPY www /www\\n' > Dockerfile"
    );
    assert!(lab.exec(1, &["sh", "-c", &script]).ok);
    lab.docker(1, &["build", "--quiet", "--tag", &format!("web:{version}"), &context]);
}

/// Pushes a version that was built on host 1, and returns its name in the cluster.
fn push(lab: &Lab, version: &str) -> String {
    lab.swarm(1, &["image", "push", "--quiet", &format!("web:{version}"), "shop/web"])
}

/// Creates the service `web`, and waits until it converges.
fn create(lab: &Lab, image: &str, placement: &[&str]) {
    let create = ["service", "create", "--name", "web", "--stop-signal", "KILL"];
    let options = ["--update-monitor", "1ms", "--update-parallelism", "0", image, "sleep", "inf"];
    lab.swarm(1, &[&create[..], placement, &options].concat());
}

/// Waits until the service `web` runs a version on a host.
fn wait_for_version(lab: &Lab, host: usize, version: &str) {
    lab.until(&format!("host {host} runs version {version}"), || {
        lab.containers(host, "web").iter().any(|(id, _)| {
            lab.try_docker(host, &["exec", id, "cat", "/www/version"]).out == version
        })
    });
}

/// Overwrites some bytes of the largest blob of a host, as soon as the host holds one of more than `mebibytes`.
fn damage(lab: &Lab, host: usize, mebibytes: usize) {
    let larger = format!("+{mebibytes}M");
    let find = || lab.exec(host, &["find", HELD, "-type", "f", "-size", &larger]).out;
    lab.until(&format!("host {host} holds the layer"), || !find().is_empty());
    let target = format!("of={}", find());
    let written =
        lab.exec(host, &["dd", "if=/dev/zero", &target, "seek=9", "count=1", "conv=notrunc"]);
    assert!(written.ok, "{}", written.err);
}

#[test]
fn a_damaged_blob_is_replaced_and_a_lost_one_stops_no_task() {
    let lab = Lab::cluster(2, 1);
    build(&lab, "1", 4);
    let first = push(&lab, "1");
    damage(&lab, 2, 4);
    create(&lab, &first, &["--constraint", "node.hostname==host-2"]);
    wait_for_version(&lab, 2, "1");
    let names = lab.docker(2, &["images", "--digests"]);
    assert!(names.contains("swarm.invalid/shop/web") && !names.contains("127.0.0.1"), "{names}");

    let running = lab.containers(2, "web");
    build(&lab, "2", 6);
    let second = push(&lab, "2");
    damage(&lab, 1, 6);
    damage(&lab, 2, 6);
    let update = lab.try_swarm(1, &["service", "update", "--image", &second, "web"]);
    assert!(!update.ok && update.err.contains("no node can provide blob"), "{}", update.err);
    assert_eq!(lab.containers(2, "web"), running, "the old task was stopped");

    assert_eq!(push(&lab, "2"), second);
    lab.swarm(1, &["service", "update", "--detach", "--force", "web"]);
    wait_for_version(&lab, 2, "2");
}

#[test]
fn a_restored_cluster_finds_its_images_on_a_manager_that_has_left() {
    let lab = Lab::cluster(1, 1);
    build(&lab, "1", 1);
    lab.swarm(1, &["image", "push", "--quiet", "web:1", "shop/web:1"]);
    let path = |name: &str| crate::lab::state().join(name).display().to_string();
    let (file, key) = (path("images.swarm"), path("key"));
    std::fs::write(&key, "correct horse battery\n").unwrap();
    lab.swarm(1, &["backup", "create", "--passphrase-file", &key, &file]);
    lab.swarm(1, &["leave", "--force"]);
    lab.swarm(
        1,
        &["backup", "restore", "--passphrase-file", &key, "--advertise-addr", "10.99.0.1", &file],
    );
    let holders = ["image", "ls", "--cluster", "--format", "{{.Nodes}}"];
    lab.until("the new node holds the image", || lab.swarm(1, &holders) == "host-1");
    let create = ["service", "create", "--detach", "--name", "web", "--stop-signal", "KILL"];
    lab.stock(1, &[&create[..], &["swarm.invalid/shop/web:1", "sleep", "inf"]].concat());
    wait_for_version(&lab, 1, "1");
    assert!(lab.try_swarm(1, &["image", "rm", "shop/web:1"]).err.contains("is in use by web"));
}
