//! The commands for cluster volumes, with this project's client and with Docker's.

use super::{STACK, cluster, deploy, shell, swarm};
use crate::lab::Lab;

fn refusal(lab: &Lab, line: &str) -> String {
    let output = lab.try_swarm(1, &line.split(' ').collect::<Vec<_>>());
    assert!(!output.ok, "{line}: {}", output.out);
    output.err
}

fn status(lab: &Lab) -> String {
    swarm(lab, "volume ls --cluster --format {{.Name}}:{{.Status}}")
}

fn mount(lab: &Lab, service: &str, volume: &str) {
    let mount = format!("type=cluster,source={volume},target=/data");
    lab.web(1, service, 1, &["--mount", &mount, "--stop-grace-period", "1s"]);
}

#[test]
fn volumes_are_created_drained_restored_from_snapshots_and_removed() {
    let (lab, plugin) = cluster(1);
    let stock = |line: &str| lab.stock(1, &line.split(' ').collect::<Vec<_>>());
    assert!(
        refusal(&lab, "volume create --driver test --required-bytes 2G big").contains("too large")
    );
    assert!(
        refusal(&lab, "volume create --driver other --scope multi data").contains("[csi-plugins]")
    );
    assert_eq!(stock("volume create --driver test --type mount --required-bytes 1M data"), "data");
    mount(&lab, "db", "data");
    assert_eq!(status(&lab), "data:in use");
    for line in ["move data host-1", "copy data host-1", "backup data --to /tmp", "use host-1/data"]
    {
        assert!(refusal(&lab, &format!("volume {line}")).contains("is a cluster volume"), "{line}");
    }
    assert!(refusal(&lab, "volume rm data").contains("in use by service db"));

    shell(&lab, 1, "db", "echo before > /data/table");
    assert_eq!(swarm(&lab, "volume snapshot data first"), "data@first");
    shell(&lab, 1, "db", "echo after > /data/table");
    swarm(&lab, "volume create --from-snapshot data@first restored");
    mount(&lab, "check", "restored");
    assert_eq!(shell(&lab, 1, "check", "cat /data/table"), "before");

    // A restarted daemon finds its mounts, and leaves the containers alone.
    let containers = lab.containers(1, "db");
    lab.act(&["kill", "1", "daemon"]);
    lab.act(&["start", "1", "daemon"]);
    lab.until("the daemon is back", || lab.try_swarm(1, &["service", "ls"]).ok);
    assert_eq!(lab.containers(1, "db"), containers);

    stock("volume update --availability drain data");
    lab.until("the volume is detached", || status(&lab).starts_with("data:created"));
    assert_eq!(lab.containers(1, "db"), []);
    swarm(&lab, "volume update --availability active data");
    lab.until("the task is back", || lab.replicas(1, "db") == "1/1");
    assert_eq!(shell(&lab, 1, "db", "cat /data/table"), "after");

    swarm(&lab, "service rm db check");
    assert!(refusal(&lab, "volume rm data").contains("has snapshots"));
    swarm(&lab, "volume rm data@first data restored");
    let storage = plugin.storage();
    assert_eq!(
        (storage.volumes.len(), storage.snapshots.len(), &storage.violations),
        (0, 0, &Vec::new())
    );
}

const MANIFEST: &str = "
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 2
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext: {runAsUser: 1000, fsGroup: 1000}
      containers:
        - name: db
          image: IMAGE
          command: [sh, -c, 'touch /data/table && exec sleep 600']
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {storageClassName: fast, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
";

#[test]
fn a_storage_class_applies_only_to_claims_without_a_volume() {
    let (lab, plugin) = cluster(1);
    deploy(&lab, "old", MANIFEST);
    swarm(&lab, "volume class set fast --driver test");
    assert!(deploy(&lab, "old", MANIFEST).contains("is up to date"));
    deploy(&lab, "new", MANIFEST);
    assert_eq!(status(&lab), "new_data-db-0:in use\nnew_data-db-1:in use");
    assert_eq!(shell(&lab, 1, "new_db", "stat -c %u:%g /data/table"), "1000:1000");
    swarm(&lab, "volume class rm fast");
    assert!(deploy(&lab, "new", MANIFEST).contains("is up to date"));
    assert_eq!(plugin.storage().violations, Vec::<String>::new());
}

#[test]
fn a_volume_follows_its_task_off_a_drained_node() {
    let (lab, plugin) = cluster(2);
    swarm(&lab, "node update --availability pause host-1");
    deploy(&lab, "shop", STACK);
    shell(&lab, 2, "shop_db", "echo row > /data/table");
    swarm(&lab, "node update --availability active host-1");
    let drained = lab.try_swarm(1, &["node", "drain", "host-2"]);
    assert!(drained.ok && !drained.err.contains("cluster volume"), "{drained:?}");
    lab.until("the task runs on the other host", || !lab.containers(1, "shop_db").is_empty());
    assert_eq!(shell(&lab, 1, "shop_db", "cat /data/table"), "row");
    assert_eq!(plugin.storage().violations, Vec::<String>::new());
}
