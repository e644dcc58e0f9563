//! Disks that are full, and disks that return damaged data.

use crate::lab::{IMAGE, Lab};

/// Mounts a small file system as the state directory of a host that belongs to no cluster yet.
fn shrink_disk(lab: &Lab, host: usize) {
    lab.act(&["kill", &host.to_string(), "daemon"]);
    // A loop device holds the file system where possible, otherwise memory. Both disappear with the
    // host.
    let file = crate::lab::state().join("small.ext4").display().to_string();
    let line = format!(
        "{{ truncate -s 400M {file} && mkfs.ext4 -q -m 0 {file} && \
         mount -o loop {file} /var/lib/swarm && rm {file}; }} || \
         mount -t tmpfs -o size=400M tmpfs /var/lib/swarm"
    );
    let made = lab.exec(host, &["sh", "-c", &line]);
    assert!(made.ok, "{}", made.err);
    lab.act(&["start", &host.to_string(), "daemon"]);
    lab.until("the daemon is back", || lab.try_swarm(host, &["info"]).ok);
}

/// Fills the disk except for `leave` MiB; 0 fills it to the last block.
fn fill(lab: &Lab, host: usize, leave: u64) {
    let line = format!(
        "free=$(( $(stat -f -c '%a * %S' /var/lib/swarm) / 1048576 - {leave} )); \
         if [ $free -gt 0 ]; then fallocate -l ${{free}}M /var/lib/swarm/filler-$$; fi; \
         if [ {leave} = 0 ]; then cat /dev/zero >/var/lib/swarm/filler-last-$$ 2>/dev/null; fi; :"
    );
    let filled = lab.exec(host, &["sh", "-c", &line]);
    assert!(filled.ok, "{}", filled.err);
}

/// Causes an audit record that can be neither committed nor saved, so that it is lost when the daemon is killed.
fn leave_unsaved_audit_record(lab: &Lab) {
    fill(lab, 1, 0);
    // A large write leaves a few blocks free, which would hold the record.
    let fill_blocks = "sync -f /var/lib/swarm; n=0; \
                       while head -c 1024 /dev/zero >/var/lib/swarm/filler-block-$n; do n=$((n + 1)); done; :";
    assert!(lab.exec(1, &["sh", "-c", fill_blocks]).ok);
    lab.swarm(1, &["service", "logs", "web"]);
    let verify = || lab.try_swarm(1, &["audit", "verify"]);
    lab.until("the waiting record is reported", || verify().out.contains("not committed yet"));
    lab.until("it is marked as unsaved", || {
        lab.exec(1, &["test", "-e", "/var/lib/swarm/raft-audit/backlog-incomplete"]).ok
    });
}

fn create(lab: &Lab, by: usize, name: &str) -> crate::lab::CommandOutput {
    let spec = ["service", "create", "--detach", "--name", name, "--replicas", "0", IMAGE];
    lab.try_swarm(by, &spec)
}

#[test]
fn full_disk_rejects_changes_with_a_clear_error_and_loses_nothing() {
    let lab = Lab::hosts(2);
    shrink_disk(&lab, 1);
    lab.swarm(1, &["init", "--advertise-addr", "10.99.0.1"]);
    lab.join(2, "worker");
    lab.until("all nodes ready", || lab.ready() == 2);
    lab.web(1, "web", 2, &[]);
    let before = lab.all_containers(&[1, 2], "web");
    let mut names: Vec<String> = vec!["web".to_owned()];
    let mut tries = 0..;
    // The cluster must never lose an accepted service, however full the disk was.
    let mut attempt = || {
        let name = format!("try-{}", tries.next().unwrap());
        let said = create(&lab, 1, &name);
        names.extend(said.ok.then_some(name));
        (said, names.len())
    };
    (0..5).for_each(|_| assert!(attempt().0.ok));
    lab.swarm(1, &["user", "add", "anna", "--program"]);
    lab.swarm(1, &["grant", "anna", "viewer"]);
    lab.swarm(1, &["token", "create", "anna"]);
    let key = lab.swarm(1, &["token", "ls", "--format", "{{.ID}}"]);
    // The reserve for revocations is released only once, so the second round must not use it.
    let revocations: [&[&[&str]]; 3] = [
        &[&["revoke", "anna", "viewer"]],
        &[],
        &[&["token", "rm", "anna", &key], &["user", "disable", "anna"]],
    ];
    // First too little space is left, then none. The last round also fills the space of the
    // released ballast.
    for (leave, revocations) in [40, 0, 0].into_iter().zip(revocations) {
        fill(&lab, 1, leave);
        let mut accepted = 0;
        lab.until("changes are refused, naming the disk", || {
            let (said, known) = attempt();
            accepted = known;
            let words = ["disk is full", "MiB are free", "/var/lib/swarm/raft", "make room"];
            !said.ok && words.iter().all(|word| said.err.contains(word))
        });
        let listed = lab.swarm(1, &["service", "ls", "--quiet"]);
        assert_eq!(listed.lines().count(), accepted, "reads go on");
        assert_eq!(lab.all_containers(&[1, 2], "web"), before, "tasks go on");
        for revocation in revocations {
            lab.swarm(1, revocation);
        }
    }
    assert!(lab.try_swarm(1, &["user", "enable", "anna"]).err.contains("disk is full"));
    leave_unsaved_audit_record(&lab);
    lab.act(&["kill", "1", "daemon"]);
    assert!(lab.exec(1, &["sh", "-c", "rm /var/lib/swarm/filler-*"]).ok);
    lab.act(&["start", "1", "daemon"]);
    lab.until("changes are accepted again", || attempt().0.ok);
    lab.act(&["kill", "1", "daemon"]);
    lab.act(&["start", "1", "daemon"]);
    names.sort();
    lab.until("nothing that was accepted is lost, nothing refused is there", || {
        let said = lab.try_swarm(1, &["service", "ls", "--format", "{{.Name}}"]);
        let mut found: Vec<_> = said.out.lines().map(ToOwned::to_owned).collect();
        found.sort();
        found == names
    });
    lab.until("all is well", || lab.ready() == 2 && lab.replicas(1, "web") == "2/2");
    let anna = lab.swarm(1, &["user", "ls", "--format", "{{.Status}} [{{.Grants}}] {{.Keys}}"]);
    assert_eq!(anna, "disabled [] 0");
    let verified = lab.try_swarm(1, &["audit", "verify"]);
    assert!(!verified.ok && verified.out.contains("host-1 lost records"), "{verified:?}");
    assert_eq!(lab.all_containers(&[1, 2], "web"), before, "no container was touched");
}

/// Kills the only container of a service on a host, and waits for its successor on the host `to`.
fn crash(lab: &Lab, host: usize, service: &str, to: usize) {
    let (before, old) = (lab.containers(to, service), lab.containers(host, service).remove(0));
    lab.docker(host, &["kill", &old.0]);
    lab.until("the task is restarted", || {
        lab.containers(to, service).iter().any(|it| !before.contains(it))
    });
}

#[test]
fn crashed_tasks_are_restarted_although_every_daemon_is_short_of_space() {
    let lab = Lab::hosts(2);
    (1..=2).for_each(|host| shrink_disk(&lab, host));
    lab.form(1);
    lab.until("all nodes ready", || lab.ready() == 2);
    let (soon, on_worker) = ("--restart-delay=0s", "--constraint=node.role==worker");
    lab.web(1, "web", 2, &[soon]);
    lab.web(1, "db", 1, &[soon, on_worker, "--mount=source=data,target=/d"]);
    for host in [2, 1] {
        fill(&lab, host, 50);
        lab.until("the node is degraded", || lab.ready() == host - 1);
        crash(&lab, 2, "db", 2);
    }
    // A node that cannot record its assignments starts nothing, and still reports what has ended.
    assert!(lab.exec(1, &["sh", "-c", "rm /var/lib/swarm/filler-*"]).ok);
    lab.until("the manager is well", || lab.ready() == 1);
    fill(&lab, 2, 0);
    let large = format!("--env=PADDING={}", "x".repeat(100_000));
    lab.web(1, "waits", 1, &["--detach", on_worker, &large]);
    lab.until("the node names its journal", || {
        lab.swarm(1, &["node", "inspect", "host-2"])
            .contains("cannot run tasks: assignment journal")
    });
    crash(&lab, 2, "web", 1);
    assert!(lab.exec(2, &["sh", "-c", "rm /var/lib/swarm/filler-*"]).ok);
    lab.until("the waiting task runs", || lab.replicas(1, "waits") == "1/1");
}

fn managers(lab: &Lab, by: usize) -> usize {
    let status = lab.try_swarm(by, &["node", "ls", "--format", "{{.ManagerStatus}}"]).out;
    status.lines().filter(|line| *line == "Leader" || *line == "Reachable").count()
}

#[test]
fn manager_with_a_corrupt_log_steps_down_and_explains_recovery() {
    let lab = Lab::cluster(3, 3);
    lab.web(1, "web", 3, &[]);
    let before = lab.all_containers(&[1, 2, 3], "web");
    let id = lab.swarm(3, &["info", "--format", "{{.Swarm.NodeID}}"]);
    lab.act(&["kill", "3", "daemon"]);
    // Overwrites one byte in every 2 KiB of both copies of the log, as a faulty controller might.
    let flip = "for file in /var/lib/swarm/raft/log/db /var/lib/swarm/raft/log/journal/*; do \
                size=$(stat -c %s $file); at=512; \
                while [ $at -lt $size ] && [ $at -lt 131072 ]; do \
                printf '\\252' | dd of=$file bs=1 seek=$at conv=notrunc status=none; \
                at=$((at + 2048)); done; done";
    let flipped = lab.exec(3, &["sh", "-c", flip]);
    assert!(flipped.ok, "{}", flipped.err);
    lab.act(&["start", "3", "daemon"]);
    let way = ["swarm node replace", "swarm leave --force", "join again"];
    lab.until("the node says what is wrong and what to do", || {
        let info = lab.try_swarm(3, &["info"]).out;
        info.contains("Swarm: error")
            && info.contains("the raft data in /var/lib/swarm/raft is damaged")
            && way.iter().all(|step| info.contains(step))
    });
    let refused = lab.try_swarm(3, &["service", "ls"]);
    assert!(!refused.ok && refused.err.contains("is damaged"), "{}", refused.err);
    let stays = lab.try_swarm(3, &["leave"]);
    assert!(!stays.ok && stays.err.contains("`swarm leave --force`"), "{}", stays.err);
    lab.until("the others know that one manager is missing", || managers(&lab, 1) == 2);
    // The other managers continue to work, and so does the worker half of the damaged node.
    for by in [1, 2] {
        let label = format!("by=host-{by}");
        lab.swarm(by, &["service", "update", "--detach", "--label-add", &label, "web"]);
    }
    lab.until("its tasks go on", || lab.ready() == 3 && lab.replicas(1, "web") == "3/3");
    assert_eq!(lab.all_containers(&[1, 2, 3], "web"), before);
    // The repair follows the steps that the messages name.
    assert!(lab.try_swarm(1, &["node", "replace", "self"]).err.contains("on another manager"));
    let told = lab.swarm(1, &["node", "replace", &id]);
    assert!(told.contains("swarm leave --force") && told.contains("join --token"), "{told}");
    lab.swarm(3, &["leave", "--force"]);
    lab.join(3, "manager");
    lab.until("three managers again", || managers(&lab, 1) == 3 && managers(&lab, 3) == 3);
    lab.swarm(3, &["service", "scale", "web=4"]);
    assert_eq!(lab.replicas(3, "web"), "4/4");
}
