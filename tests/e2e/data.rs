//! A service with a volume on a cluster whose hosts come and go.

use super::lab::Lab;

/// Creates a database that has written a row on a host, and returns its container.
pub(crate) fn on_host(lab: &Lab, host: usize) -> Vec<(String, String)> {
    let place = format!("node.hostname==host-{host}");
    let mount = ["--mount", "source=db-data,target=/data"];
    lab.web(1, "db", 1, &[&mount[..], &["--constraint", &place]].concat());
    let containers = lab.containers(host, "db");
    lab.docker(host, &["exec", &containers[0].0, "sh", "-c", "echo row >/data/table"]);
    lab.swarm(1, &["service", "update", "--constraint-rm", &place, "db"]);
    assert_eq!(lab.containers(host, "db"), containers, "it stays where its data is");
    let listed = format!("host-{host}/db-data db.1 in use");
    lab.until("the volume is listed", || volumes(lab).contains(&listed));
    containers
}

fn volumes(lab: &Lab) -> Vec<String> {
    let format = "{{.Node}}/{{.Name}} {{.Service}} {{.State}}";
    let listed = lab.swarm(1, &["volume", "ls", "--format", format]);
    listed.lines().map(str::to_owned).collect()
}

fn error_of_db(lab: &Lab) -> String {
    lab.swarm(1, &["service", "ps", "db", "--no-trunc", "--format", "{{.Error}}"])
}

/// Checks that after the host is lost, the database is not replaced and its error says where the data is.
pub(crate) fn check_service_waits_for_lost_host(lab: &Lab, host: usize) {
    let place = format!("data on host-{host} (down ");
    lab.until("it is said where the data is", || error_of_db(lab).contains(&place));
    assert_eq!(lab.replicas(1, "db"), "0/1");
    let listed = format!("host-{host}/db-data db.1 down");
    lab.until("the volume is listed as down", || volumes(lab).contains(&listed));
    let way = format!("swarm volume detach host-{host}/db-data");
    lab.until("the status names the ways out", || {
        let status = lab.try_swarm(1, &["status"]).out;
        let Some((safe, destructive)) = status.split_once("destructive, only as a last resort")
        else {
            return false;
        };
        safe.contains(&format!("critical: host-{host} is down"))
            && safe.contains("data-away of db")
            && safe.contains(&format!("start host-{host}"))
            && destructive.contains(&way)
    });
}

/// Checks that a drain leaves the data in place, that a new service of the same name finds it, and that the user can
/// start with an empty volume.
pub(crate) fn check_data_moves_only_on_request(lab: &Lab) {
    lab.swarm(1, &["service", "rm", "db"]);
    lab.until("it is gone", || lab.containers(3, "db").is_empty());
    lab.web(1, "db", 1, &["--mount", "source=db-data,target=/data"]);
    let row = |host: usize| {
        let containers = lab.containers(host, "db");
        let id = &containers.first().unwrap().0;
        lab.try_docker(host, &["exec", id, "cat", "/data/table"]).out
    };
    assert_eq!(row(3), "row");
    let drained = lab.try_swarm(1, &["node", "drain", "host-3"]);
    assert!(
        drained.ok && drained.err.contains("db.1 will stop until host-3 is available again"),
        "{}",
        drained.err
    );
    lab.until("it waits", || error_of_db(lab).contains("data on host-3 (drained)"));
    lab.swarm(1, &["volume", "detach", "--yes", "db-data"]);
    lab.until("it begins empty", || lab.replicas(1, "db") == "1/1");
    assert!(lab.containers(3, "db").is_empty());
    lab.swarm(1, &["node", "update", "--availability", "active", "host-3"]);
    lab.swarm(1, &["volume", "use", "host-3/db-data"]);
    lab.until("it returns", || {
        lab.containers(3, "db").len() == 1 && lab.replicas(1, "db") == "1/1"
    });
    assert_eq!(row(3), "row");
    lab.swarm(1, &["service", "rm", "db"]);
}
