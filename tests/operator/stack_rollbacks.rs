//! Rollbacks of stacks through the real command line and API: their order, what they leave, and the authors in the history.

use crate::pasted_advice::advice_cases::Terminal as _;
use crate::pasted_advice::terminal::SimulatedTerminal;

/// The settings of a service that can have a canary.
const SPLIT: &str = "deploy: {labels: {swarm.traffic.http: '80'}}";

struct Shop(SimulatedTerminal);

impl Shop {
    /// Deploys the first version, whether or not it works.
    fn with(services: &str) -> Self {
        let mut shop = Self(SimulatedTerminal::start());
        shop.deploy(services, "--timeout 60s");
        shop
    }

    fn deploy(&mut self, services: &str, flags: &str) -> String {
        self.deploy_file(&format!("services: {{{services}}}"), flags)
    }

    fn deploy_file(&mut self, text: &str, flags: &str) -> String {
        self.0.act("file", &format!("shop.yml {text}"));
        let line =
            format!("swarm stack deploy --resolve-image never -c \"$PWD\"/shop.yml {flags} shop");
        self.0.run("", &line).1
    }

    /// Deploys a version that fails, and returns the output from the beginning of its rollback.
    fn fail(&mut self, services: &str, flags: &str) -> String {
        let output = self.deploy(services, &format!("--atomic --timeout 60s {flags}"));
        output[output.find("Rolling back").expect(&output)..].to_owned()
    }

    fn run(&mut self, user: &str, line: &str) -> String {
        let (is_ok, output) = self.0.run(user, line);
        assert!(is_ok, "{line}: {output}");
        output
    }

    fn images(&mut self) -> String {
        let listed = self.run("", "swarm service ls --format '{{.Name}}={{.Image}}'");
        listed.split_whitespace().collect::<Vec<_>>().join(" ").replace("shop_", "")
    }

    /// Returns the authors of the history's entries, once the leader has recorded all changes.
    fn authors(&mut self) -> Vec<String> {
        self.0.act("wait", "30");
        let history = self.run("", "swarm stack history --format '{{.Author}}' shop");
        history.lines().map(str::to_owned).collect()
    }
}

#[track_caller]
fn assert_in_order(output: &str, texts: &[&str]) {
    let mut rest = output;
    for text in texts {
        rest = rest
            .split_once(text)
            .unwrap_or_else(|| panic!("{text} is missing or early: {output}"))
            .1;
    }
}

/// The names are in the opposite order of the dependencies.
fn three_tiers(app: &str, migrate: &str, store: &str) -> String {
    format!(
        "app: {{image: '{app}', depends_on: {{migrate: {{condition: service_completed_successfully}}}}}}, \
         migrate: {{image: '{migrate}', deploy: {{mode: replicated-job}}, depends_on: {{store: {{condition: service_healthy}}}}}}, \
         store: {{image: '{store}'}}"
    )
}

#[test]
fn an_atomic_rollback_waits_for_dependencies_as_the_deployment_did() {
    let mut shop = Shop::with(&three_tiers("app:1", "migrate:1", "store:1"));
    let output = shop.fail(&three_tiers("unready", "migrate:2", "store:2"), "");
    let expected = [
        "Rolling back service shop_store",
        "shop_store: 1 out of 1 tasks, done",
        "Rolling back service shop_migrate",
        "shop_migrate: 1 out of 1 tasks, done",
        "Rolling back service shop_app",
    ];
    assert_in_order(&output, &expected);
    assert_eq!(shop.images(), "app=app:1 migrate=migrate:1 store=store:1");
    // The finished rollback of a dependency does not fail the next deployment.
    shop.deploy(&three_tiers("app:3", "migrate:3", "store:1"), "");
    assert_eq!(shop.images(), "app=app:3 migrate=migrate:3 store=store:1");
}

#[test]
fn a_rollback_by_hand_waits_for_dependencies() {
    let file = |tag: u32| {
        format!(
            "app: {{image: 'app:{tag}', depends_on: {{store: {{condition: service_healthy}}}}}}, store: {{image: 'store:{tag}'}}"
        )
    };
    for (flags, verb) in [("", "Rolling back"), ("--to 1", "Updating")] {
        let mut shop = Shop::with(&file(1));
        shop.deploy(&file(2), "");
        let output = shop.run("", &format!("swarm stack rollback {flags} shop"));
        let [store, app] = ["store", "app"].map(|it| format!("{verb} service shop_{it}"));
        assert_in_order(&output, &[&store, "shop_store: 1 out of 1 tasks, done", &app]);
    }
}

#[test]
fn a_dependency_that_does_not_return_leaves_no_service_in_the_failed_version() {
    let file = |app: &str, store: &str| {
        format!(
            "app: {{image: '{app}', depends_on: {{store: {{condition: service_healthy}}}}}}, store: {{image: '{store}'}}"
        )
    };
    let mut shop = Shop::with("app: {image: 'app:1'}, store: {image: 'crash:1'}");
    shop.deploy(&file("app:1", "store:1"), "");
    shop.run("", "swarm service update -d --no-resolve-image --image crash:2 shop_store");
    shop.deploy(&file("app:2", "store:2"), "");
    let (is_ok, output) = shop.0.run("", "swarm stack rollback --to 3 shop");
    assert!(!is_ok, "{output}");
    assert_eq!(shop.images(), "app=app:1 store=crash:2");
}

#[test]
fn an_atomic_rollback_leaves_what_was_there_before() {
    let job = "once: {image: 'once:1', deploy: {mode: replicated-job}}";
    let mut shop = Shop::with(&format!(
        "web: {{image: 'web:1', {SPLIT}}}, old: {{image: 'old:1'}}, broken: {{image: 'crash:1'}}, {job}"
    ));
    shop.run(
        "",
        "swarm service update -d --no-resolve-image --canary 50% --image web:next shop_web",
    );
    let (before, web) = (shop.images(), format!("web: {{image: 'web:2', {SPLIT}}}"));
    let job = shop.run("", "swarm service ps -q shop_once");
    let output = shop
        .fail(&format!("{web}, new: {{image: unready}}, broken: {{image: 'crash:2'}}"), "--prune");
    assert_eq!(shop.images(), before, "{output}");
    assert_eq!(shop.run("", "swarm service ps -q shop_once"), job);
    shop.deploy(&web, "--atomic --prune");
    assert_eq!(shop.images(), "web=web:2 web-canary=web:next");
}

#[test]
fn a_rollback_by_hand_removes_only_a_canary_that_came_later() {
    let file =
        |tag: u32| ["a", "b"].map(|it| format!("{it}: {{image: 'app:{tag}', {SPLIT}}}")).join(", ");
    for flags in ["", "--to 2"] {
        let mut shop = Shop::with(&file(1));
        shop.run(
            "",
            "swarm service update --no-resolve-image --canary 50% --image app:next shop_a",
        );
        for tag in [2, 3] {
            shop.deploy(&file(tag), "");
        }
        shop.run(
            "",
            "swarm service update --no-resolve-image --canary 50% --image app:next shop_b",
        );
        shop.run("", &format!("swarm stack rollback --yes {flags} shop"));
        assert_eq!(shop.images(), "a=app:2 a-canary=app:next b=app:2");
    }
}

#[test]
fn the_rollback_of_a_removal_does_not_undo_the_deployment_before_it() {
    let mut shop = Shop::with("a: {image: 'app:1'}, b: {image: 'app:1'}");
    shop.deploy("a: {image: 'app:1'}, b: {image: 'app:1'}, c: {image: 'app:1'}", "");
    shop.deploy("a: {image: 'app:1'}, c: {image: 'app:1'}", "--prune");
    shop.run("", "swarm stack rollback --yes shop");
    assert_eq!(shop.images(), "a=app:1 b=app:1 c=app:1");
}

#[test]
fn the_history_names_who_or_what_has_changed_a_stack_without_a_deployment() {
    let mut shop = Shop::with(
        "web: {image: 'web:1', deploy: {update_config: {failure_action: rollback}}}, db: {image: 'db:1'}",
    );
    let deployer = shop.authors().remove(0);
    for name in ["anna", "bob"] {
        shop.0.act("account", name);
        shop.run("", &format!("swarm grant {name} admin"));
    }
    shop.run("anna", "swarm service update -d --no-resolve-image --image web:2 shop_web");
    shop.run("bob", "swarm service update -d --no-resolve-image --image db:2 shop_db");
    shop.authors();
    shop.run("bob", "swarm service rm shop_db");
    shop.authors();
    shop.run("anna", "swarm service update -d --no-resolve-image --constraint-add node.labels.late==yes --image crash shop_web");
    shop.authors();
    shop.run("bob", "swarm node update --label-add late=yes n2");
    shop.authors();
    assert_eq!(shop.authors(), [&deployer, "anna, bob", "bob", "anna", "update policy"]);
}

#[test]
fn an_atomic_rollback_leaves_an_older_hook() {
    let manifests = |image: &str| {
        format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: web}}\nspec: {{containers: [{{name: web, image: '{image}'}}]}}\n---\n\
             {{apiVersion: batch/v1, kind: Job, metadata: {{name: hook, annotations: {{helm.sh/hook: 'pre-install,pre-upgrade'}}}}, \
             spec: {{template: {{spec: {{restartPolicy: Never, containers: [{{name: hook, image: 'hook:1'}}]}}}}}}}}"
        )
    };
    let mut shop = Shop(SimulatedTerminal::start());
    for image in ["web:1", "unready"] {
        let output = shop.deploy_file(&manifests(image), "--atomic --timeout 60s");
        assert_eq!(shop.images(), "hook=hook:1 web=web:1", "{output}");
    }
}

#[test]
fn a_condition_is_a_change_of_its_own_and_is_exported() {
    let file = |condition: &str| {
        format!(
            "app: {{image: 'app:1', depends_on: {{store: {{condition: {condition}}}}}}}, store: {{image: 'store:1'}}"
        )
    };
    let mut shop = Shop::with(&file("service_started"));
    let output = shop.deploy(&file("service_healthy"), "");
    assert!(output.contains("Updating service shop_app"), "{output}");
    for services in [file("service_healthy"), three_tiers("app:1", "migrate:1", "store:1")] {
        shop.deploy(&services, "");
        let exported = shop.run("", "swarm stack export shop");
        let exported = exported.split("The images of").next().unwrap();
        let output = shop.deploy_file(exported, "");
        assert!(output.contains("is up to date"), "{exported}{output}");
    }
}
