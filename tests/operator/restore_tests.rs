//! Seeded sequences of backups whose restore tests pass, fail or cannot run, among other commands on their stack. Commands, lists
//! and the alarm must agree with what the tests have found. `tests/e2e` has the throwaway servers themselves.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use swarm_domain::backup::name::BackupName;
use swarm_domain::backup::restore_test::RestoreTestOutcome::{self, Failed, Passed, Skipped};
use swarm_domain::backup::restore_test::{
    DumpLoader, RestoreTest, RestoreTestConditions, RestoreTestHistory, RestoreTestStatus,
};
use swarm_transport::{Tunnel, TunnelError};
use swarm_wire::node::RestoreTestProgress;

use crate::commands::Random;
use crate::hosts::host_name;
use crate::pasted_advice::advice_cases::Terminal as _;
use crate::renames::Shell;
use crate::transfers::VolumeAgent;

const SEEDS: std::ops::Range<u64> = 0..8;
const STEPS: usize = 12;
const DETAILS: &str = "what the server said";

/// The restore tests of all simulated hosts.
#[derive(Debug, Default)]
pub(super) struct SimulatedTests {
    /// What the next tests find; `None` if hosts run none.
    outcome: Option<RestoreTestOutcome>,
    /// The results beside the backups.
    results: BTreeMap<BackupName, RestoreTest>,
    histories: BTreeMap<(usize, String), RestoreTestHistory>,
}

impl SimulatedTests {
    pub(super) fn status(&self, host: usize, volume: &str) -> RestoreTestStatus {
        self.histories
            .get(&(host, volume.to_owned()))
            .map(|it| it.status.clone())
            .unwrap_or_default()
    }

    pub(super) fn results_json(&self) -> BTreeMap<String, String> {
        self.results
            .iter()
            .map(|(name, it)| (name.to_string(), serde_json::to_string(it).unwrap()))
            .collect()
    }
}

impl VolumeAgent {
    pub(super) async fn test_backup(
        &self,
        file: &str,
        line: &mut Tunnel,
    ) -> Result<(), TunnelError> {
        let file = file.rsplit('/').next().unwrap();
        let (name, now) = (
            BackupName::parse(BackupName::volume_of(file).unwrap(), file).unwrap(),
            self.env.clock.now(),
        );
        let Some(outcome) = self.world.lock().unwrap().restore_tests.outcome else { return Ok(()) };
        line.to.send(RestoreTestProgress::default().encode_to_vec().into()).await?;
        let test =
            RestoreTest { outcome, time: now.brief(), seconds: 40, details: DETAILS.to_owned() };
        let (image, location) = Default::default();
        let conditions = RestoreTestConditions {
            image,
            location,
            data_set: name.data_set,
            loader: DumpLoader::Preset,
        };
        {
            let world = &mut *self.world.lock().unwrap();
            let history =
                world.restore_tests.histories.entry((self.host, name.volume.clone())).or_default();
            history.record(&name, &conditions, &test, now);
            if outcome != Skipped {
                world
                    .restore_tests
                    .results
                    .insert(name, RestoreTest { details: String::new(), ..test.clone() });
            }
            world.hosts[self.host].is_report_due = true;
        }
        self.changed.notify_one();
        let result_json = serde_json::to_string(&test).unwrap();
        line.to.send(RestoreTestProgress { result_json }.encode_to_vec().into()).await
    }
}

/// A stack with a database, a site, a cron job that reads the volume, and a network policy.
fn file(verify: &str) -> String {
    format!(
        "{{services: {{db: {{image: 'postgres:17', volumes: ['data:/var/lib/postgresql/data'], \
         deploy: {{placement: {{constraints: [node.hostname != n1]}}}}}}, \
         web: {{image: 'web:1', deploy: {{labels: {{swarm.route: 'http://site.test', swarm.route.port: '80'}}}}}}, \
         job: {{image: 'job:1', volumes: ['data:/data:ro'], deploy: {{mode: replicated-job, labels: {{swarm.schedule: '* * * * *'}}}}}}}}, \
         x-allow: ['web --to db:5432'], volumes: {{data: {{labels: {{swarm.backup.to: 's3://backups/shop', \
         swarm.backup.dump: postgres, swarm.backup.verify: '{verify}'}}}}}}}}"
    )
}

struct Sequence {
    shell: Shell,
    /// The last result of each backup that has one, the oldest first.
    backups: Vec<Option<RestoreTestOutcome>>,
    reached: BTreeSet<&'static str>,
}

impl Sequence {
    fn test(&mut self, user: &str, verb: &str, outcome: RestoreTestOutcome) {
        self.shell.0.operator.cluster.world().restore_tests.outcome = Some(outcome);
        let (is_ok, output) = self.shell.0.run(user, &format!("swarm volume {verb} shop_data"));
        let is_backup = verb == "backup";
        assert_eq!(
            is_ok,
            outcome == Passed || is_backup && outcome == Skipped,
            "{verb}, {outcome:?}: {output}"
        );
        assert_eq!(output.contains("restored on"), outcome == Passed, "{output}");
        assert!(output.contains(DETAILS), "{output}");
        self.backups.extend(is_backup.then_some(None));
        if outcome != Skipped {
            *self.backups.last_mut().unwrap() = Some(outcome);
        }
    }

    fn step(&mut self, random: &mut Random) {
        let (user, outcome) =
            (random.pick(&["", "dev"]), random.pick(&[Passed, Failed, Failed, Skipped]));
        match random.below(12) {
            0..3 => self.test(user, "backup", outcome),
            3..5 => self.test(user, "verify", outcome),
            5..7 => drop(self.shell.deploy("shop", &file(random.pick(&["true", "true", "false"])))),
            7 => drop(self.shell.0.run("", "swarm stack rollback shop")),
            8 => {
                self.shell.run(
                    "swarm service update --no-resolve-image --canary 50% --image web:2 shop_web",
                );
                self.shell.run("swarm service update --canary back shop_web");
            }
            9 => {
                let output = self.shell.run("swarm volume restore shop_data");
                let has_failed = self.backups.last() == Some(&Some(Failed));
                assert_eq!(output.contains("has failed a restore test"), has_failed, "{output}");
            }
            10 => {
                self.shell.0.act("backup", "");
                self.shell.0.act(random.pick(&["elect", "restore"]), "");
            }
            _ => {
                let host = self
                    .shell
                    .0
                    .operator
                    .cluster
                    .world()
                    .hosts
                    .iter()
                    .position(|it| it.is_in_use("shop_data"));
                self.shell.0.act("off", &host_name(host.unwrap()));
                self.shell.0.act("wait", "60");
                self.check_list();
                self.shell.refusal("swarm volume verify shop_data");
                self.shell.0.act("on", &host_name(host.unwrap()));
            }
        }
        self.shell.0.act("wait", "30");
    }

    fn check_list(&mut self) {
        let listed = self.shell.run("swarm volume backups shop_data --format '= {{.Verified}}'");
        let words = listed.lines().rev().filter_map(|it| it.strip_prefix("= ")?.split(' ').next());
        let wanted = self.backups.iter().map(|it| match it {
            Some(Passed) => "restored",
            Some(Failed) => "restore",
            Some(Skipped) | None => "checksum",
        });
        assert!(words.eq(wanted), "{:?}: {listed}", self.backups);
    }

    fn check_alarm(&mut self) {
        let is_on = !self
            .shell
            .run("swarm service inspect --format '{{json .Spec}}' shop_db")
            .contains(r#""swarm.backup.verify":"false""#);
        let has_failed = self.backups.iter().flatten().last() == Some(&Failed);
        let status = self.shell.0.run("", "swarm status").1;
        assert_eq!(status.contains(DETAILS), is_on && has_failed, "{:?}: {status}", self.backups);
        assert!(!(is_on && has_failed && status.contains("all is well")), "{status}");
        self.reached.insert(if !has_failed {
            "well"
        } else if is_on {
            "alarm"
        } else {
            "turned off"
        });
    }
}

#[test]
fn commands_lists_and_the_alarm_agree_with_the_restore_tests_in_any_sequence() {
    let mut reached = BTreeSet::new();
    for seed in crate::select_seeds(SEEDS) {
        println!("SWARM_OPERATOR_SEEDS={seed}..{}", seed + 1);
        let (random, mut shell) = (&mut Random(seed), Shell::start());
        shell.0.act("account", "dev");
        shell.run("swarm grant dev deployer --stack shop");
        shell.run("swarm stack limit shop --backup-location s3://backups/shop");
        shell.deploy("shop", &file("true"));
        let mut sequence = Sequence { shell, backups: Vec::new(), reached };
        sequence.test("", "backup", Skipped);
        sequence.shell.0.act("wait", "2");
        for _ in 0..STEPS {
            sequence.step(random);
            sequence.check_list();
            sequence.check_alarm();
        }
        reached = sequence.reached;
    }
    if crate::select_seeds(SEEDS) == SEEDS {
        assert_eq!(Vec::from_iter(reached), ["alarm", "turned off", "well"]);
    }
}
