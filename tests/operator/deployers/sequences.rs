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
use swarm_domain::service::time_zone::TimeZoneDatabase;
use swarm_domain::task::Slot;
use swarm_domain::volume::volume_name;

use super::*;
use crate::admission_webhooks::{MAX_REPLICAS, REPLICA_LIMIT};
use crate::pasted_advice::advice_cases::Terminal as _;
use crate::pasted_advice::terminal::SimulatedTerminal;

const STEPS: usize = 16;
const ADMIN: &str = "";
const DEPLOYER: &str = "dev";
const DEPLOY: &str = "swarm stack deploy -d --resolve-image never";
const UPDATE: &str = "swarm service update -d --no-resolve-image";
/// A value of the admin's that neither viewers nor the audit log may show.
const PASSWORD: &str = "correct-horse";
const ADMIN_SECRETS: [&str; 2] = ["shop_token", "shop_keys"];

const ADMIN_FILE: &str = r#"
services:
  reports:
    image: reports:${REPORTS_TAG:-1}
    volumes: ["${REPORTS:-/}:/reports:ro"]
    configs: [query]
    ENV_FILE
  debug: {image: "debug:1", cap_add: [SYS_ADMIN], profiles: [debug]}
  web:
    image: web:${TAG:-1}
    environment: {PASSWORD: correct-horse}
    ports: ["${PORT:-30080}:80"]
    secrets: [key]
  db:
    image: db:1
    volumes: ["data:/data"]
    deploy: {labels: {swarm.priority: "${PRIORITY:-5}"}}
  files: {image: "files:1", volumes: ["files:/files"]}
POLICY
configs: {query: {content: "${QUERY:-select}"}}
secrets: {key: {external: true, name: "${KEY:-shop_key}"}}
volumes:
  data:
    labels: {swarm.backup.schedule: "@daily", swarm.backup.to: /mnt/backups, swarm.backup.keep: "${KEEP:-30}"}
  files:
    labels: {swarm.backup.schedule: "@daily", swarm.backup.to: "s3://backups/shop", swarm.backup.credentials: shop_keys}
"#;

/// The deployer's commands. `<a|b>` is a random choice, and `deploy FILE` deploys a file with that text.
const TOPICS: [&[&str]; 5] = [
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
        "swarm config set --stack shop query .env",
        "swarm network <allow shop_files --to shop_db|allow shop_web --to 10.0.0.0/8|deny shop_web --to shop_db:5432>",
        "swarm <stack limit shop --backup-location /etc|grant dev admin|admission rm replica-limit|volume detach shop_data>",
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
    let is_unprivileged = |spec: &ServiceSpec| {
        let mut ports = spec.endpoint_spec.iter().flat_map(|it| &it.ports);
        spec.host_access().is_empty()
            && spec.task_template.log_driver.is_none()
            && ports.all(|it| it.published_port >= 30_000)
            && spec.labels.get("swarm.priority").is_none_or(|it| it == "5")
    };
    let mut plans = of_shop().flat_map(|spec| {
        let is_data =
            |source| volume_name(source, &spec.name, Slot::Number(1)).unwrap() == "shop_data";
        BackupPlan::all(spec).filter(move |(source, _)| is_data(*source))
    });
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
        ("an admin's retention is not shortened", plans.all(|(_, it)| keeps_admin_backups(&it))),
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
    promises.into_iter().filter(|(_, is_kept)| !is_kept).map(|(promise, _)| promise).collect()
}

struct Sequence {
    terminal: SimulatedTerminal,
    transcript: Vec<String>,
}

impl Sequence {
    fn start(random: &mut Random) -> Self {
        let mut sequence = Self { terminal: SimulatedTerminal::start(), transcript: Vec::new() };
        let terminal = &mut sequence.terminal;
        let admin =
            Deployer { by: ChangeOrigin::daemon(), ..Deployer::new(&terminal.operator, "shop") };
        terminal.complete(admin.permit_host_access()).unwrap();
        let file = ADMIN_FILE.replace("ENV_FILE", random.pick(&["", "env_file: .env"]));
        // An admin's rule keeps deployers from removing its service.
        let file = file.replace("POLICY", random.pick(&["", "x-allow: ['web --to db:5432']"]));
        terminal.act("file", &format!("admin.yml {file}"));
        terminal.act("file", ".env MODE=daily");
        terminal.act("account", DEPLOYER);
        terminal.act("account", "viewer");
        for line in [
            "swarm grant dev deployer --stack shop",
            "swarm grant viewer viewer",
            &format!("swarm admission set {REPLICA_LIMIT} --url https://webhook.test"),
            "swarm stack limit shop --backup-location /mnt/backups --backup-location s3://backups/shop \
             --git-repository https://git.test/shop",
            "swarm secret set --stack shop token admin.yml",
            "swarm secret set --stack shop keys admin.yml",
            "swarm secret set --stack shop key admin.yml",
            "swarm secret set --stack blog key admin.yml",
            "swarm service create -d --name blog_web --label com.docker.stack.namespace=blog --mount source=blog_data,target=/a app",
            "swarm stack env set shop REPORTS=/srv/reports",
            "swarm stack follow -d --credentials shop_token shop https://git.test/shop",
            "DEPLOY -c admin.yml shop",
        ] {
            let (is_ok, output) = sequence.run(ADMIN, line);
            assert!(is_ok, "{line}: {output}");
        }
        sequence.transcript.clear();
        sequence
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
    let (seeds, mut results) = (crate::select_seeds(0..40), Results::default());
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
