//! Volumes move between real hosts with all that belongs to them, and no task starts on another copy.

use crate::lab::{IMAGE, Lab, disk};

/// A database with two volumes, and a service that reads one of them.
fn stack_file(constraint: &str) -> String {
    let service = format!("image: {IMAGE}\n    command: [sleep, '99999']\n    stop_signal: KILL");
    format!(
        "services:
  db:
    {service}
    volumes: ['data:/data', 'wal:/wal']
    deploy: {{update_config: {{monitor: 1s}}, placement: {{constraints: [{constraint}]}}}}
  reader:
    {service}
    volumes: ['data:/data:ro']
volumes: {{data: {{}}, wal: {{}}}}
"
    )
}

fn deploy(lab: &Lab, constraint: &str) {
    let file = disk(1).join("stack.yml");
    std::fs::write(&file, stack_file(constraint)).unwrap();
    lab.swarm(1, &["stack", "deploy", "-c", file.to_str().unwrap(), "shop"]);
}

fn run(lab: &Lab, service: &str, script: &str) -> String {
    lab.try_swarm(1, &["exec", &format!("shop_{service}.1"), "sh", "-c", script]).out
}

fn write(lab: &Lab, row: &str) {
    assert_eq!(
        run(lab, "db", &format!("echo {row} >>/data/rows; echo {row} >>/wal/rows; echo ok")),
        "ok"
    );
}

/// Waits until both services run on a host, with these rows in all their volumes.
fn wait_for_rows_on_host(lab: &Lab, host: usize, rows: &str) {
    let rows = rows.replace(' ', "\n");
    lab.until(&format!("host {host} runs both services with the rows {rows:?}"), || {
        ["shop_db", "shop_reader"].iter().all(|it| lab.containers(host, it).len() == 1)
            && [("db", "data"), ("db", "wal"), ("reader", "data")]
                .iter()
                .all(|(service, volume)| run(lab, service, &format!("cat /{volume}/rows")) == rows)
    });
}

fn copies(lab: &Lab) -> String {
    let format = "{{.Node}} {{.Copy}}";
    lab.swarm(1, &["volume", "ls", "--filter", "name=shop_data", "--format", format])
}

fn await_alarm(lab: &Lab, words: &[&str]) {
    lab.until(&format!("the status says {words:?}"), || {
        let status =
            lab.try_swarm(1, &["status"]).out.split_whitespace().collect::<Vec<_>>().join(" ");
        words.iter().all(|it| status.contains(it))
    });
}

#[test]
fn volumes_move_together_and_no_task_returns_to_an_old_copy() {
    let lab = Lab::cluster(3, 1);
    deploy(&lab, "node.hostname==host-2");
    write(&lab, "1");
    wait_for_rows_on_host(&lab, 2, "1");
    let running = lab.containers(2, "shop_db");
    let refused = lab.try_swarm(1, &["volume", "move", "shop_data", "host-3"]);
    assert!(
        !refused.ok && refused.err.contains("--constraint-rm node.hostname==host-2 shop_db"),
        "{}",
        refused.err
    );
    assert_eq!(lab.containers(2, "shop_db"), running, "nothing has stopped");

    deploy(&lab, "");
    let spec = || lab.swarm(1, &["service", "inspect", "shop_db", "--format", "{{json .Spec}}"]);
    let before = spec();
    lab.swarm(1, &["volume", "move", "shop_data", "host-3"]);
    wait_for_rows_on_host(&lab, 3, "1");
    assert_eq!(spec(), before);
    write(&lab, "2");
    lab.until("the old copy is listed as such", || {
        let listed = copies(&lab);
        listed.contains("host-2 superseded, of") && listed.contains("host-3 current")
    });

    // A version that is constrained to the old host stays pending, and the status names the remedy.
    lab.swarm(
        1,
        &["service", "update", "--detach", "--constraint-add", "node.hostname==host-2", "shop_db"],
    );
    await_alarm(&lab, &["data-blocked of shop_db", "swarm volume move host-3/shop_data host-2"]);
    assert!(lab.containers(2, "shop_db").is_empty());
    let back = lab.try_swarm(1, &["volume", "move", "shop_data", "host-2"]);
    assert!(back.ok && !back.err.contains("-before-"), "the old copy is updated: {}", back.err);
    wait_for_rows_on_host(&lab, 2, "1 2");

    deploy(&lab, "");
    write(&lab, "3");
    lab.swarm(1, &["node", "drain", "--move-volumes=host-3", "host-2"]);
    wait_for_rows_on_host(&lab, 3, "1 2 3");
    lab.swarm(1, &["node", "update", "--availability", "active", "host-2"]);

    // The engine removes the volumes of services that are scaled to zero.
    lab.swarm(1, &["service", "scale", "shop_db=0", "shop_reader=0"]);
    lab.until("the volumes are removed", || {
        lab.try_docker(3, &["volume", "rm", "--force", "shop_data", "shop_wal"]).ok
    });
    lab.swarm(1, &["service", "scale", "--detach", "shop_db=1", "shop_reader=1"]);
    await_alarm(&lab, &["data-missing of shop_db", "`swarm volume use host-2/shop_"]);
    assert!(lab.all_containers(&[1, 2, 3], "shop_db").is_empty());
    lab.swarm(1, &["volume", "prune", "--all", "--force"]);
    let half = lab.try_swarm(1, &["volume", "use", "host-2/shop_data"]);
    assert!(half.err.contains("swarm volume use host-2/shop_data host-2/shop_wal"), "{}", half.err);
    lab.swarm(1, &["volume", "use", "host-2/shop_data", "host-2/shop_wal"]);
    wait_for_rows_on_host(&lab, 2, "1 2 3");
}
