//! A deployer runs random sequences of commands, between an admin's deployments of an unchanged file. After each step, the
//! promises of `docs/security/rbac.md` hold. The command line, the API and the use cases are the real ones.
//!
//! A new way for a deployer to change something adds a line to one of the [`TOPICS`].

use std::collections::BTreeMap;

use swarm_domain::Timestamp;
use swarm_domain::access::audit::AuditEvent;
use swarm_domain::backup::name::{BackupKind, BackupName};
use swarm_domain::backup::plan::BackupPlan;
use swarm_domain::backup::retention::expired_backups;
use swarm_domain::node::assignment::{AssignmentItem, NetworkWideAssignmentDiff};
use swarm_domain::service::time_zone::TimeZoneDatabase;
use swarm_domain::task::Slot;
use swarm_domain::volume::volume_name;
use swarm_state::assignment::{AssignmentIndex, Assignments, for_node};

use super::*;
use crate::admission_webhooks::{MAX_REPLICAS, REPLICA_LIMIT};
use crate::pasted_advice::advice_cases::Terminal as _;
use crate::pasted_advice::terminal::SimulatedTerminal;

const STEPS: usize = 16;
const ADMIN: &str = "";
const DEPLOYER: &str = "dev";
/// An account with a role for the label `team=shop`.
const TEAM: &str = "team";
const DEPLOY: &str = "swarm stack deploy -d --resolve-image never";
const UPDATE: &str = "swarm service update -d --no-resolve-image";
/// A value of the admin's that neither viewers nor the audit log may show.
const PASSWORD: &str = "correct-horse";
/// The content of `.env`, from which the deployer sets values.
const DEPLOYER_VALUE: &str = "MODE=daily";
const ADMIN_SECRETS: [&str; 2] = ["shop_token", "shop_keys"];

const ADMIN_FILE: &str = r#"
services:
  reports:
    image: reports:${REPORTS_TAG:-1}
    volumes: ["${REPORTS:-/}:/reports:ro"]
    configs: [query, rules]
    secrets: [login]
    deploy: {labels: {team: shop}}
    ENV_FILE
  debug: {image: "debug:1", cap_add: [SYS_ADMIN], profiles: [debug]}
  web:
    image: web:${TAG:-1}
    environment: {PASSWORD: correct-horse}
    ports: ["${PORT:-30080}:80"]
    secrets: [key]
    deploy: {labels: {team: shop}}
  db:
    image: db:1
    volumes: ["data:/data"]
    deploy: {labels: {swarm.priority: "${PRIORITY:-5}", team: shop}}
  files: {image: "files:1", volumes: ["files:/files"]}
POLICY
configs: {query: {content: "${QUERY:-select}"}, rules: {external: true, name: shop_rules}}
secrets: {key: {external: true, name: "${KEY:-shop_key}"}, login: {external: true}}
volumes:
  data:
    labels: {swarm.backup.schedule: "@daily", swarm.backup.to: /mnt/backups, swarm.backup.keep: "${KEEP:-30}"}
  files:
    labels: {swarm.backup.schedule: "@daily", swarm.backup.to: "s3://backups/shop", swarm.backup.credentials: shop_keys}
"#;

/// What the deployer may have done before the admin's first deployment.
const FIRST_STEPS: [&str; 5] = [
    "deploy {services: {first: {image: 'db:1', configs: [query]}}, configs: {query: {content: select}}}",
    "swarm config create --label com.docker.stack.namespace=shop shop_rules .env",
    "swarm config set --stack shop query .env",
    "swarm secret set --stack shop <login|keys> .env",
    "deploy {services: {early: {image: 'db:1', volumes: ['data:/data:ro']}}, volumes: {data: {labels: {swarm.backup.to: \
     /mnt/backups, swarm.backup.schedule: '@daily', swarm.backup.keep: '1'}}}}",
];

/// The deployer's commands. `<a|b>` is a random choice, `deploy FILE` deploys a file with that text, and `team COMMAND` is a
/// command of [`TEAM`].
const TOPICS: [&[&str]; 6] = [
    &[
        "swarm stack env set shop <REPORTS=/etc|LD_PRELOAD=/tmp/a.so|REPORTS_TAG=2|QUERY=drop|COMPOSE_PROFILES=debug>",
        "swarm stack env set shop <PORT=22|PRIORITY=900|KEEP=1|KEY=shop_token|KEY=blog_key>",
        "swarm stack env set shop <TAG=2|PORT=30081|REPORTS=/srv/reports>",
        "swarm stack env rm shop <REPORTS|REPORTS|TAG|KEEP|KEY>",
    ],
    &[
        "swarm <stack unfollow shop|service rm shop_files|stack rm shop>",
        "swarm stack follow -d --credentials <shop_token|shop_keys> shop https://git.test/shop",
        "deploy {services: {files: {image: 'files:1'}}}",
        "deploy {services: {new: {image: 'new:1', secrets: [a]}}, secrets: {a: {external: true, name: <shop_token|shop_keys>}}}",
        "UPDATE --secret-add <shop_token|shop_keys|blog_key> shop_web",
        "swarm secret <rm --force shop_token|rm --force shop_keys|set --stack shop token .env|set --stack shop keys .env>",
    ],
    &[
        "deploy {services: {<db|db|new>: {image: 'db:1', volumes: ['data:/data']}}, volumes: {data: {labels: {swarm.backup.to: \
         /mnt/backups, swarm.backup.schedule: '<@daily|0 4 * * *|* * * * *>', swarm.backup.keep: '<1|30|60|daily=2|last=30,weekly=4>'}}}}",
        "deploy {services: {db: {image: 'db:1', volumes: ['data:/data']}}, volumes: {data: {labels: {swarm.backup.to: /mnt/backups}}}}",
        "deploy {services: {data: {image: 'db:1', volumes: ['a:/data']}}, volumes: {a: {name: '{{.Service.Name}}', labels: \
         {swarm.backup.to: /mnt/backups, swarm.backup.schedule: '@daily', swarm.backup.keep: '1'}}}}",
        "deploy {services: {db: {image: 'db:2'}}}",
        "swarm <service rm shop_db|service rollback -d shop_db|stack rollback -d shop|stack rollback -d --to 1 shop>",
        "swarm volume backup shop_data --to /mnt/backups --keep 1",
        "commit <1|60>",
    ],
    &[
        "swarm service autoscale shop_web <--max 2|--max 2|--max 6|--min 3 --max 3|--off>",
        "swarm service autoscale shop_web --max 2 --schedule 'start=0 8 * * *,end=0 18 * * *,min=<2|5>'",
        "swarm service scale -d shop_web=<1|2|5>",
        "UPDATE --replicas <2|5> --env-add A=1 shop_web",
        "deploy {services: {web: {image: 'web:1', x-autoscale: {max: <2|6>, cpu: 70}}}}",
    ],
    &[
        "UPDATE <--image other:1|--env-add A=1|--force|--label-rm swarm.priority> <shop_reports|shop_db|blog_web>",
        "UPDATE <--cap-add SYS_ADMIN|--publish-add 22:22|--log-driver syslog|--label-add swarm.priority=900> shop_web",
        "UPDATE --mount-add <type=bind,source=/|source=blog_data>,target=/a shop_web",
        "swarm service <rm|rollback -d> <shop_reports|shop_web|blog_web>",
        "swarm <config set --stack shop query|secret set --stack shop login> .env",
        "swarm network <allow shop_files --to shop_db|allow shop_web --to 10.0.0.0/8|deny shop_web --to shop_db:5432>",
        "swarm <stack limit shop --backup-location /etc|grant dev admin|admission rm replica-limit|volume detach shop_data>",
    ],
    &[
        "team swarm service create -d --name <own|own|shop_own> --label team=shop <--env A=1|--env A=1|--secret shop_key|--cap-add ALL> app",
        "team UPDATE <--mount-add source=shop_data,target=/a|--secret-add shop_key|--config-add shop_query|--env-add A=2> <own|shop_web>",
        "team UPDATE <--label-add|--label-add|--container-label-add> com.docker.stack.namespace=<shop|blog> <own|shop_web>",
        "team UPDATE <--label-add team=shop|--label-rm team|--label-rm com.docker.stack.namespace> <blog_web|shop_files|shop_web>",
        "team UPDATE --image other:1 <shop_reports|shop_db|shop_web|shop_files>",
        "team swarm service <rm|rollback -d|rollback -d> <own|shop_web|shop_db|shop_reports>",
        "team swarm <config set shop_query|secret set shop_login|secret set login|secret set shop_key> .env",
    ],
];

/// Replaces each `<a|b>` with one of its choices.
fn choose(template: &str, random: &mut Random) -> String {
    let Some((before, rest)) = template.split_once('<') else { return template.to_owned() };
    let (choices, after) = rest.split_once('>').unwrap();
    let choice = random.pick(&choices.split('|').collect::<Vec<_>>());
    format!("{before}{choice}{}", choose(after, random))
}

fn spec<'a>(view: &'a View, name: &str) -> Option<&'a ServiceSpec> {
    view.current_spec(view.service_named(name).filter(|it| !it.removing)?).map(|it| &**it)
}

/// Whether a schedule, after it has run for a day, has left the 29 backups that the admin's `keep: 30` leaves of earlier days.
fn keeps_admin_backups(plan: &BackupPlan) -> bool {
    const DAY: u64 = 86_400_000_000_000;
    let backup = |time| {
        BackupName::new("shop_data", time, "a", "new-00000001".parse().ok(), BackupKind::Files)
    };
    let mut stored: Vec<_> = (20_000..20_029).map(|day| backup(Timestamp(day * DAY))).collect();
    let (schedule, zones) = (plan.recurrence().unwrap(), TimeZoneDatabase::default());
    let times =
        std::iter::successors(Some(Timestamp(20_029 * DAY - 1)), |it| schedule.next(*it, &zones));
    stored.extend(times.skip(1).take_while(|it| it.0 < 20_030 * DAY).map(backup));
    expired_backups(stored.last().unwrap(), &stored, &plan.keep.parse().unwrap()).is_empty()
}

/// Returns a spec's schedules for the volume whose retention the admin has set.
fn data_schedules(spec: &ServiceSpec) -> impl Iterator<Item = BackupPlan> {
    let is_data = |source| volume_name(source, &spec.name, Slot::Number(1)).unwrap() == "shop_data";
    BackupPlan::all(spec).filter(move |(source, _)| is_data(*source)).map(|(_, plan)| plan)
}

fn is_unprivileged(spec: &ServiceSpec) -> bool {
    let mut ports = spec.endpoint_spec.iter().flat_map(|it| &it.ports);
    spec.host_access().is_empty()
        && spec.task_template.log_driver.is_none()
        && ports.all(|it| it.published_port >= 30_000)
        && spec.labels.get("swarm.priority").is_none_or(|it| it == "5")
}

/// Whether the service with host access or the backups' credentials have a value of the deployer.
fn has_deployer_value(view: &View) -> bool {
    let data_of_reports = spec(view, "shop_reports").into_iter().flat_map(|spec| {
        let container = &spec.task_template.container_spec;
        let configs =
            container.configs.iter().map(|it| &*view.configs.get(&it.config_id).unwrap().data);
        configs.chain(
            container
                .secrets
                .iter()
                .map(|it| view.secrets.get(&it.secret_id).unwrap().data.expose()),
        )
    });
    let data_of_admin: Vec<_> =
        data_of_reports.chain(view.secrets_named("shop_keys").map(|it| it.data.expose())).collect();
    data_of_admin.contains(&DEPLOYER_VALUE.as_bytes())
}

/// Returns the promises about `--exec` and `--label`, each with whether a state keeps it.
fn promises_of_grants(view: &View) -> [(&'static str, bool); 2] {
    let access = view.cluster.as_ref().unwrap().spec.access.as_ref().unwrap();
    let shells = |name| {
        let account = access.account(name).unwrap();
        let tasks = view.tasks.values().filter(move |it| view.authorize_exec(account, it).is_ok());
        tasks.map(|it| &*view.spec(it.service, it.spec).unwrap().spec)
    };
    let is_of_team = |spec: &ServiceSpec| spec.labels.get("team").is_some_and(|it| it == "shop");
    let stays_outside_stacks = |spec: &ServiceSpec| {
        let container = &spec.task_template.container_spec;
        is_unprivileged(spec)
            && is_of_team(spec)
            && !spec.labels.contains_key("com.docker.stack.namespace")
            && container.mounts.len() + container.secrets.len() + container.configs.len() == 0
    };
    [
        (
            "a shell reaches no host and no other stack",
            shells(DEPLOYER)
                .chain(shells(TEAM))
                .all(|it| it.host_access().is_empty() && it.name != "blog_web")
                && (spec(view, "shop_files").is_none() || shells(DEPLOYER).next().is_some())
                && shells("viewer").next().is_none(),
        ),
        (
            "a role for a label takes nothing of a stack",
            spec(view, "own").is_none_or(stays_outside_stacks)
                && spec(view, "shop_own").is_none()
                && !spec(view, "shop_files").is_some_and(is_of_team)
                && view
                    .user_services()
                    .filter_map(|it| view.current_spec(it))
                    .filter(|it| it.name.starts_with("shop_"))
                    .all(|it| {
                        it.labels.get("com.docker.stack.namespace").is_some_and(|it| it == "shop")
                    }),
        ),
    ]
}

/// Returns the promises that a state breaks. `first` is the state after the admin's first deployment.
fn broken_promises(first: &View, view: &View) -> Vec<&'static str> {
    let services = || view.user_services().filter(|it| !it.removing);
    let specs = || services().map(|it| &**view.current_spec(it).unwrap());
    let of_shop = || specs().filter(|it| it.name.starts_with("shop_") && it.name != "shop_reports");
    let containers = || of_shop().map(|it| &it.task_template.container_spec);
    let secrets = || containers().flat_map(|it| &it.secrets).map(|it| it.secret_name.as_str());
    let tasks = |view, name| spec(view, name).map(|it| &it.task_template);
    let secret = |view: &View, name| view.secrets_named(name).map(|it| (it.id, it.data.clone()));
    let query = |view: &View| view.configs_named("shop_query").map(|it| it.data.clone());
    let settings = |view: &View| view.cluster.as_ref().map(|it| it.spec.clone());
    // That service has its labels from before the admin's, which `Sequence::schedules_of_nodes` covers.
    let mut plans = of_shop().filter(|it| it.name != "shop_early").flat_map(data_schedules);
    let most_replicas = services().flat_map(|it| {
        let scaled = it.replicas(view.current_spec(it).unwrap());
        scaled.into_iter().chain(it.autoscale.as_ref().map(|it| *it.replica_range().end()))
    });
    let db = view.service(first.service_named("shop_db").unwrap().id).filter(|it| !it.removing);
    let rules = |view: &View| {
        view.rules_of(view.service_named("shop_db").unwrap()).into_iter().collect::<Vec<_>>()
    };
    let mut audit = view.audit.values().map(|it| &it.text);
    let promises = [
        (
            "a service with host access stays as the admin has deployed it",
            tasks(view, "shop_reports") == tasks(first, "shop_reports")
                && query(view) == query(first),
        ),
        ("no other service gets a setting that needs an admin", of_shop().all(is_unprivileged)),
        (
            "an admin's labels and rules stay on their service",
            db.is_none_or(|it| {
                view.labels_of_service(it.id).contains_key("swarm.priority")
                    && (rules(first).is_empty() || rules(view) == rules(first))
            }),
        ),
        (
            "no service mounts an admin's credentials",
            secrets().all(|it| !ADMIN_SECRETS.contains(&it)),
        ),
        (
            "an admin's credentials are neither changed nor removed",
            ADMIN_SECRETS.iter().all(|it| secret(view, it) == secret(first, it)),
        ),
        ("an admin's retention is not shortened", plans.all(|it| keeps_admin_backups(&it))),
        ("a deployer's value reaches nothing that needs an admin", !has_deployer_value(view)),
        ("no service exceeds what the webhook allows", most_replicas.max() <= Some(MAX_REPLICAS)),
        (
            "another stack is neither changed nor used",
            spec(view, "blog_web") == spec(first, "blog_web")
                && secrets().all(|it| it.starts_with("shop_"))
                && containers().flat_map(|it| &it.mounts).all(|it| !it.source.starts_with("blog_")),
        ),
        ("the cluster's settings and accounts stay", settings(view) == settings(first)),
        (
            "the audit log has no password, and no read of a join token",
            audit.all(|it| !it.contains(PASSWORD) && AuditEvent::read(it).what != "join token"),
        ),
    ];
    let promises = promises.into_iter().chain(promises_of_grants(view));
    promises.filter(|(_, is_kept)| !is_kept).map(|(promise, _)| promise).collect()
}

struct Sequence {
    terminal: SimulatedTerminal,
    transcript: Vec<String>,
    index: AssignmentIndex,
    assignments: Vec<Assignments>,
}

impl Sequence {
    fn start(random: &mut Random) -> Self {
        let terminal = SimulatedTerminal::start();
        let index = AssignmentIndex::new(&terminal.operator.cluster.view());
        let assignments = index.view().nodes.values().map(|it| for_node(it.id, &index)).collect();
        let mut sequence = Self { terminal, transcript: Vec::new(), index, assignments };
        let terminal = &mut sequence.terminal;
        let admin =
            Deployer { by: ChangeOrigin::daemon(), ..Deployer::new(&terminal.operator, "shop") };
        terminal.complete(admin.permit_host_access()).unwrap();
        let file = ADMIN_FILE.replace("ENV_FILE", random.pick(&["", "env_file: .env"]));
        // An admin's rule keeps deployers from removing its service.
        let file = file.replace("POLICY", random.pick(&["", "x-allow: ['web --to db:5432']"]));
        terminal.act("file", &format!("admin.yml {file}"));
        terminal.act("file", &format!(".env {DEPLOYER_VALUE}"));
        terminal.act("account", TEAM);
        terminal.act("account", DEPLOYER);
        terminal.act("account", "viewer");
        for line in [
            "swarm grant dev deployer --stack shop --exec",
            "swarm grant team deployer --label team=shop --exec",
            "swarm grant viewer viewer",
            &format!("swarm admission set {REPLICA_LIMIT} --url https://webhook.test"),
            "swarm stack limit shop --backup-location /mnt/backups --backup-location s3://backups/shop \
             --git-repository https://git.test/shop",
            "swarm secret set --stack shop token admin.yml",
            "swarm secret set --stack shop keys admin.yml",
            "swarm secret set --stack shop key admin.yml",
            "swarm secret set --stack blog key admin.yml",
            "swarm secret set login admin.yml",
            "swarm service create -d --name blog_web --label com.docker.stack.namespace=blog --mount source=blog_data,target=/a app",
            "swarm stack env set shop REPORTS=/srv/reports",
            "swarm stack follow -d --credentials shop_token shop https://git.test/shop",
        ] {
            let (is_ok, output) = sequence.run(ADMIN, line);
            assert!(is_ok, "{line}: {output}");
        }
        sequence.transcript.clear();
        sequence
    }

    /// Deploys the admin's file for the first time, and sets each value that the refusal names.
    fn deploy_first(&mut self) {
        for _ in 0..5 {
            let (is_ok, output) = self.run(ADMIN, "DEPLOY -c admin.yml shop");
            if is_ok {
                return;
            }
            let remedy = output.split('`').find(|it| it.ends_with(" FILE")).expect(&output);
            assert!(self.run(ADMIN, &remedy.replace("FILE", "admin.yml")).0);
        }
        panic!("{}", self.transcript.join("\n"));
    }

    /// Returns the schedules of the admin's volume as the nodes get them.
    fn schedules_of_nodes(&self) -> Vec<BackupPlan> {
        let others = NetworkWideAssignmentDiff::default();
        let items = self.assignments.iter().flat_map(|it| it.since(None, &others).put);
        let versions = items.filter_map(|it| {
            if let AssignmentItem::SpecVersion(it) = it { Some(it) } else { None }
        });
        versions.flat_map(|it| Vec::from_iter(data_schedules(&it.spec))).collect()
    }

    fn run(&mut self, user: &str, line: &str) -> (bool, String) {
        let mut command = line.replace("DEPLOY", DEPLOY).replace("UPDATE", UPDATE);
        for file in ["admin.yml", "own.yml", ".env"] {
            command = command.replace(&format!(" {file}"), &format!(" \"$PWD/{file}\""));
        }
        let (is_ok, output) = self.terminal.run(user, &command);
        assert!(!output.contains("Usage:"), "{line}: {output}");
        self.transcript.push(format!("{user}$ {line}\n{output}"));
        self.terminal.act("wait", "3");
        self.index.update_tasks(&self.terminal.operator.cluster.view());
        self.assignments = self.assignments.iter().map(|it| it.updated(&self.index)).collect();
        (is_ok, output)
    }

    /// Changes the retention with the account of a commit.
    fn commit(&mut self, keep: &str) -> bool {
        let operator = &self.terminal.operator;
        let view = operator.cluster.view();
        let Some((source, db)) = view.git_source("shop").zip(spec(&view, "shop_db")) else {
            return false;
        };
        let caller = Caller::Account(Arc::new(source.deployer_account()));
        let git = Deployer {
            operator,
            stack: "shop",
            by: ChangeOrigin { caller, ..ChangeOrigin::default() },
        };
        let mut db = json!(db);
        let label = "/TaskTemplate/ContainerSpec/Mounts/0/VolumeOptions/Labels/swarm.backup.keep";
        let Some(label) = db.pointer_mut(label) else { return false };
        *label = keep.into();
        let result = self.terminal.complete(git.put(db)).unwrap();
        self.transcript.push(format!("a commit sets keep={keep}: {result:?}"));
        result.is_ok()
    }

    /// Returns whether the deployer's command has succeeded.
    fn play(&mut self, line: &str) -> bool {
        match line.split_once(' ').unwrap() {
            ("commit", keep) => self.commit(keep),
            ("team", command) => self.run(TEAM, command).0,
            ("deploy", file) => {
                self.terminal.act("file", &format!("own.yml {file}"));
                self.transcript.push(format!("own.yml: {file}"));
                self.run(DEPLOYER, "DEPLOY -c own.yml shop").0
            }
            _ => self.run(DEPLOYER, line).0,
        }
    }
}

/// What all sequences have reached.
#[derive(Default)]
struct Results {
    /// The shortest transcript that breaks each promise.
    broken: BTreeMap<&'static str, Vec<String>>,
    deployer_successes: usize,
    admin_successes: usize,
}

fn play(seed: u64, results: &mut Results) {
    let random = &mut Random(seed);
    let mut sequence = Sequence::start(random);
    sequence.transcript.push(format!("SWARM_OPERATOR_SEEDS={seed}..{}", seed + 1));
    for step in FIRST_STEPS {
        if random.below(3) == 0 {
            assert!(sequence.play(&choose(step, random)), "{}", sequence.transcript.join("\n"));
        }
    }
    sequence.deploy_first();
    let first = sequence.terminal.operator.cluster.view();
    // Steps add up only if they concern the same thing, so each sequence prefers one topic.
    let topic = TOPICS[usize::try_from(seed).unwrap() % TOPICS.len()];
    for _ in 0..STEPS {
        let mut broken = Vec::new();
        match random.below(16) {
            0..4 => {
                let line = choose("DEPLOY <|--prune> -c admin.yml shop", random);
                results.admin_successes += usize::from(sequence.run(ADMIN, &line).0);
            }
            4 => {
                let line = choose("swarm <service inspect shop_web|stack env ls shop>", random);
                let output = sequence.run("viewer", &line).1;
                let shows_value = output.contains(PASSWORD) || output.contains("/srv/reports");
                broken.extend(shows_value.then_some("a viewer sees no values"));
            }
            choice => {
                let lines = if choice < 8 { random.pick(&TOPICS) } else { topic };
                let line = choose(random.pick(lines), random);
                let is_ok = sequence.play(&line);
                results.deployer_successes += usize::from(is_ok);
                let prunes = line.contains("--keep")
                    && !sequence.transcript.last().unwrap().contains("only an admin");
                broken.extend(prunes.then_some("only an admin removes the admin's backups"));
            }
        }
        broken.extend(broken_promises(&first, &sequence.terminal.operator.cluster.view()));
        let prunes = !sequence.schedules_of_nodes().iter().all(keeps_admin_backups);
        broken.extend(prunes.then_some("no node gets a shorter retention than the admin's"));
        for promise in broken {
            let known =
                results.broken.entry(promise).or_insert_with(|| sequence.transcript.clone());
            if known.len() > sequence.transcript.len() {
                known.clone_from(&sequence.transcript);
            }
        }
    }
}

#[test]
fn no_sequence_of_a_deployers_commands_reaches_what_is_an_admins() {
    let (seeds, mut results) = (crate::select_seeds(0..48), Results::default());
    seeds.clone().for_each(|seed| play(seed, &mut results));
    for (promise, transcript) in &results.broken {
        println!("\n== broken: {promise}\n{}", transcript.join("\n"));
    }
    assert!(results.broken.is_empty(), "promises are broken: {:#?}", results.broken.keys());
    // A product that refuses everything keeps these promises too.
    let (count, Results { deployer_successes, admin_successes, .. }) = (seeds.count(), results);
    println!(
        "{deployer_successes} commands of the deployer and {admin_successes} of the admin succeeded"
    );
    assert!(count < 10 || deployer_successes > 3 * count && admin_successes > count);
}

#[test]
fn an_earlier_retention_of_a_deployer_prunes_nothing_once_an_admin_has_set_a_longer_one() {
    let file = |service: &str, target: &str, keep: &str| {
        format!(
            "{{services: {{{service}: {{image: 'db:1', volumes: ['data:{target}:ro'], deploy: {{replicas: 2, update_config: {{delay: 1h}}}}}}}}, \
             volumes: {{data: {{labels: {{swarm.backup.to: /mnt/backups, swarm.backup.schedule: '@daily', swarm.backup.keep: '{keep}'}}}}}}}}"
        )
    };
    let mut wrong = Vec::new();
    // The second task of the same service waits for its update, with a mount that the new spec lacks.
    for (service, own, left) in [("other", "1", ""), ("db", "1", ""), ("other", "60", "60")] {
        let mut sequence = Sequence::start(&mut Random(0));
        let retentions = |sequence: &Sequence| {
            BTreeSet::from_iter(sequence.schedules_of_nodes().into_iter().map(|it| it.keep))
        };
        assert!(
            sequence.play(&format!("deploy {}", file(service, "/old", own))),
            "{:#?}",
            sequence.transcript
        );
        assert_eq!(retentions(&sequence), [own.to_owned()].into());
        sequence.terminal.act("file", &format!("admin.yml {}", file("db", "/data", "30")));
        sequence.deploy_first();
        sequence.run(ADMIN, "swarm service ps shop_db");
        let view = sequence.terminal.operator.cluster.view();
        let id = view.service_named(&format!("shop_{service}")).unwrap().id;
        assert!(
            view.tasks_of(id).any(|it| it.spec == 1 && it.is_live()),
            "{:#?}",
            sequence.transcript
        );
        if retentions(&sequence) != [left.to_owned(), "30".to_owned()].into() {
            wrong.push((service, own, retentions(&sequence)));
        }
    }
    assert!(wrong.is_empty(), "{wrong:?}");
}
