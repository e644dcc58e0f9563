//! Jobs: services whose tasks run to completion once.

use crate::lab::{IMAGE, Lab};

#[test]
fn job_runs_to_completion_exactly_once() {
    let lab = Lab::cluster(2, 1);
    let job = ["--mode", "replicated-job", "--replicas", "4", "--max-concurrent", "2"];
    let work = [IMAGE, "sh", "-c", "sleep 1"];
    let create =
        |name: &'static str| [&["service", "create", "--name", name], &job[..], &work].concat();
    // Both clients wait until all tasks are completed.
    let said = lab.try_swarm(1, &create("resize"));
    assert!(said.ok && said.out.contains("job complete"), "{} {}", said.out, said.err);
    assert_eq!(lab.replicas(1, "resize"), "0/0 (4/4 completed)");
    lab.stock(1, &create("stock"));
    let listed = lab.stock(1, &["service", "ls", "--format", "{{.Name}} {{.Mode}} {{.Replicas}}"]);
    assert!(listed.contains("stock replicated job 0/2 (4/4 completed)"), "{listed}");
    let scrub = ["service", "create", "--name", "scrub", "--mode", "global-job", IMAGE, "true"];
    lab.swarm(1, &scrub);

    let ids = || lab.swarm(1, &["service", "ps", "--quiet", "resize", "stock", "scrub"]);
    let before = ids();
    assert_eq!(before.lines().count(), 10);
    lab.act(&["kill", "1", "daemon"]);
    lab.act(&["start", "1", "daemon"]);
    lab.until("the manager is back", || lab.ready() == 2);
    assert_eq!(ids(), before);
    lab.swarm(1, &["service", "update", "--force", "resize"]);
    assert_eq!(lab.replicas(1, "resize"), "0/0 (4/4 completed)");
    lab.until("the first run is gone", || {
        let now = lab.swarm(1, &["service", "ps", "--quiet", "resize"]);
        now.lines().count() == 4 && now.lines().all(|id| !before.contains(id))
    });

    // A job whose tasks fail reports the failure, and stops as its restart condition says.
    let once = ["--mode", "replicated-job", "--restart-condition", "none"];
    let line = [&["service", "create", "--name", "bad"], &once[..], &[IMAGE, "false"]].concat();
    let said = lab.try_swarm(1, &line);
    assert!(!said.ok && said.err.contains("the job bad ended (exit status 1)"), "{}", said.err);
    let said =
        lab.try_swarm(1, &["service", "create", "--mode", "global-job", "--replicas", "2", IMAGE]);
    assert!(!said.ok && said.err.contains("replicated-job mode"), "{}", said.err);
    // A cron job starts before its scheduled time only on request, and its tasks have a time limit.
    let yearly = ["service", "create", "--no-resolve-image", "--name", "yearly"];
    let yearly = [&yearly[..], &["--schedule", "@yearly", "--time-limit", "2s"]].concat();
    lab.swarm(1, &[&yearly[..], &once[2..], &[IMAGE, "sleep", "60"]].concat());
    assert_eq!(lab.swarm(1, &["service", "ps", "--quiet", "yearly"]), "");
    let said = lab.try_swarm(1, &["service", "run", "yearly"]);
    assert!(!said.ok && said.err.contains("time limit of 2 s"), "{}", said.err);
    assert!(lab.swarm(1, &["service", "runs", "yearly"]).contains("by hand"));
    lab.swarm(1, &["service", "rm", "resize", "stock", "scrub", "bad", "yearly"]);
    lab.until("nothing is left", || lab.container_identities(2).is_empty());
}

/// A migration, a service that waits for it, and a cron job.
const SHOP: &str = "
services:
  migrate:
    image: IMAGE
    command: [sh, -c, 'MIGRATION']
    deploy: {update_config: {monitor: 1s}}
  web:
    image: IMAGE
    command: [sleep, 1d]
    environment: {V: 'VERSION'}
    stop_grace_period: 0s
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {update_config: {monitor: 1s}}
  report:
    image: IMAGE
    command: [echo, 'VERSION']
    deploy: {mode: replicated-job, labels: {swarm.schedule: '@yearly'}}
";

#[test]
fn deploy_waits_for_a_migration_but_not_for_a_cron_job() {
    let lab = Lab::cluster(1, 1);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("stack.yml");
    let deploy = |version: &str, migration: &str, flags: &[&str]| {
        let text = SHOP.replace("IMAGE", IMAGE).replace("VERSION", version);
        std::fs::write(&file, text.replace("MIGRATION", migration)).unwrap();
        let command =
            ["stack", "deploy", "--resolve-image=never", "-c", file.to_str().unwrap(), "t"];
        let said = lab.try_swarm(1, &[&command, flags].concat());
        let format = "{{.Spec.TaskTemplate.ContainerSpec.Env}}";
        let web = lab.swarm(1, &["service", "inspect", "--format", format, "t_web"]);
        (said.ok, web, said.err)
    };
    let (ok, web, err) = deploy("1", "echo 1", &[]);
    assert!(ok && web.contains("V=1"), "{web} {err}");
    let (ok, web, err) = deploy("2", "echo 2", &[]);
    assert!(ok && web.contains("V=2"), "{web} {err}");
    let (ok, web, err) = deploy("3", "sleep 2; exit 3", &[]);
    assert!(!ok && web.contains("V=2") && err.contains("exit status 3"), "{web} {err}");
    assert!(err.contains("Deploy 3 failed: the migration t_migrate ended"), "{err}");
    lab.swarm(1, &["stack", "rollback", "t"]);
    let hang = "trap exit TERM; sleep 600 & wait";
    let (ok, web, err) = deploy("4", hang, &["--atomic", "--timeout", "2s"]);
    assert!(!ok && web.contains("V=2") && err.contains("t_migrate is not ready"), "{web} {err}");
    assert!(err.contains("Deploy 4 runs again"), "{err}");

    // Docker's client does not wait for the next run either, and removing the schedule starts none.
    lab.stock(1, &["service", "update", "--no-resolve-image", "--env-add", "A=1", "t_report"]);
    lab.swarm(1, &["service", "update", "--schedule", "", "t_report"]);
    assert_eq!(lab.swarm(1, &["service", "ps", "--quiet", "t_report"]), "");
    lab.swarm(1, &["service", "run", "t_report"]);
    assert_eq!(lab.replicas(1, "t_report"), "0/0 (1/1 completed)");
}
