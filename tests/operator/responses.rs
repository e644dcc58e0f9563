//! Verdicts and alarms that rest on what the clients of a route get, through the real command line, API and controllers.

mod sequences;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use swarm_app::usage::UsageSource;
use swarm_domain::node::usage::{NodeUsage, UsageQuery};
use swarm_domain::route::responses::{
    RequestOutcome, RequestSource, ResponseSample, RouteResponses,
};
use swarm_domain::{NodeId, Timestamp};
use swarm_state::View;

use crate::pasted_advice::advice_cases::Terminal as _;
use crate::pasted_advice::terminal::SimulatedTerminal;

const ROUTE: &str = "swarm.route: 'http://site.test', swarm.route.port: '80'";

/// The clients of the route, and the proxies' record of them. An image whose name begins with `broken` fails every request.
#[derive(Debug, Default)]
struct Clients(Mutex<Traffic>);

#[derive(Debug, Default)]
struct Traffic {
    /// The requests of each second, by client and path. `/broken` fails in every version.
    requests: Vec<(u8, &'static str)>,
    /// Requests fail if this holds for their number, whatever the image.
    is_failing: Option<fn(usize) -> bool>,
    /// The host that is switched off, whose tasks do not respond.
    lost_host: Option<NodeId>,
    outcomes: Vec<(Timestamp, RequestOutcome)>,
    unreported: Vec<RouteResponses>,
}

#[async_trait]
impl UsageSource for Clients {
    async fn usage(&self, _: &UsageQuery) -> Vec<NodeUsage> {
        let responses = std::mem::take(&mut self.0.lock().unwrap().unreported);
        vec![NodeUsage { responses, ..NodeUsage::default() }]
    }
}

impl Traffic {
    /// Whether this many of the latest requests have succeeded.
    fn has_served(&self, requests: usize) -> bool {
        self.outcomes.iter().rev().take(requests).all(|it| it.1 != RequestOutcome::Failed)
    }

    fn send(&mut self, view: &View, now: Timestamp) {
        let table = view.routes();
        let Some(route) = table.routes.first() else { return };
        let members = table.pools.get(&route.pool).into_iter().flat_map(|it| &it.members);
        let services = members.filter_map(|it| view.service_named(&it.service));
        let tasks = services.flat_map(|it| view.tasks_of(it.id));
        let tasks = tasks.filter(|it| it.is_live() && it.status.serves());
        let tasks = Vec::from_iter(tasks.filter(|it| it.node != self.lost_host));
        for (client, path) in self.requests.clone() {
            let number = self.outcomes.len();
            let task = tasks.get(number % tasks.len().max(1));
            let spec = task.map(|it| &view.spec(it.service, it.spec).unwrap().spec);
            let fails = spec
                .is_none_or(|it| it.task_template.container_spec.image.starts_with("broken"))
                || path == "/broken"
                || view.service_named("shop_migrate").is_some()
                || self.is_failing.is_some_and(|it| it(number));
            let outcome = RequestOutcome::of_status(if fails { 500 } else { 200 });
            let mut sample = ResponseSample::default();
            sample.record(RequestSource::new([192, 0, 2, client].into(), path), outcome);
            self.outcomes.push((now, outcome));
            let (route, task) = (route.name.clone(), task.map(|it| it.id));
            self.unreported.push(RouteResponses { route, task, sample });
        }
    }
}

struct Site {
    terminal: SimulatedTerminal,
    clients: Arc<Clients>,
    /// The labels of the service, beside those of its route.
    labels: &'static str,
    /// Its other settings below `deploy`.
    settings: &'static str,
    /// Whether the service waits for a migration, which makes all its versions fail.
    has_migration: bool,
}

impl Site {
    /// Deploys a first version, which then gets a request each second.
    fn with(image: &str, labels: &'static str, settings: &'static str) -> Self {
        let mut site = Self::start(labels, settings);
        site.succeed(image, "");
        site.traffic().requests = vec![(1, "/")];
        site.wait(20);
        site
    }

    fn start(labels: &'static str, settings: &'static str) -> Self {
        let (terminal, clients) = (SimulatedTerminal::start(), Arc::default());
        let site = Self { terminal, clients, labels, settings, has_migration: false };
        site.start_controllers();
        site
    }

    fn start_controllers(&self) {
        let (app, store) =
            (self.terminal.operator.cluster.app(), self.terminal.operator.cluster.store());
        let (clients, clock) = (Arc::clone(&self.clients), Arc::clone(&app.env.clock));
        self.terminal.complete(async {
            swarm_controllers::start_responses(&app, Arc::<Clients>::clone(&clients));
            app.scope.spawn("clients", async move {
                loop {
                    clock.sleep(Duration::from_secs(1)).await;
                    clients.0.lock().unwrap().send(&store.view(), clock.now());
                }
            });
        });
    }

    fn traffic(&self) -> std::sync::MutexGuard<'_, Traffic> {
        self.clients.0.lock().unwrap()
    }

    fn wait(&mut self, seconds: u32) {
        self.terminal.act("wait", &seconds.to_string());
    }

    fn deploy(&mut self, image: &str, flags: &str) -> (bool, String) {
        let Self { labels, settings, .. } = self;
        let mut web =
            format!("{{image: '{image}', deploy: {{labels: {{{ROUTE}, {labels}}}, {settings}}}");
        web += match self.has_migration {
            true => {
                ", depends_on: {migrate: {condition: service_completed_successfully}}}, \
                 migrate: {image: 'migrate:1', deploy: {mode: replicated-job}}"
            }
            false => "}",
        };
        self.deploy_file("", &format!("services: {{web: {web}}}"), flags)
    }

    fn deploy_file(&mut self, user: &str, text: &str, flags: &str) -> (bool, String) {
        self.terminal.act("file", &format!("shop.yml {text}"));
        let line =
            format!("swarm stack deploy --resolve-image never -c \"$PWD\"/shop.yml {flags} shop");
        self.terminal.run(user, &line)
    }

    #[track_caller]
    fn succeed(&mut self, image: &str, flags: &str) -> String {
        let (is_ok, output) = self.deploy(image, flags);
        assert!(is_ok, "{output}");
        output
    }

    #[track_caller]
    fn fail(&mut self, image: &str, flags: &str) -> String {
        let (is_ok, output) = self.deploy(image, flags);
        assert!(!is_ok && output.contains("with status 5xx"), "{output}");
        output
    }

    fn output(&mut self, line: &str) -> String {
        self.terminal.run("", line).1
    }

    fn has_alarm(&mut self) -> bool {
        self.output("swarm status").contains("of the requests for")
    }

    fn outcomes(&mut self) -> String {
        self.wait(5);
        self.output("swarm stack history --format '{{.Outcome}}' shop").trim().replace('\n', ", ")
    }

    /// Returns the time from the first failed request to the last, once the site has served for a while.
    fn time_of_errors(&mut self) -> Duration {
        self.wait(40);
        let traffic = self.traffic();
        let failed = traffic.outcomes.iter().filter(|it| it.1 == RequestOutcome::Failed);
        let times = Vec::from_iter(failed.map(|it| it.0));
        times.last().unwrap().since(times[0])
    }
}

const UPDATE_POLICIES: [&str; 4] = [
    "replicas: 1",
    "replicas: 1, update_config: {order: start-first}",
    "replicas: 3, update_config: {order: start-first, parallelism: 0}",
    "replicas: 3, update_config: {delay: 2s}",
];

#[test]
fn an_atomic_deploy_of_a_version_that_fails_its_requests_is_undone_within_30_s() {
    for settings in UPDATE_POLICIES {
        let mut site = Site::with("good:1", "", settings);
        let output = site.fail("broken:2", "--atomic");
        let last = output.lines().last().unwrap();
        assert!(last.starts_with("error: Deploy 2 failed: service shop_web answered"), "{output}");
        assert!(last.ends_with("5xx. Deploy 1 runs again."), "{output}");
        let time = site.time_of_errors();
        assert!(time <= Duration::from_secs(30), "{settings}: {time:?}");
        assert_eq!(site.outcomes(), "succeeded, rolled back");
        assert!(site.output("swarm status").contains("all is well"));
    }
}

#[test]
fn the_update_policy_rolls_back_without_a_waiting_client() {
    let mut site = Site::with("good:1", "", "update_config: {failure_action: rollback}");
    site.succeed("broken:2", "--detach");
    assert!(site.time_of_errors() <= Duration::from_secs(30));
    assert!(site.output("swarm service ls").contains("good:1"));
    assert_eq!(site.outcomes(), "succeeded, rolled back");
}

#[test]
fn an_alarm_names_the_deploy_that_stayed_however_soon_it_follows_a_rollback() {
    for requests in 3..=8 {
        for flags in ["--atomic", ""] {
            let mut site = Site::with("good:1", "", "");
            site.fail("broken:2", flags);
            if flags.is_empty() {
                site.succeed("good:1", "--detach");
            }
            let has_recovered = (0..30).any(|_| {
                site.wait(1);
                site.traffic().has_served(requests)
            });
            assert!(has_recovered, "{flags:?}");
            site.fail("broken:3", "");
            site.wait(65);
            let number = site.outcomes().split(", ").count();
            let status = site.output("swarm status");
            let cause = format!("the last deployment before that was {number}");
            assert!(status.contains(&cause), "{requests} requests, {flags:?}: {status}");
        }
    }
}

#[test]
fn a_deploy_that_changes_nothing_for_clients_does_not_delay_the_alarm() {
    let mut site = Site::with("good:1", "", "update_config: {order: start-first}");
    site.traffic().is_failing = Some(|number| number % 8 < 6);
    site.wait(30);
    site.succeed("good:2", "--detach");
    site.wait(45);
    let status = site.output("swarm status");
    assert!(status.contains("the last deployment before that was 1"), "{status}");
}

#[test]
fn a_failed_version_that_stays_is_an_alarm_until_it_is_repaired() {
    let mut site = Site::with("good:1", "", "");
    site.fail("broken:2", "");
    site.wait(65);
    let status = site.output("swarm status");
    for text in ["100 % of the requests for", "site.test", "the last deployment before that was 2"]
    {
        assert!(status.contains(text), "{text}: {status}");
    }
    // Neither the unchanged file nor another broken version is good news.
    site.fail("broken:2", "");
    site.fail("broken:3", "");
    site.succeed("good:4", "--atomic");
    site.wait(20);
    assert!(site.output("swarm status").contains("all is well"));
}

#[test]
fn a_site_that_breaks_without_a_deploy_is_an_alarm_after_a_minute() {
    let mut site = Site::with("good:1", "", "");
    site.traffic().is_failing = Some(|number| number % 5 != 0);
    site.wait(45);
    assert!(!site.has_alarm());
    site.wait(30);
    assert!(site.has_alarm());
    // The errors are not those of the new version, whose rollback would not help.
    assert!(site.succeed("good:2", "--atomic").contains("as before this change"));
    assert!(site.has_alarm());
    site.traffic().is_failing = None;
    site.wait(20);
    assert!(!site.has_alarm());
}

#[test]
fn errors_that_are_few_or_of_one_scanner_fail_no_deploy_and_raise_no_alarm() {
    let cases: [fn(&mut Traffic); 3] = [
        |it| it.is_failing = Some(|number| number % 3 == 0),
        |it| it.requests.extend([(2, "/broken"); 50]),
        |it| it.requests.extend([(2, "/broken"), (2, "/broken"), (2, "/a"), (2, "/b")]),
    ];
    for disturb in cases {
        let mut site = Site::with("good:1", "", "");
        disturb(&mut site.traffic());
        site.succeed("good:2", "--atomic");
        site.wait(120);
        assert!(site.output("swarm status").contains("all is well"));
    }
}

#[test]
fn a_version_may_fail_requests_while_it_warms_up() {
    let mut site = Site::with("good:1", "", "");
    site.traffic().outcomes.clear();
    site.traffic().is_failing = Some(|number| (1..8).contains(&number));
    site.succeed("good:2", "--atomic");
}

#[test]
fn the_verdict_says_that_no_request_came() {
    let mut site = Site::with("good:1", "", "");
    site.traffic().requests.clear();
    assert!(site.succeed("broken:2", "--atomic").contains("no request has reached"));
    site.wait(120);
    assert!(site.output("swarm stack history shop 2").contains("no request has reached"));
    assert!(site.output("swarm status").contains("all is well"));
}

#[test]
fn a_paused_site_and_one_with_the_label_are_not_judged() {
    for labels in ["swarm.route.monitor: 'false'", ""] {
        let mut site = Site::with("good:1", labels, "");
        if labels.is_empty() {
            site.output("swarm route pause site.test --allow 192.0.2.1");
        }
        site.succeed("broken:2", "--atomic");
        site.wait(120);
        assert!(!site.has_alarm(), "{labels}");
    }
}

#[test]
fn a_broken_canary_fails_by_itself_and_is_no_outage_of_the_site() {
    let mut site = Site::with("good:1", "", "replicas: 2");
    site.traffic().requests = (1..=6).map(|client| (client, "/")).collect();
    let line = "swarm service update --no-resolve-image --canary 33% --image broken:2 shop_web";
    let (is_ok, output) = site.terminal.run("", line);
    assert!(!is_ok && output.contains("with status 5xx"), "{output}");
    site.wait(120);
    assert!(!site.has_alarm());
    site.succeed("good:3", "--atomic");
}

#[test]
fn a_good_deploy_takes_at_most_a_second_more_for_the_check() {
    let [checked, unchecked] = ["", "swarm.route.monitor: 'false'"].map(|labels| {
        let mut site = Site::with("good:1", labels, "");
        let clock = Arc::clone(&site.terminal.operator.cluster.env.clock);
        let began = site.terminal.complete(async { clock.now() }).unwrap();
        site.succeed("good:2", "");
        site.terminal.complete(async { clock.now().since(began) }).unwrap()
    });
    assert!(checked <= unchecked + Duration::from_secs(1), "{checked:?}, {unchecked:?}");
}

#[test]
fn a_new_leader_keeps_an_alarm_and_ends_it() {
    let mut site = Site::with("good:1", "", "");
    site.traffic().is_failing = Some(|_| true);
    site.wait(80);
    site.terminal.act("elect", "");
    site.start_controllers();
    for _ in 0..10 {
        assert!(site.has_alarm());
        site.wait(2);
    }
    site.traffic().is_failing = None;
    site.wait(20);
    assert!(!site.has_alarm());
}

#[test]
fn errors_that_a_deploy_causes_in_the_old_version_do_not_excuse_the_new_one() {
    let mut site = Site::with("good:1", "", "");
    site.traffic().requests = vec![(1, "/"); 20];
    site.has_migration = true;
    site.fail("broken:2", "");
}

#[test]
fn a_new_leader_does_not_pass_a_suspect_version_before_it_has_responses() {
    let mut site = Site::with("good:1", "", "update_config: {failure_action: rollback}");
    site.succeed("broken:2", "--detach");
    site.wait(8);
    site.traffic().requests.clear();
    site.traffic().unreported.clear();
    site.terminal.act("elect", "");
    site.start_controllers();
    site.wait(8);
    site.traffic().requests = vec![(1, "/")];
    site.wait(30);
    assert!(site.output("swarm service ls").contains("good:1"));
}

#[test]
fn an_alarm_names_no_deploy_that_was_undone_before_the_outage() {
    let mut site = Site::with("good:1", "", "");
    site.fail("broken:2", "--atomic");
    site.fail("broken:3", "");
    site.wait(65);
    let status = site.output("swarm status");
    assert!(status.contains("the last deployment before that was 3"), "{status}");
}

#[test]
fn the_verdict_says_that_its_only_request_has_failed() {
    let mut site = Site::with("good:1", "", "");
    site.traffic().requests.clear();
    site.succeed("broken:2", "--detach");
    site.wait(3);
    site.traffic().requests = vec![(1, "/")];
    site.wait(1);
    site.traffic().requests.clear();
    site.wait(30);
    let details = site.output("swarm stack history shop 2");
    assert!(details.contains("with status 5xx, too few to judge it"), "{details}");
}
