//! Renames in a stack's file through the real command line and API: no two services write to one volume, and no service starts
//! empty without a word.

use std::time::Duration;

use crate::pasted_advice::advice_cases::Terminal as _;
use crate::pasted_advice::terminal::SimulatedTerminal;

pub(super) struct Shell(pub(super) SimulatedTerminal);

impl Shell {
    pub(super) fn start() -> Self {
        Self(SimulatedTerminal::start())
    }

    #[track_caller]
    pub(super) fn run(&mut self, line: &str) -> String {
        let (is_ok, output) = self.0.run("", line);
        assert!(is_ok, "{line}: {output}");
        output
    }

    #[track_caller]
    pub(super) fn refusal(&mut self, line: &str) -> String {
        let (is_ok, output) = self.0.run("", line);
        assert!(!is_ok, "{line}: {output}");
        output
    }

    /// Writes a file, and returns the line of a `stack` command for it.
    pub(super) fn line(&mut self, verb: &str, stack: &str, file: &str) -> String {
        self.0.act("file", &format!("stack.yml {file}"));
        format!("swarm stack {verb} --resolve-image never -c \"$PWD\"/stack.yml {stack}")
    }

    /// Plans and deploys a file, and returns both outputs.
    #[track_caller]
    pub(super) fn deploy(&mut self, stack: &str, file: &str) -> [String; 2] {
        let outputs = ["plan", "deploy"].map(|verb| {
            let line = self.line(verb, stack, file);
            self.0.run("", &line)
        });
        self.0.act("wait", "10");
        assert!(outputs.iter().all(|it| it.0), "{outputs:#?}");
        outputs.map(|it| it.1)
    }

    /// Runs a command, and returns whether it has succeeded, its output, and the most containers that have run at one time.
    fn watch(&self, line: &str) -> (bool, String, usize) {
        let (cluster, mut most) = (&self.0.operator.cluster, 0);
        let count = async {
            loop {
                most = most.max(cluster.world().hosts.iter().flat_map(|it| it.running()).count());
                cluster.env.clock.sleep(Duration::from_millis(20)).await;
            }
        };
        let run = async {
            let outcome = self.0.run_concurrently("", line).await;
            cluster.env.clock.sleep(Duration::from_secs(5)).await;
            outcome
        };
        let both = async {
            tokio::select! { biased; outcome = run => outcome, never = count => never }
        };
        let (is_ok, output) = self.0.complete(both).unwrap();
        (is_ok, output, most)
    }

    fn services(&mut self) -> String {
        self.run("swarm service ls --format '{{.Name}}={{.Replicas}}'").trim().to_owned()
    }
}

/// The settings of a service whose data must have one writer, after its image.
const EXCLUSIVE: [(&str, &str); 4] = [
    ("app", "volumes: ['data:/data']"),
    ("app", "volumes: ['data:/data'], deploy: {update_config: {order: start-first}}"),
    ("app", "volumes: ['/srv/app:/data'], deploy: {labels: {swarm.once: 'true'}}"),
    ("postgres", "volumes: ['/srv/db:/var/lib/postgresql/data']"),
];

fn file(service: &str, (image, settings): (&str, &str)) -> String {
    format!("{{services: {{{service}: {{image: '{image}', {settings}}}}}, volumes: {{data: }}}}")
}

#[test]
fn a_renamed_service_never_runs_beside_its_old_self() {
    for (kind, new) in EXCLUSIVE.into_iter().zip(["a", "z", "a", "z"]) {
        let mut shell = Shell::start();
        shell.deploy("shop", &file("db", kind));
        for verb in ["plan", "deploy", "deploy -d", "deploy --atomic"] {
            let line = shell.line(verb, "shop", &file(new, kind));
            let refusal = shell.refusal(&line);
            assert!(refusal.contains("beside shop_db") && refusal.contains("--prune"), "{refusal}");
        }
        assert_eq!(shell.services(), "shop_db=1/1");
        let renamed = shell.line("deploy --prune", "shop", &file(new, kind));
        for (line, service) in [(&*renamed, new), ("swarm stack rollback --yes --to 1 shop", "db")]
        {
            let (is_ok, output, most) = shell.watch(line);
            assert_eq!((is_ok, most), (true, 1), "{kind:?} {line}: {output}");
            assert!(!output.contains("starts empty"), "{output}");
            assert_eq!(shell.services(), format!("shop_{service}=1/1"));
        }
    }
}

#[test]
fn the_rollback_of_a_failed_rename_stops_the_new_service_first() {
    let mut shell = Shell::start();
    shell.deploy("shop", &file("db", EXCLUSIVE[0]));
    let failing = format!(
        "{{services: {{store: {{image: app, {}}}, web: {{image: crash}}}}, volumes: {{data: }}}}",
        EXCLUSIVE[0].1
    );
    let line = shell.line("deploy --prune --atomic --timeout 30s", "shop", &failing);
    let (is_ok, output, most) = shell.watch(&line);
    assert_eq!((is_ok, most), (false, 1), "{output}");
    assert_eq!(shell.services(), "shop_db=1/1");
}

#[test]
fn services_that_may_share_data_are_not_refused() {
    for (old, new) in [
        ("volumes: ['data:/data']", "volumes: ['data:/data:ro']"),
        ("volumes: ['data:/data:ro']", "volumes: ['data:/data']"),
        ("volumes: ['data:/var/cache']", "volumes: ['data:/var/cache']"),
        ("volumes: ['/srv:/srv']", "volumes: ['/srv:/srv']"),
        (
            "volumes: ['data:/data']",
            "volumes: ['data:/data'], deploy: {labels: {swarm.data: shared}}",
        ),
        ("volumes: ['data:/data'], deploy: {mode: replicated-job}", "volumes: ['data:/data']"),
    ] {
        let mut shell = Shell::start();
        shell.deploy("shop", &file("old", ("app", old)));
        shell.deploy("shop", &file("new", ("app", new)));
    }
}

#[test]
fn the_dashboard_refuses_a_renamed_service_and_offers_to_remove_the_old_one() {
    let mut shell = Shell::start();
    shell.deploy("shop", &file("db", EXCLUSIVE[0]));
    shell.line("plan", "shop", &file("store", EXCLUSIVE[0]));
    shell.0.act("edit", "shop stack.yml");
    shell.0.act("shell", "on");
    let plan = shell.run("cat plan.json");
    assert!(plan.contains("beside shop_db") && plan.contains(r#""Orphans":["shop_db"]"#), "{plan}");
}

fn with_volume(service: &str, volume: &str, definition: &str) -> String {
    format!(
        "{{services: {{{service}: {{image: app, volumes: ['{volume}:/data']}}}}, volumes: {{{volume}: {{{definition}}}}}}}"
    )
}

/// Each rename is of the stack, the service and the volume, after a command that may remove the old stack.
#[test]
fn after_any_rename_the_plan_names_the_data_and_its_advice_keeps_it() {
    let names = [("store", "db", "data"), ("shop", "db", "files"), ("shop", "sql", "files")];
    for (stack, service, volume) in names {
        for (is_removed, is_deployed) in
            [(false, false), (true, false), (false, true), (true, true)]
        {
            let mut shell = Shell::start();
            shell.deploy("shop", &with_volume("db", "data", ""));
            if is_removed {
                shell.run("swarm stack rm shop");
                shell.0.act("wait", "10");
            }
            let renamed = with_volume(service, volume, "");
            let plan = shell.line("plan", stack, &renamed);
            let outputs = match is_deployed {
                true => shell.deploy(stack, &renamed).to_vec(),
                false => vec![shell.run(&plan)],
            };
            for output in &outputs {
                let fact = format!(
                    "volume {stack}_{volume} starts empty, and the data of shop_db is in volume shop_data"
                );
                assert_eq!(output.matches(&fact).count(), 1, "{output}");
            }
            let mut advice =
                outputs[0].lines().find(|it| it.contains("starts empty")).unwrap().rsplit('`');
            let definition = advice.nth(1).unwrap();
            advice.nth(1).into_iter().for_each(|command| drop(shell.run(command)));
            let line =
                shell.line("deploy --prune", stack, &with_volume(service, volume, definition));
            let output = shell.run(&line);
            assert!(!output.contains("starts empty") && !output.contains("both write"), "{output}");
            let volumes = shell.run("swarm volume ls");
            let kept = volumes.lines().find(|it| it.contains("shop_data")).unwrap();
            assert!(
                kept.contains(&format!("{stack}_{service}.1")) && kept.contains("in use"),
                "{volumes}"
            );
        }
    }
}

#[test]
fn a_renamed_stack_that_names_its_volume_is_warned_of_the_second_writer() {
    let (mut shell, file) = (Shell::start(), with_volume("db", "data", "name: data"));
    shell.deploy("shop", &file);
    for output in shell.deploy("store", &file) {
        assert!(output.contains("store_db and shop_db both write to volume data"), "{output}");
    }
}

#[test]
fn other_new_volumes_and_other_accounts_get_no_warning() {
    let mut shell = Shell::start();
    let two = "{services: {a: {image: app, volumes: ['a:/data']}, b: {image: app, volumes: ['b:/data']}}, volumes: {a: , b: }}";
    let mut outputs = [shell.deploy("shop", two), shell.deploy("shop", two)].concat();
    outputs.extend(shell.deploy("blog", &two.replace("image: app", "image: other")));
    shell.0.act("account", "ci");
    shell.run("swarm grant ci deployer --stack team");
    let line = shell.line("deploy", "team", two);
    let (is_ok, output) = shell.0.run("ci", &line);
    assert!(is_ok, "{output}");
    outputs.push(output);
    assert!(!outputs.concat().contains("starts empty"), "{outputs:#?}");
}
