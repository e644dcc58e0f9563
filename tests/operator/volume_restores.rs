//! Restores of volumes through the real command line and API: what they take after an upgrade of a database, and that they end
//! whenever their manager does.

use std::time::Duration;

use swarm_app::Caller;
use swarm_app::volumes::operations;
use swarm_domain::volume::operation::VolumeOperationPhase;

use crate::hosts::host_name;
use crate::pasted_advice::advice_cases::Terminal as _;
use crate::renames::Shell;

const DUMPS: &str = "swarm.backup.to: 's3://backups/shop', swarm.backup.dump: postgres";
const FILES: &str = "swarm.backup.to: 's3://backups/shop'";
const MANUAL: &str = "docs/storage/database-upgrades.md";

fn database(image: &str, volume: &str, labels: &str) -> String {
    let target = if image.contains("postgres") { "postgresql/data" } else { "mysql" };
    format!(
        "{{services: {{db: {{image: '{image}', volumes: ['{volume}:/var/lib/{target}'], \
         deploy: {{placement: {{constraints: [node.hostname != n1]}}}}}}}}, volumes: {{{volume}: {{labels: {{{labels}}}}}}}}}"
    )
}

impl Shell {
    /// The restores that the hosts have carried out.
    fn restores(&self) -> usize {
        self.0.operator.cluster.world().hosts.iter().map(|it| it.restores.len()).sum()
    }

    fn host_of(&self, volume: &str) -> usize {
        self.0.operator.cluster.world().hosts.iter().position(|it| it.is_in_use(volume)).unwrap()
    }

    /// Gives up a command after a time. Returns whether it has ended by then.
    fn run_for(&self, line: &str, time: Duration) -> bool {
        let limited = async {
            self.0.operator.cluster.env.clock.timeout(time, self.0.run_concurrently("", line)).await
        };
        self.0.complete(limited).unwrap().is_ok()
    }

    fn has_pending_restore(&self) -> bool {
        !self.0.operator.cluster.view().cluster.as_ref().unwrap().volume_restores.is_empty()
    }

    fn last_operation(&self) -> Option<(VolumeOperationPhase, Option<String>)> {
        let (app, view) = (self.0.operator.cluster.app(), self.0.operator.cluster.view());
        let records = self.0.complete(operations::list(&app, &Caller::Root, &view, "shop_data"));
        records.unwrap().unwrap().into_iter().next().map(|it| (it.phase, it.error))
    }
}

#[test]
fn the_newest_dump_of_a_volume_is_loaded_whatever_has_become_of_its_service() {
    for between in ["swarm status", "swarm stack rm shop", "swarm service scale shop_db=0"] {
        let mut shell = Shell::start();
        shell.0.act("account", "ci");
        shell.run("swarm grant ci deployer --stack shop");
        shell.deploy("shop", &database("postgres:15", "old", DUMPS));
        let dump = shell.run("swarm volume backup shop_old").lines().last().unwrap().to_owned();
        shell.0.act("wait", "2");
        shell.run("swarm volume backup shop_old --to s3://backups/shop");
        shell.run(between);
        shell.0.act("wait", "10");
        for output in shell.deploy("shop", &database("postgres:17", "new", DUMPS)) {
            assert!(
                output.contains("from PostgreSQL 15 to PostgreSQL 17, load its dump"),
                "{output}"
            );
        }
        shell.run("swarm service scale shop_db=1");
        shell.0.act("elect", "");
        for user in ["", "ci"] {
            let (is_ok, output) =
                shell.0.run(user, "swarm volume restore shop_new --from shop_old");
            assert!(
                is_ok && output.contains(&format!("restoring s3://backups/shop/{dump}")),
                "{output}"
            );
            assert!(output.ends_with("shop_new is restored\n"), "{output}");
        }
        assert!(shell.run("swarm volume backups shop_old").contains("dump"));
    }
}

#[test]
fn labels_that_a_user_has_removed_are_forgotten() {
    let mut shell = Shell::start();
    shell.deploy("shop", &database("postgres:15", "data", DUMPS));
    shell.deploy("shop", &database("postgres:15", "data", ""));
    shell.run("swarm stack rm shop");
    assert!(shell.refusal("swarm volume backups shop_data").contains("--from"));
}

#[test]
fn files_are_copied_only_if_the_new_server_can_open_them() {
    for (old, new, opens) in [
        ("postgres:15", "postgres:17", false),
        ("postgres:15.1", "postgres:15.2", true),
        ("mariadb:10.11", "mariadb:11.4", true),
        ("mariadb:11.4", "mariadb:10.11", false),
    ] {
        let mut shell = Shell::start();
        shell.run("swarm node update --availability drain n3");
        shell.deploy("shop", &database(old, "old", FILES));
        shell.deploy("shop", &database(new, "new", FILES));
        let (is_ok, output) = shell.0.run("", "swarm volume restore shop_new --from shop_old");
        assert_eq!(
            (is_ok, output.contains(MANUAL), shell.restores()),
            (opens, !opens, opens.into()),
            "{output}"
        );
    }
}

#[test]
fn a_change_of_the_major_version_warns_as_long_as_the_files_are_of_another_one() {
    let mut shell = Shell::start();
    shell.deploy("shop", &database("mariadb:10.11", "data", ""));
    for (image, warning) in [
        ("mariadb:10.11.9", None),
        ("mariadb:11.4", Some("MariaDB 10.11, which MariaDB 11.4 converts")),
        ("mariadb:11.4", None),
        ("mariadb:11.4.2", None),
        // This one never works, so the files stay those of 11.4.
        ("crash/mariadb:10.6", Some("MariaDB 11.4, which MariaDB 10.6 cannot open")),
        ("crash/mariadb:10.6.1", Some("MariaDB 11.4, which MariaDB 10.6 cannot open")),
        ("mariadb:11.4", None),
    ] {
        for verb in ["plan", "deploy"] {
            let line = shell.line(verb, "shop", &database(image, "data", ""));
            let output = shell.0.run("", &line).1;
            assert_eq!(
                output.matches(MANUAL).count(),
                usize::from(warning.is_some()),
                "{image}: {output}"
            );
            assert!(output.contains(warning.unwrap_or_default()), "{image}: {output}");
        }
        shell.0.act("wait", "10");
    }
}

#[test]
fn a_restore_ends_a_failed_update_that_the_data_has_caused() {
    let mut shell = Shell::start();
    shell.deploy("shop", &database("postgres:15", "data", FILES));
    shell.run("swarm volume backup shop_data");
    {
        let (host, cluster) = (shell.host_of("shop_data"), &shell.0.operator.cluster);
        let history = cluster.world().hosts[host].volumes["shop_data"].content.history;
        cluster.world().damaged.insert(history);
    }
    shell.refusal("swarm service update --force shop_db");
    assert!(shell.run("swarm volume restore shop_data").contains("is restored"));
    shell.host_of("shop_data");
}

#[test]
fn whenever_its_manager_crashes_a_restore_that_has_begun_is_carried_out_once() {
    for (labels, hops) in [(FILES, 0), (FILES, 1), (DUMPS, 0)] {
        let mut shell = Shell::start();
        shell.deploy("shop", &database("postgres:15", "data", labels));
        shell.run("swarm volume backup shop_data");
        let mut resumed = 0;
        for (round, millis) in (100..5_000).step_by(170).enumerate() {
            let (before, host) =
                (shell.restores(), 1 + (shell.host_of("shop_data") - 1 + hops) % 2);
            let line = format!("swarm volume restore {}/shop_data", host_name(host));
            assert!(!shell.run_for(&line, Duration::from_millis(millis)));
            let (is_pending, is_done) = (shell.has_pending_restore(), shell.restores() > before);
            // The first manager either restarts, or is lost for some time.
            let is_lost = round % 4 == 3;
            shell.0.act(if is_lost { "off" } else { "elect" }, "n1");
            shell.0.act("wait", "60");
            let case = format!("{labels}, {hops} hops, after {millis} ms");
            assert_eq!(shell.restores() - before, usize::from(is_pending || is_done), "{case}");
            assert!(!shell.has_pending_restore(), "{case}");
            if is_pending {
                resumed += 1;
                assert_eq!(
                    shell.last_operation(),
                    Some((VolumeOperationPhase::Done, None)),
                    "{case}"
                );
                assert_eq!(shell.host_of("shop_data"), host, "{case}");
            }
            if is_lost {
                shell.0.act("on", "n1");
                shell.0.act("elect", "");
                shell.0.act("wait", "20");
            }
        }
        assert!(resumed >= 5, "only {resumed} restores were interrupted");
    }
}

#[test]
fn a_restored_cluster_does_not_repeat_the_restore_of_a_volume() {
    let mut shell = Shell::start();
    shell.deploy("shop", &database("postgres:15", "data", DUMPS));
    shell.run("swarm volume backup shop_data");
    shell.run_for("swarm volume restore shop_data", Duration::from_secs(1));
    assert!(shell.has_pending_restore());
    shell.0.act("backup", "");
    shell.0.act("wait", "30");
    shell.run("swarm volume restore shop_data");
    shell.0.act("restore", "");
    shell.0.act("wait", "60");
    assert_eq!((shell.restores(), shell.has_pending_restore()), (2, false));
    let (phase, error) = shell.last_operation().unwrap();
    assert!(phase == VolumeOperationPhase::Failed && error.unwrap().contains("given up"));
}
