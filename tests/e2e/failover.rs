//! Automatic failover of volumes, with real daemons and engines.

mod full;
mod outage;
mod pause;
mod restore;

use crate::lab::{IMAGE, Lab};

/// Writes the same increasing number to two volumes, first to `a`, and then the time.
const COUNTER: &str = "
    cp /b/time /b/found-time; n=$(cat /b/n || echo 0); echo $n $(cat /a/n) >/b/found
    while :; do n=$((n + 1)); for v in a b; do echo $n >/$v/next; mv /$v/next /$v/n; done
        date +%s >/b/next; mv /b/next /b/time; sleep 0.01; done";

fn swarm(lab: &Lab, line: &str) -> String {
    lab.swarm(1, &line.split(' ').collect::<Vec<_>>())
}

fn refusal(lab: &Lab, line: &str) -> String {
    let said = lab.try_swarm(1, &line.split(' ').collect::<Vec<_>>());
    assert!(!said.ok, "{line}: {}", said.out);
    said.err
}

#[test]
fn two_volumes_fail_over_together_when_their_host_is_cut_off() {
    let lab = Lab::cluster(3, 1);
    swarm(&lab, "node update --availability pause host-1");
    swarm(&lab, "node update --availability pause host-3");
    let create = "service create --no-resolve-image --name db --stop-grace-period 1s \
                  --update-monitor 1s --mount source=db-a,target=/a --mount source=db-b,target=/b";
    let create: Vec<_> = create.split_whitespace().chain([IMAGE, "sh", "-c", COUNTER]).collect();
    lab.swarm(1, &create);
    swarm(&lab, "node update --availability active host-1");
    swarm(&lab, "node update --availability active host-3");

    let enable = "volume copy db-a host-3 --every 5s --failover";
    assert!(refusal(&lab, enable).contains("swarm service update --once db"));
    swarm(&lab, "service update --once db");
    swarm(&lab, enable);
    assert_eq!(swarm(&lab, "volume inspect host-2/db-b --format {{.Failover.Ready}}"), "true");
    assert!(refusal(&lab, "volume copy db-b host-3").contains("failover is enabled"));

    lab.act(&["cut", "2"]);
    let (container, _) =
        lab.until_some("the service runs on the standby", || lab.containers(3, "db").pop());
    assert_eq!(lab.writers(2, "db"), 0, "the old task is paused");
    let found = lab.until_some("the task has read its volumes", || {
        let read = lab.try_docker(3, &["exec", &container, "cat", "/b/found"]);
        (read.ok && !read.out.is_empty()).then_some(read.out)
    });
    let numbers: Vec<u64> = found.split(' ').map(|it| it.parse().unwrap()).collect();
    assert_eq!(numbers.len(), 2, "each volume has a number: {found}");
    assert!(
        numbers[0] > 0 && [0, 1].contains(&(numbers[1] - numbers[0])),
        "one moment: {numbers:?}"
    );

    let last_write = |host: usize, file: &str| -> u64 {
        let directory = lab.docker(host, &["volume", "inspect", "-f", "{{.Mountpoint}}", "db-b"]);
        lab.exec(host, &["cat", &format!("{directory}/{file}")]).out.parse().unwrap()
    };
    let lost = last_write(2, "time") - last_write(3, "found-time");
    let stated =
        swarm(&lab, "volume inspect host-3/db-b --format {{.LastFailover.MissingSeconds}}");
    let stated: u64 = stated.parse().unwrap();
    // The host may write for 10 s, unless it was cut off during a pause.
    assert!(lost.max(10) <= stated, "{lost}s of writes are lost, and {stated}s are stated");

    let listed = || swarm(&lab, "volume ls --format {{.Node}}/{{.Name}}:{{.Copy}}");
    assert!(listed().contains("host-3/db-a:current, failed over "), "{}", listed());
    let status = || lab.try_swarm(1, &["status"]).out;
    lab.until("an alarm names the loss", || status().contains("of writes are missing"));
    let uses = swarm(&lab, "volume ls --format {{.Node}}:{{.LastUse}}");
    let last_use = uses.lines().find(|it| it.starts_with("host-2:")).unwrap();
    assert!(["second", "a minute"].iter().any(|it| last_use.contains(it)), "{last_use}");
    lab.until("there is a new standby", || listed().contains("host-1/db-b:standby"));
    lab.act(&["mend", "2"]);
    lab.until("the old host is back", || lab.ready() == 3);
    assert!(listed().contains("host-2/db-a:superseded"), "{}", listed());
    lab.until("the old task is killed", || lab.containers(2, "db").is_empty());
    assert!(last_write(2, "time") - last_write(3, "found-time") == lost, "it has written again");
}
