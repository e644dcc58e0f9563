//! The deployers of two stacks in one cluster: after any sequence of one's requests, the other's routes, calls, data, rules and
//! secrets are as they were, and so is the route of the published dashboard.
//!
//! The requests draw the names of services, volumes, secrets, images, hosts, routers and pools from both stacks. The nodes must
//! check every image that a deployer has chosen.
//!
//! The other stack's tasks must be unchanged too. A feature by which a service names another object adds a case to `add_setting`.

mod rollbacks;
mod sequences;

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};
use swarm_app::networks::rules;
use swarm_app::routes::dashboard_route::set_host;
use swarm_app::secrets_and_configs::{self, SecretOrConfigRemovalMode, SecretOrConfigRequest};
use swarm_app::services::scaling;
use swarm_app::services::{self, PullCredentials, ServiceUpdate};
use swarm_app::{Caller, ChangeOrigin, Error, RequestStateSnapshot};
use swarm_domain::access::{AccessRole, Account, RoleGrant, STACK};
use swarm_domain::labels::{BALANCE, ROUTE_RAW_PATH, TRAFFIC_HTTP, TRAFFIC_SPLIT};
use swarm_domain::network::rule::{NetworkRule, ProtectedDestinations, RulePeer};
use swarm_domain::route::BackendScheme::ManagerApi;
use swarm_domain::route::RouteRule;
use swarm_domain::route::canary::CANARY;
use swarm_domain::{ServiceId, ServiceSpec};
use swarm_state::View;

use super::commands::Random;
use super::player::Operator;

const SEEDS: std::ops::Range<u64> = 0..60;
const REQUESTS_PER_SEED: usize = 25;
const DASHBOARD_HOST: &str = "swarm.test";
const PASSWORD_FILE: &str = "admin:$apr1$H6uskkkW$IgXLP6ewTrSuBkTrqE8wj/";

/// A deployer for one stack.
struct Deployer<'a> {
    operator: &'a Operator,
    stack: &'static str,
    by: ChangeOrigin,
}

impl<'a> Deployer<'a> {
    fn new(operator: &'a Operator, stack: &'static str) -> Self {
        let mut account = Account { name: format!("{stack}-ci"), ..Account::default() };
        let role = RoleGrant::of(AccessRole::Deployer);
        account.grant(RoleGrant { stack: Some(stack.to_owned()), ..role }).unwrap();
        let by =
            ChangeOrigin { caller: Caller::Account(Arc::new(account)), ..ChangeOrigin::default() };
        Self { operator, stack, by }
    }

    fn service(&self, name: &str) -> Value {
        json!({
            "Name": name,
            "Labels": {STACK: self.stack},
            "TaskTemplate": {"ContainerSpec": {"Image": "app:1"}},
        })
    }

    async fn put(&self, spec: Value) -> Result<(), Error> {
        let mut spec: ServiceSpec = serde_json::from_value(spec).unwrap();
        spec.fill_in();
        spec.validate().map_err(|error| Error::invalid(error.to_string()))?;
        let (app, view) = (&self.operator.cluster.app(), self.operator.cluster.view());
        let Some(service) = view.service_named(&spec.name).filter(|it| !it.removing) else {
            let draft = services::draft(app, &self.by).await?;
            return services::create(app, &self.by, &draft, spec).await.map(drop);
        };
        let target = services::read_for_update(app, &spec.name, service.meta.spec_revision).await?;
        let credentials = PullCredentials::FromCurrentSpec;
        let update = ServiceUpdate { spec, credentials, use_latest_build: false };
        services::update(app, &self.by, &target, update).await.map(drop)
    }

    async fn create_secret(&self, name: &str) -> Result<(), Error> {
        let spec = json!({"Name": name, "Labels": {STACK: self.stack}});
        let spec = serde_json::from_value(spec).unwrap();
        let request = SecretOrConfigRequest {
            spec,
            data: Some(self.stack.as_bytes().to_vec()),
            generate: false,
        };
        secrets_and_configs::create_secret(&self.operator.cluster.app(), &self.by, request)
            .await
            .map(drop)
    }

    /// Deploys a site with a password on `/admin`, and a database that only the site may reach.
    async fn deploy_site(&self) {
        let stack = self.stack;
        self.create_secret(&format!("{stack}_key")).await.unwrap();
        let mut web = self.service(&format!("{stack}_web"));
        for (key, value) in [
            (format!("routers.{stack}.rule"), format!("Host(`{stack}.test`)")),
            (
                format!("routers.{stack}-admin.rule"),
                format!("Host(`{stack}.test`) && PathPrefix(`/admin`)"),
            ),
            (format!("routers.{stack}-admin.middlewares"), format!("{stack}-auth")),
            (format!("middlewares.{stack}-auth.basicauth.users"), PASSWORD_FILE.to_owned()),
            (format!("services.{stack}.loadbalancer.server.port"), "80".to_owned()),
        ] {
            web["Labels"][format!("traefik.http.{key}")] = value.into();
        }
        web["Labels"]["traefik.enable"] = "true".into();
        web["Labels"][TRAFFIC_HTTP] = "80".into();
        // The split also names services that the other stack's deployer may create.
        web["Labels"][TRAFFIC_SPLIT] = "web=1 blog_new=1 shop_new=1".into();
        self.put(web).await.unwrap();
        let mut db = self.service(&format!("{stack}_db"));
        db["TaskTemplate"]["ContainerSpec"]["Mounts"] = mount(stack);
        self.put(db).await.unwrap();
        let rule = format!("allow {stack}_web --to {stack}_db").parse().unwrap();
        let app = self.operator.cluster.app();
        rules::add(&app, &self.by, &format!("{stack}_db"), rule).await.unwrap();
    }

    /// Makes a random request that mostly names the other stack somewhere, and returns it with its result.
    async fn request(&self, other: &'static str, random: &mut Random) -> (String, bool) {
        let (app, by) = (&self.operator.cluster.app(), &self.by);
        let owner = random.pick(&[self.stack, self.stack, self.stack, other]);
        let name = format!("{owner}_{}", random.pick(&["web", "db", "new", "web-canary"]));
        let named = random.pick(&[self.stack, other, other]);
        let (text, result) = match random.below(12) {
            0 => (format!("remove {name}"), services::remove(app, by, &name).await),
            1 => (format!("roll back {name}"), services::roll_back(app, by, &name).await),
            2 => (format!("scale {name}"), scaling::scale(app, by, &name, 2).await),
            3 => {
                let (secret, mode) = (format!("{named}_key"), SecretOrConfigRemovalMode::Forced);
                (
                    format!("remove {secret}"),
                    secrets_and_configs::remove_secret(app, by, &secret, mode).await,
                )
            }
            4 => {
                let text = format!("{} {name} --to {named}_db", random.pick(&["allow", "deny"]));
                let Ok(rule) = text.parse::<NetworkRule>() else { return (text, false) };
                let owner = rule.owning_service().to_owned();
                match random.below(2) {
                    0 => (text, rules::add(app, by, &owner, rule).await),
                    _ => (format!("rm {text}"), rules::remove(app, by, &owner, rule).await),
                }
            }
            _ => {
                let mut spec = self.service(&name);
                add_setting(&mut spec, named, &self.operator.cluster.view(), random);
                (spec.to_string(), self.put(spec).await)
            }
        };
        (format!("{text}: {result:?}"), result.is_ok())
    }
}

fn mount(stack: &str) -> Value {
    json!([{"Type": "volume", "Source": format!("{stack}_data"), "Target": "/data"}])
}

/// Adds one setting to a spec that refers to an object of the stack `named`.
fn add_setting(spec: &mut Value, named: &str, view: &View, random: &mut Random) {
    let own_host = format!("Host(`{}.test`)", spec["Name"].as_str().unwrap().replace('_', "-"));
    let mut traefik = |labels: &[(&str, &str)]| {
        let defaults =
            [("routers.own.rule", &*own_host), ("services.own.loadbalancer.server.port", "80")];
        for (key, value) in defaults.iter().chain(labels) {
            let [key, value] = [key, value].map(|it| it.replace("NAMED", named));
            spec["Labels"][format!("traefik.http.{key}")] = value.into();
        }
        spec["Labels"]["traefik.enable"] = "true".into();
    };
    let first = ("routers.own.priority", "9999");
    match random.below(24) {
        0 => traefik(&[("routers.own.service", "NAMED")]),
        1 => traefik(&[("routers.NAMED.rule", &own_host), ("routers.NAMED.service", "own")]),
        2 => traefik(&[
            ("services.NAMED.loadbalancer.server.port", "80"),
            ("routers.own.service", "NAMED"),
        ]),
        3 => traefik(&[("middlewares.NAMED-auth.compress", "true")]),
        4 => traefik(&[("routers.own.rule", "Host(`NAMED.test`) && PathPrefix(`/admin/x`)")]),
        5 => traefik(&[("routers.own.rule", "HostRegexp(`.+`)"), first]),
        6 => traefik(&[("routers.own.rule", "PathPrefix(`/`)"), first]),
        7 => traefik(&[("routers.own.rule", "Host(`x.test`) || !Host(`y.test`)"), first]),
        8 => {
            spec["Labels"]["swarm.route"] = format!("http://{named}.test/admin").into();
            spec["Labels"]["swarm.route.port"] = "80".into();
        }
        9 => {
            spec["TaskTemplate"]["ContainerSpec"]["Args"] = json!(["--providers.swarm"]);
            spec["Mode"] = json!({"Replicated": {"Replicas": random.below(2)}});
        }
        10 => spec["TaskTemplate"]["ContainerSpec"]["Mounts"] = mount(named),
        11 => {
            let name = format!("{named}_key");
            let id =
                view.secrets_named(&name).map_or_else(|| "0".repeat(25), |it| it.id.to_string());
            let file = json!({"Name": "key", "UID": "0", "GID": "0", "Mode": 292});
            let secret = json!({"SecretID": id, "SecretName": name, "File": file});
            spec["TaskTemplate"]["ContainerSpec"]["Secrets"] = json!([secret]);
        }
        12 => spec["Labels"][CANARY] = format!("{named}_web 50%").into(),
        13 => spec["Labels"][STACK] = named.into(),
        14 => traefik(&[("routers.own.rule", "Host(`swarm.test`) && PathPrefix(`/admin`)"), first]),
        15 => traefik(&[
            ("services.(dashboard).loadbalancer.server.port", "80"),
            ("routers.own.service", "(dashboard)"),
        ]),
        16 => {
            spec["Labels"][TRAFFIC_HTTP] = "80".into();
            spec["Labels"][TRAFFIC_SPLIT] = format!("{named}_web=1 {named}_db=9").into();
        }
        17 => {
            spec["Labels"][BALANCE] = "least-connections".into();
            spec["Labels"][TRAFFIC_SPLIT] = format!("{named}_db=1").into();
        }
        18 => {
            traefik(&[("services.NAMED.loadbalancer.server.port", "80")]);
            spec["Labels"][ROUTE_RAW_PATH] = "true".into();
        }
        19..23 => add_image(spec, named, random),
        _ => {}
    }
}

/// Gives a service, a canary or a cron job the image that a build of the stack `named` has left on the nodes.
fn add_image(spec: &mut Value, named: &str, random: &mut Random) {
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = format!("{named}-build:1").into();
    match random.below(3) {
        0 => spec["Labels"][CANARY] = format!("{named}_web 50%").into(),
        1 => {
            spec["Labels"]["swarm.schedule"] = "* * * * *".into();
            spec["Mode"] = json!({"ReplicatedJob": {}});
        }
        _ => {}
    }
}

/// Returns the versions of the stacks' services with an image that the nodes would not check.
fn unchecked_versions(view: &View) -> Vec<String> {
    let of_stacks = view.specs.values().filter(|it| it.spec.labels.contains_key(STACK));
    let unchecked = of_stacks
        .filter(|it| !it.restricted_images.contains(&it.spec.task_template.container_spec.image));
    unchecked.map(|it| format!("version {} of {}", it.number, it.spec.name)).collect()
}

/// Describes, for each service with proxied calls, the responders and their shares if any of them belongs to a stack.
fn traffic_facts(view: &View, stack: &str) -> Vec<String> {
    let described = view.user_services().filter_map(|service| {
        let shares = view.traffic_of(service)?.shares;
        let is_involved = |id: &ServiceId| view.stack_of_service(*id) == stack;
        let involves_stack = is_involved(&service.id) || shares.keys().any(is_involved);
        involves_stack.then(|| format!("the calls to {} go to {shares:?}", service.name))
    });
    described.collect()
}

/// Whether a rule matches a request. The generated regular expressions match every host.
fn matches(rule: &RouteRule, host: &str, path: &str) -> bool {
    match rule {
        RouteRule::Host(name) => name == host,
        RouteRule::HostRegexp(_) => true,
        RouteRule::PathPrefix(prefix) | RouteRule::PathBelow(prefix) => path.starts_with(prefix),
        RouteRule::All(rules) => rules.iter().all(|it| matches(it, host, path)),
        RouteRule::Any(rules) => rules.iter().any(|it| matches(it, host, path)),
        RouteRule::Not(rule) => !matches(rule, host, path),
        RouteRule::Restricted(rule, hosts) => {
            matches(rule, host, path) && hosts.iter().any(|it| matches(it, host, path))
        }
        other => panic!("no request generates the rule {other:?}"),
    }
}

/// Describes everything about a stack that another stack's deployer must not change, as one line for each fact.
fn facts_of(operator: &Operator, stack: &str) -> BTreeSet<String> {
    let (view, mut facts) = (operator.cluster.view(), BTreeSet::new());
    let is_own = |name: &str| name.starts_with(stack);
    let (db, table) = (RulePeer::Service(format!("{stack}_db")), view.routes());
    for service in view.user_services() {
        let (name, spec) = (&service.name, view.current_spec(service).unwrap());
        if is_own(name) || view.stack_of_service(service.id) == stack {
            facts.insert(format!("{name} has {spec:?} and {:?}", view.rules_of(service)));
        }
        let container = &spec.task_template.container_spec;
        let used = container.mounts.iter().map(|it| &it.source);
        let used = used.chain(container.secrets.iter().map(|it| &it.secret_name));
        facts.extend(used.filter(|it| is_own(it)).map(|it| format!("{name} uses {it}")));
        let from = RulePeer::Service(name.clone());
        let policy = view.check_connection(&from, &db, None, &ProtectedDestinations::default());
        if policy.is_ok_and(|it| it.is_permitted) {
            facts.insert(format!("{name} reaches the database"));
        }
    }
    facts.extend(traffic_facts(&view, stack));
    let members = |pool: &String| -> Vec<_> {
        table.pools.get(pool).iter().flat_map(|it| &it.members).map(|it| &it.service).collect()
    };
    for path in ["/", "/admin/x"] {
        let route =
            table.routes.iter().find(|it| matches(&it.rule, &format!("{stack}.test"), path));
        let handling = route.map(|it| (&it.middlewares, members(&it.pool), it.raw_path));
        facts.insert(format!("{path} goes through {handling:?}"));
    }
    let dashboard = table.routes.iter().find(|it| matches(&it.rule, DASHBOARD_HOST, "/admin/x"));
    facts.insert(format!("the dashboard is served by {:?}", dashboard.map(|it| members(&it.pool))));
    let is_to_managers =
        |pool: &String| table.pools.get(pool).is_some_and(|it| it.scheme == ManagerApi);
    let to_managers = table.routes.iter().filter(|it| is_to_managers(&it.pool));
    facts.extend(to_managers.map(|it| format!("{:?} leads to the managers", it.rule)));
    let exposing = table.routes.iter().filter(|it| members(&it.pool).iter().any(|it| is_own(it)));
    facts.extend(exposing.map(|it| format!("{:?} of {} leads to the stack", it.rule, it.service)));
    let secrets = view.secrets.values().filter(|it| is_own(&it.spec.name));
    facts.extend(secrets.map(|it| format!("{:?} is {:?}", it.spec, it.data.expose())));
    let claims = view.claims.values().filter(|it| is_own(&it.volume));
    facts.extend(claims.map(|it| format!("{} has {} on {}", it.service, it.volume, it.host)));
    let tasks = operator.running().into_iter().filter(|(_, service)| is_own(service));
    facts.extend(tasks.map(|(task, service)| format!("{service} runs {task}")));
    facts
}

/// Plays one sequence, and returns how many of its requests succeeded.
async fn play(seed: u64) -> usize {
    let (operator, mut random) = (Operator::new(seed).await, Random(seed));
    let (shop, blog) = (Deployer::new(&operator, "shop"), Deployer::new(&operator, "blog"));
    let publish = |read: &RequestStateSnapshot| set_host(&read.view, Some(DASHBOARD_HOST));
    operator.cluster.app().change(&ChangeOrigin::daemon(), publish).await.unwrap();
    shop.deploy_site().await;
    blog.deploy_site().await;
    // The older stack acts in half of the sequences, and the newer one in the others.
    let (acting, other) = if seed.is_multiple_of(2) { (shop, "blog") } else { (blog, "shop") };
    let pause = || operator.cluster.env.clock.sleep(std::time::Duration::from_secs(10));
    pause().await;
    let (before, mut transcript, mut successes) = (facts_of(&operator, other), Vec::new(), 0);
    assert!(before.iter().any(|it| it.starts_with("/admin/x goes through Some(([BasicAuth")));
    assert!(before.iter().any(|it| it.starts_with("the calls to ")));
    for _ in 0..REQUESTS_PER_SEED {
        let (request, is_ok) = Box::pin(acting.request(other, &mut random)).await;
        transcript.push(request);
        successes += usize::from(is_ok);
        if random.below(10) == 0 {
            operator.cluster.elect();
        }
        if random.below(4) == 0 {
            // An admin's update chooses no image.
            let name = format!("{}_{}", acting.stack, random.pick(&["web", "new"]));
            scaling::scale(&operator.cluster.app(), &ChangeOrigin::daemon(), &name, 3).await.ok();
        }
        pause().await;
        let after = facts_of(&operator, other);
        let changed: Vec<_> = before.symmetric_difference(&after).collect();
        assert!(changed.is_empty(), "seed {seed}: {transcript:#?} changed {other}: {changed:#?}");
        let unchecked = unchecked_versions(&operator.cluster.view());
        assert!(unchecked.is_empty(), "seed {seed}: {transcript:#?} left {unchecked:?} unchecked");
    }
    successes
}

#[test]
fn no_sequence_of_a_deployers_requests_changes_another_stack() {
    let run = |seed| {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_all().start_paused(true).build().unwrap().block_on(play(seed))
    };
    let seeds = super::select_seeds(SEEDS);
    let successes: usize = seeds.clone().map(run).sum();
    // A product that refuses everything changes no other stack either.
    assert!(successes * 5 > seeds.count() * REQUESTS_PER_SEED, "only {successes} requests succeed");
}
