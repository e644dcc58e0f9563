//! Seeded sequences of commands on a site, some of whose versions fail every request. Its clients judge each result.
//!
//! The stack may have a volume, a cron job and a network policy, and may belong to a deployer. The rules about volumes hold too.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_domain::route::responses::RequestOutcome;

use super::{ROUTE, Site, UPDATE_POLICIES};
use crate::commands::Random;
use crate::hosts::{HOSTS, host_id, host_name};
use crate::pasted_advice::advice_cases::Terminal as _;

const SEEDS: std::ops::Range<u64> = 0..12;
const STEPS: usize = 8;
/// The time in which the alarm must follow what clients get: its minute, and the delay of the reports.
const ALARM_TIME: Duration = Duration::from_secs(80);
const AUTOMATIC_ROLLBACK: &str = "replicas: 1, update_config: {failure_action: rollback}";

/// Fails with the name of a rule that does not hold.
macro_rules! require {
    ($holds:expr, $violation:expr) => {
        if $holds { Ok(()) } else { Err($violation.to_owned()) }
    };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    Good,
    Broken,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Deploys a new version, with flags.
    Deploy(Version, &'static str),
    /// Deploys the unchanged file, with flags.
    Redeploy(&'static str),
    Update(Version),
    /// Begins a canary, and ends it.
    Canary(Version),
    /// A command that may return to any version, or keep the present one.
    Other(&'static str),
    LeaderChange,
    /// Switches a worker off, and on again after the alarm's time.
    LoseHost(usize),
    BackUp,
    Restore,
}

fn random_step(random: &mut Random) -> Step {
    let version = random.pick(&[Version::Good, Version::Broken, Version::Broken]);
    let flags = random.pick(&["", "--atomic"]);
    match random.below(16) {
        0..5 => Step::Deploy(version, flags),
        5..7 => Step::Redeploy(flags),
        7 => Step::Update(version),
        8..10 => Step::Canary(version),
        10..12 => Step::Other(random.pick(&[
            "swarm stack rollback shop",
            "swarm stack rollback --to 1 shop",
            "swarm service rollback shop_web",
            "swarm service update --no-resolve-image --force shop_web",
            "swarm service update --no-resolve-image --label-add team=shop shop_web",
        ])),
        12 => Step::LeaderChange,
        13 => Step::LoseHost(1 + random.below(HOSTS - 1)),
        14 => Step::BackUp,
        _ => Step::Restore,
    }
}

struct Sequence {
    site: Site,
    user: &'static str,
    /// The stack file, with `IMAGE` for the site's image.
    template: String,
    /// The image in the file that was deployed last.
    image: String,
    images: u32,
    /// Whether the site has served before the current step.
    has_served: bool,
    transcript: Vec<String>,
    /// The results that the sequence has reached.
    reached: BTreeSet<&'static str>,
}

impl Sequence {
    fn start(random: &mut Random) -> Self {
        let mut maybe = |text: &'static str| random.pick(&["", text]);
        let (user, volume) = (maybe("dev"), maybe("volumes: ['data:/data'],"));
        let job = maybe(
            "job: {image: 'job:1', deploy: {mode: replicated-job, labels: {swarm.schedule: '* * * * *'}}},",
        );
        let policy = maybe("x-allow: ['web --to db:5432'],");
        // Only one task may write to the volume.
        let policies = if volume.is_empty() { &UPDATE_POLICIES } else { &UPDATE_POLICIES[..1] };
        let settings = random.pick(&[policies, &[AUTOMATIC_ROLLBACK]].concat());
        let template = format!(
            "{{services: {{web: {{image: 'IMAGE', {volume} deploy: {{labels: {{{ROUTE}}}, {settings}}}}}, \
             {job} db: {{image: 'db:1', volumes: ['rows:/rows']}}}}, {policy} volumes: {{data: {{}}, rows: {{}}}}}}"
        );
        let transcript = vec![format!("user {user:?}, {template}")];
        let (site, (image, images, reached)) = (Site::start("", settings), Default::default());
        Self { site, user, template, image, images, has_served: false, transcript, reached }
    }

    fn play(&mut self, random: &mut Random) -> Result<(), String> {
        self.site.terminal.act("account", "dev");
        self.site.output("swarm grant dev deployer --stack shop");
        self.image = self.new_image(Version::Good);
        require!(self.deploy("").0, "the first deploy fails")?;
        self.site.traffic().requests = (1..=random.pick(&[1, 6])).map(|it| (it, "/")).collect();
        self.site.wait(20);
        self.step(Step::BackUp)?;
        let mut steps = [(); STEPS].map(|()| random_step(random));
        // The steps after this one meet a site that fails.
        steps[random.below(STEPS)] = Step::Deploy(Version::Broken, "");
        steps.into_iter().try_for_each(|step| self.step(step))?;
        self.step(Step::Deploy(Version::Good, "--atomic"))?;
        require!(self.site.output("swarm status").contains("all is well"), "an alarm stays")
    }

    fn new_image(&mut self, version: Version) -> String {
        self.images += 1;
        format!("{version:?}:{}", self.images).to_lowercase()
    }

    fn deploy(&mut self, flags: &str) -> (bool, String) {
        let text = self.template.replace("IMAGE", &self.image);
        let result = self.site.deploy_file(self.user, &text, flags);
        self.transcript.push(format!("deploy {} {flags}: {}", self.image, result.1));
        result
    }

    fn run(&mut self, line: &str) -> (bool, String) {
        let result = self.site.terminal.run(self.user, line);
        self.transcript.push(format!("{line}: {}", result.1));
        result
    }

    fn step(&mut self, step: Step) -> Result<(), String> {
        self.transcript.push(format!("== {step:?}"));
        self.has_served = self.errors_within(Duration::from_secs(10)) == Some(false);
        match step {
            Step::Deploy(version, flags) => {
                self.image = self.new_image(version);
                let result = self.deploy(flags);
                self.check_change(version, &result, flags)?;
            }
            Step::Redeploy(flags) => {
                let is_good = self.image.starts_with("good");
                let version = if is_good { Version::Good } else { Version::Broken };
                let result = self.deploy(flags);
                self.check_change(version, &result, flags)?;
            }
            Step::Update(version) => {
                let image = self.new_image(version);
                let line =
                    format!("swarm service update --no-resolve-image --image {image} shop_web");
                let result = self.run(&line);
                self.check_change(version, &result, "")?;
            }
            Step::Canary(version) => self.try_canary(version)?,
            Step::Other(line) => {
                let result = self.run(line);
                self.reached.extend(result.0.then_some("other"));
                self.check_success(&result)?;
            }
            Step::LeaderChange => self.restart_leader("elect"),
            Step::LoseHost(host) => {
                self.site.terminal.act("off", &host_name(host));
                self.site.traffic().lost_host = Some(host_id(host));
                self.check_alarm()?;
                self.site.terminal.act("on", &host_name(host));
                self.site.traffic().lost_host = None;
                self.site.wait(30);
            }
            Step::BackUp => self.site.terminal.act("backup", ""),
            Step::Restore => self.restart_leader("restore"),
        }
        self.check_alarm()?;
        let terminal = &self.site.terminal;
        terminal.complete(terminal.operator.settle()).unwrap()
    }

    fn restart_leader(&mut self, verb: &str) {
        self.site.terminal.act(verb, "");
        self.site.start_controllers();
    }

    fn try_canary(&mut self, version: Version) -> Result<(), String> {
        let image = self.new_image(version);
        let line = format!(
            "swarm service update --no-resolve-image --canary 50% --image {image} shop_web"
        );
        let (is_ok, output) = self.run(&line);
        let view = self.site.terminal.operator.cluster.view();
        // A service that writes to a volume cannot have a canary.
        if view.service_named("shop_web-canary").is_none() && !output.contains("5xx") {
            return require!(!is_ok && self.template.contains("data:/data"), "a canary is refused");
        }
        match version {
            Version::Good => require!(is_ok, "a good canary fails")?,
            Version::Broken => require!(!is_ok || !self.has_served, "a broken canary succeeds")?,
        }
        self.reached.insert("canary");
        require!(self.run("swarm service update --canary back shop_web").0, "a canary stays")
    }

    /// Whether the requests of the last span have all failed or all succeeded; `None` if there were both kinds.
    fn errors_within(&self, span: Duration) -> Option<bool> {
        let traffic = self.site.traffic();
        let end = traffic.outcomes.last()?.0;
        let recent = traffic.outcomes.iter().filter(|it| end.since(it.0) < span);
        let kinds: BTreeSet<_> = recent.map(|it| it.1 == RequestOutcome::Failed).collect();
        kinds.first().copied().filter(|_| kinds.len() == 1)
    }

    fn serves(&mut self) -> bool {
        self.site.wait(10);
        self.errors_within(Duration::from_secs(5)) == Some(false)
    }

    /// A command succeeds only if the site then serves, or if it says that the site fails.
    fn check_success(&mut self, (is_ok, output): &(bool, String)) -> Result<(), String> {
        let is_true = !is_ok || self.serves() || output.contains("5xx");
        require!(is_true, "a command succeeds and the site fails")
    }

    fn check_change(
        &mut self,
        version: Version,
        result: &(bool, String),
        flags: &str,
    ) -> Result<(), String> {
        self.check_success(result)?;
        let (is_ok, output) = result;
        if version == Version::Good {
            self.reached.extend((!self.has_served).then_some("repair"));
            return require!(*is_ok && self.serves(), "a good version fails");
        }
        if !self.has_served {
            return Ok(());
        }
        require!(!is_ok && output.contains("with status 5xx"), "a broken version succeeds")?;
        let rolls_back = flags == "--atomic" || self.site.settings == AUTOMATIC_ROLLBACK;
        self.reached.insert(if rolls_back { "rollback" } else { "failure" });
        require!(!rolls_back || self.serves(), "a broken version is not rolled back")
    }

    /// Waits for as long as the alarm may take, and compares it with what the clients got meanwhile.
    fn check_alarm(&mut self) -> Result<(), String> {
        self.site.wait(u32::try_from(ALARM_TIME.as_secs()).unwrap());
        let status = self.site.output("swarm status");
        let result = match self.errors_within(ALARM_TIME - Duration::from_secs(5)) {
            Some(true) => {
                self.reached.insert("alarm");
                let is_told = !status.contains("all is well") && status.contains("shop_web");
                require!(is_told, "status hides that the site fails")
            }
            Some(false) => require!(!self.site.has_alarm(), "a site that serves has an alarm"),
            None => Ok(()),
        };
        result.inspect_err(|_| self.transcript.push(status))
    }
}

#[test]
fn results_and_alarms_agree_with_what_clients_get_in_any_sequence() {
    let (mut reached, mut violations) = (BTreeSet::new(), Vec::new());
    for seed in crate::select_seeds(SEEDS) {
        let random = &mut Random(seed);
        let mut sequence = Sequence::start(random);
        if let Err(violation) = sequence.play(random) {
            let transcript = sequence.transcript.join("\n");
            println!("\nSWARM_OPERATOR_SEEDS={seed}..{}\n{transcript}\n=> {violation}", seed + 1);
            violations.push((seed, violation));
        }
        reached.append(&mut sequence.reached);
    }
    assert!(violations.is_empty(), "{violations:#?}");
    if crate::select_seeds(SEEDS) == SEEDS {
        assert_eq!(
            Vec::from_iter(reached),
            ["alarm", "canary", "failure", "other", "repair", "rollback"]
        );
    }
}
