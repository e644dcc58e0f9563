//! The history of a stack, and a rollback that needs no file and keeps the data in volumes.

use crate::lab::{IMAGE, Lab};

/// A service that appends its version and its secret to a file in a volume, and prints the file.
const SHOP: &str = "
services:
  db:
    image: IMAGE
    command: [sh, -c, 'echo $$VERSION-$$(cat /run/secrets/key) >> /data/starts; echo $$(cat /data/starts); exec sleep 1000']
    environment: {VERSION: '${EDITION}'}
    secrets: [key]
    volumes: ['data:/data']
    stop_grace_period: 1s
    deploy: {update_config: {monitor: 1s}}
volumes: {data: }
secrets: {key: {file: ./key.txt}}
";

#[test]
fn a_rollback_without_files_restores_a_removed_service_on_its_data() {
    let lab = Lab::cluster(1, 1);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("stack.yml").display().to_string();
    let deploy = |text: &str, edition: &str| {
        let variables = format!("EDITION={edition}");
        for (name, text) in [("stack.yml", text), (".env", &variables), ("key.txt", edition)] {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        lab.swarm(
            1,
            &["stack", "deploy", "--prune", "--resolve-image", "never", "-c", &file, "shop"],
        );
    };
    let shop = SHOP.replace("IMAGE", IMAGE);
    deploy(&shop, "one");
    deploy(&shop, "two");
    deploy(&format!("services: {{idle: {{image: '{IMAGE}', deploy: {{replicas: 0}}}}}}"), "three");
    drop(folder);

    assert_eq!(lab.swarm(1, &["stack", "history", "--files", "shop", "1"]), shop.trim());
    let changes = lab.swarm(1, &["stack", "diff", "shop", "1", "2"]);
    assert!(changes.contains("Env.VERSION: one → two"), "{changes}");
    lab.swarm(1, &["stack", "rollback", "--yes", "--to", "1", "shop"]);
    let logs = lab.swarm(1, &["service", "logs", "--raw", "shop_db"]);
    assert!(logs.contains("one-one two-two one-one"), "{logs}");
    let format = "{{.Number}} {{.Author}} {{.Source}} {{.Outcome}} {{.Changes}}";
    assert_eq!(
        lab.swarm(1, &["stack", "history", "--format", format, "shop"]),
        "1 root command line succeeded +shop_db\n\
         2 root command line succeeded ~shop_db\n\
         3 root command line succeeded +shop_idle -shop_db\n\
         4 root rollback to 1 succeeded +shop_db -shop_idle"
    );
    assert_eq!(lab.swarm(1, &["stack", "diff", "--exit-code", "shop"]), "no differences");

    lab.swarm(1, &["service", "update", "--detach", "--label-add", "by=hand", "shop_db"]);
    lab.until("the change is recorded", || {
        lab.swarm(1, &["stack", "history", "shop"]).contains("external change")
    });
    let drift = lab.try_swarm(1, &["stack", "diff", "--exit-code", "shop"]);
    assert!(!drift.ok && drift.out.contains("Labels.by: (none) → hand"), "{drift:?}");
}

/// `store` starts slowly and keeps its first password, as PostgreSQL does. `migrate` is not retried.
const TIERS: &str = "
x-common: &common
  image: IMAGE
  environment: {PASSWORD: THE_PASSWORD}
  stop_grace_period: 1s
  deploy: {update_config: {monitor: 1s}, rollback_config: {monitor: 1s}}
services:
  store:
    <<: *common
    command: [sh, -c, 'sleep 4; mkdir -p /data; echo first >/data/index.html; exec httpd -f -p 80 -h /data']
    healthcheck: {test: [CMD, wget, -qO, /dev/null, 'http://127.0.0.1/'], interval: 1s, start_period: 1m}
  migrate:
    <<: *common
    command: [sh, -c, 'known=$$(timeout 2 wget -qO- http://store/) || exit 2; [ $$known = $$PASSWORD ] || ! echo wrong password']
    depends_on: {store: {condition: service_healthy}}
  app:
    <<: *common
    command: [sleep, '1000']
    depends_on: {migrate: {condition: service_completed_successfully}}
";

#[test]
fn a_rollback_runs_the_migration_only_when_its_database_is_back() {
    let lab = Lab::cluster(1, 1);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("stack.yml").display().to_string();
    let deploy = |password: &str| {
        std::fs::write(&file, TIERS.replace("IMAGE", IMAGE).replace("THE_PASSWORD", password))
            .unwrap();
        lab.try_swarm(
            1,
            &["stack", "deploy", "--atomic", "--resolve-image", "never", "-c", &file, "shop"],
        )
    };
    let first = deploy("first");
    assert!(first.ok, "{}", first.err);
    let second = deploy("second");
    let outcomes = lab.swarm(1, &["stack", "history", "--format", "{{.Outcome}}", "shop"]);
    assert_eq!(outcomes, "succeeded\nrolled back", "{}\n{}", second.out, second.err);
    let cause = r#"Deploy 2 failed: the migration shop_migrate ended with "wrong password""#;
    assert!(
        second.err.ends_with(&format!("{cause} (exit status 1). Deploy 1 runs again.")),
        "{second:?}"
    );
    let tasks = lab.swarm(1, &["service", "ps", "--no-trunc", "shop_migrate"]);
    assert!(tasks.contains("exit (1)") && !tasks.contains("exit (2)"), "{tasks}");
    assert!(tasks.lines().nth(1).is_some_and(|it| it.contains("Complete")), "{tasks}");
    let again = deploy("first");
    assert!(again.ok && again.out.contains("is up to date"), "{}\n{}", again.out, again.err);
}
