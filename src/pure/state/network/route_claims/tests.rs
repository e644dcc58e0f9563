//! Tests of host name ownership and of Traefik's namespaces, through the steps with which a request is stored.

use swarm_domain::access::{AccessRole, Account, RoleGrant, STACK};
use swarm_domain::cluster::stack_limits::StackLimits;
use swarm_domain::route::{Middleware, Route, RouteRule, RouteTable};
use swarm_domain::service::Mode;
use swarm_domain::{Cluster, Format, Service};

use super::*;
use crate::fixtures::{commit, create, put, service_id, small};
use crate::network::endpoints;
use crate::{Precondition, View};

/// Who deploys a service.
#[derive(Clone, Copy)]
enum By {
    Admin,
    Deployer,
    Label,
}

struct TestCluster(State);

/// The spec of a service whose stack is the part of its name before `_`. `t.` abbreviates `traefik.http.`.
fn spec(name: &str, labels: &str) -> ServiceSpec {
    let lines = labels.lines().filter_map(|line| line.trim().split_once('='));
    let key = |key: &str| {
        key.strip_prefix("t.").map_or_else(|| key.into(), |it| format!("traefik.http.{it}"))
    };
    let mut labels: Labels = lines.map(|(name, value)| (key(name), value.to_owned())).collect();
    labels.extend(name.split_once('_').map(|(stack, _)| (STACK.to_owned(), stack.to_owned())));
    ServiceSpec { name: name.to_owned(), labels, ..ServiceSpec::default() }
}

fn matches(rule: &RouteRule, host: &str, path: &str) -> bool {
    let is_match = |rule| matches(rule, host, path);
    match rule {
        RouteRule::Host(it) => it.strip_prefix('*').map_or(it == host, |it| host.ends_with(it)),
        RouteRule::HostRegexp(it) if it == ".+" => true,
        RouteRule::HostRegexp(it) if it == r"(?:^|\.)(?:shop\.test)$" => {
            host == "shop.test" || host.ends_with(".shop.test")
        }
        RouteRule::PathPrefix(it) | RouteRule::PathBelow(it) => path.starts_with(it),
        RouteRule::All(rules) => rules.iter().all(is_match),
        RouteRule::Any(rules) => rules.iter().any(is_match),
        RouteRule::Not(rule) => !is_match(rule),
        RouteRule::Restricted(rule, hosts) => is_match(rule) && hosts.iter().any(is_match),
        other => panic!("{other:?}"),
    }
}

impl TestCluster {
    fn at(format: Format) -> Self {
        let mut cluster = Self(small());
        cluster.edit(|it| it.format = format);
        cluster
    }

    fn edit(&mut self, edit: impl FnOnce(&mut Cluster)) {
        let mut cluster = Cluster::clone(self.0.cluster.as_ref().unwrap());
        edit(&mut cluster);
        commit(&mut self.0, vec![put(cluster, Precondition::Any)]).0.unwrap();
    }

    fn store(&mut self, by: By, made: (Service, SpecVersion)) -> Result<(), String> {
        let stack = Some(stack_of(&made.1.spec.labels).to_owned());
        let grant = match by {
            By::Admin => RoleGrant::of(AccessRole::Admin),
            By::Deployer => RoleGrant { stack, ..RoleGrant::of(AccessRole::Deployer) },
            By::Label => {
                RoleGrant { label: Some("team=a".into()), ..RoleGrant::of(AccessRole::Deployer) }
            }
        };
        let mut account = Account { name: "ci".to_owned(), ..Account::default() };
        account.grant(grant).unwrap();
        let mut changes = vec![put(made.0, Precondition::Any), create(made.1)];
        self.0.authorize(&account, &changes)?;
        self.0.record_route_claims(&mut changes, |spec| RouteLabelAuthorRole::of(&account, spec));
        commit(&mut self.0, changes).0.unwrap();
        Ok(())
    }

    fn deploy_spec(&mut self, by: By, spec: ServiceSpec) -> Result<(), String> {
        let state = &self.0;
        let made = if let Some(it) = state.service_named(&spec.name) {
            it.with_spec(spec, state.current_spec(it).unwrap())
        } else {
            let number = u8::try_from(state.services.values().count() + 1).unwrap();
            Service::create(service_id(number), spec)
        };
        self.store(by, made)
    }

    fn deploy(&mut self, by: By, name: &str, labels: &str) {
        self.deploy_spec(by, spec(name, labels)).unwrap();
    }

    fn refusal(&mut self, name: &str, labels: &str) -> String {
        self.deploy_spec(By::Deployer, spec(name, labels)).unwrap_err()
    }

    fn roll_back(&mut self, by: By, name: &str) -> Result<(), String> {
        let service = self.0.service_named(name).unwrap();
        let earlier = self.0.spec(service.id, service.previous.unwrap()).unwrap();
        let specs = (&earlier.spec, &**self.0.current_spec(service).unwrap());
        let (service, version) = service.rolled_back(specs, self.0.clock, String::new());
        let route_claims = earlier.route_claims.clone();
        self.store(by, (service, SpecVersion { route_claims, ..version }))
    }

    /// The managers' route table, which must equal the one that nodes compute from their assignments.
    fn table(&self) -> RouteTable {
        let index = endpoints::all(&View::new(self.0.clone()), None);
        let sets = index.sets.values().map(|it| (it.name.as_str(), &it.routes, Vec::new()));
        let table = self.0.routes();
        assert_eq!(RouteTable::of(sets, true), table);
        table
    }

    fn route(&self, address: &str) -> Option<Route> {
        let (host, path) = address.split_at(address.find('/').unwrap_or(address.len()));
        self.table().routes.into_iter().find(|it| matches(&it.rule, host, &format!("{path}/")))
    }

    /// The services that get the requests for an address.
    fn serving(&self, address: &str) -> String {
        let Some(route) = self.route(address) else { return String::new() };
        let members = self.table().pools.remove(&route.pool).unwrap().members;
        members.into_iter().map(|it| it.service).collect::<Vec<_>>().join(" ")
    }
}

const GUARDED_SHOP: &str = "t.routers.web.rule=Host(`shop.test`)
    t.routers.web.middlewares=guard
    t.middlewares.guard.ipallowlist.sourcerange=10.0.0.0/8
    t.services.web.loadbalancer.server.port=80";

#[test]
fn the_first_stack_keeps_a_host_name_until_it_removes_its_route() {
    let mut cluster = TestCluster::at(Format::NEWEST);
    cluster.deploy(By::Deployer, "shop_web", "swarm.route=shop.test");
    cluster.deploy(By::Admin, "a_web", "swarm.route=shop.test shop.test/api a.test");
    let both = "t.routers.b.rule=Host(`shop.test`) || Host(`b.test`)\nt.routers.b.tls=true";
    cluster.deploy(By::Admin, "b_web", both);
    // Neither an update nor a move to another service of the stack loses the name.
    cluster.deploy(By::Deployer, "shop_web", "swarm.route=shop.test\nswarm.route.port=81");
    cluster.deploy(By::Deployer, "shop_next", "swarm.route=shop.test");
    cluster.deploy(By::Deployer, "shop_web", "");
    let serving = ["shop.test/api", "a.test", "b.test"].map(|it| cluster.serving(it));
    assert_eq!(serving, ["shop_next", "a_web", "b_web"]);
    assert_eq!(
        cluster.route("b.test").unwrap().names,
        ["b.test"],
        "the owner gets the certificate"
    );
    let conflicts = cluster.table().conflicts;
    assert_eq!(conflicts.iter().map(|it| &*it.service).collect::<Vec<_>>(), ["a_web", "b_web"]);
    assert!(conflicts[0].text.contains("the stack shop (service shop_next)"), "{conflicts:?}");
    cluster.deploy(By::Deployer, "shop_next", "");
    assert_eq!(cluster.serving("shop.test"), "a_web");
    // A rollback does not take the name back.
    assert!(cluster.roll_back(By::Deployer, "shop_next").unwrap_err().contains("the stack a "));
    cluster.roll_back(By::Admin, "shop_next").unwrap();
    assert_eq!(cluster.serving("shop.test"), "a_web");
}

#[test]
fn no_rule_of_a_deployer_matches_the_host_of_another_stack() {
    let mut cluster = TestCluster::at(Format::NEWEST);
    cluster.deploy(By::Admin, "shop_web", "swarm.route=shop.test *.apps.example");
    let before = cluster.route("shop.test");
    for labels in [
        "swarm.route=shop.test/longer/path",
        "swarm.route=http://SHOP.test.",
        "swarm.route=own.test\nswarm.route.redirect=shop.test",
        "swarm.route=one.apps.example",
        "swarm.route=shop.test\nswarm.route.auth=http://missing:1",
        "t.routers.x.rule=Host(`own.test`) || Host(`shop.test`)",
        "traefik.frontend.rule=Host:shop.test",
    ] {
        let text = cluster.refusal("evil_web", labels);
        assert!(text.contains("belongs to the stack shop (service shop_web)"), "{labels}: {text}");
    }
    for rule in ["Host(`*.test`)", "HostRegexp(`.+`)", "PathPrefix(`/`)", "!Host(`x.test`)"] {
        let router = format!("t.routers.x.rule={rule}\nt.routers.x.priority=99999");
        let tls = "t.routers.x.tls.domains[0].main=shop.test\nt.routers.x.tls=true";
        cluster.deploy(By::Deployer, "evil_web", &format!("{router}\n{tls}"));
        assert_eq!(cluster.route("shop.test"), before, "{rule}");
        assert_eq!(cluster.serving("one.apps.example"), "shop_web", "{rule}");
        assert_eq!(cluster.serving("free.test"), "evil_web", "{rule}");
        assert_eq!(cluster.route("free.test").unwrap().names, [""; 0], "{rule}");
    }
    let text = cluster.refusal("other_web", "t.routers.y.rule=PathPrefix(`/x`)");
    assert!(text.contains("routes that name no host belong to the stack evil"), "{text}");
    // An admin's rule still spans all hosts.
    let redirect = "t.routers.all.rule=HostRegexp(`.+`) && PathPrefix(`/.well-known`)";
    cluster.deploy(By::Admin, "edge_web", redirect);
    assert_eq!(cluster.serving("shop.test/.well-known"), "edge_web");
}

#[test]
fn a_deployer_orders_no_certificate_that_covers_another_stack() {
    let mut cluster = TestCluster::at(Format::NEWEST);
    cluster.deploy(By::Admin, "shop_web", "swarm.route=shop.test *.apps.example");
    let labels = "t.routers.x.rule=Host(`own.test`)
        t.routers.x.tls=true
        t.routers.x.tls.domains[0].main=*.test
        t.routers.x.tls.domains[0].sans=one.apps.example,free.example";
    cluster.deploy(By::Deployer, "blog_web", labels);
    assert_eq!(cluster.route("own.test").unwrap().names, ["free.example", "own.test"]);
}

#[test]
fn an_owner_shares_a_host_name_and_hands_it_over() {
    let mut cluster = TestCluster::at(Format::NEWEST);
    cluster.deploy(By::Deployer, "shop_web", "swarm.route=shop.test");
    cluster.refusal("api_web", "swarm.route=shop.test/api\nswarm.route.share=shop");
    cluster.deploy(By::Admin, "docs", "swarm.route=shop.test/docs\nswarm.route.share=shop");
    assert_eq!(cluster.serving("shop.test/docs"), "docs");
    cluster.deploy(By::Deployer, "shop_web", "swarm.route=shop.test\nswarm.route.share=api");
    cluster.deploy(By::Deployer, "api_web", "swarm.route=shop.test/api shop.test");
    assert_eq!(
        ["shop.test", "shop.test/api"].map(|it| cluster.serving(it)),
        ["shop_web", "api_web"]
    );
    cluster.deploy(By::Deployer, "shop_web", "swarm.route=shop.test");
    assert_eq!(cluster.serving("shop.test/api"), "shop_web", "the owner can stop sharing");
    cluster.deploy(By::Admin, "docs", "");
    cluster.deploy(By::Deployer, "shop_web", "");
    assert_eq!(cluster.serving("shop.test"), "api_web");
}

#[test]
fn stacks_that_were_stored_without_claims_keep_sharing_hosts_and_pools() {
    let mut cluster = TestCluster::at(Format::NEWEST);
    let stored = [
        ("blue_web", GUARDED_SHOP),
        ("green_web", GUARDED_SHOP),
        ("api_web", "swarm.route=shop.test/api"),
    ];
    for (number, (name, labels)) in (7..).zip(stored) {
        let (service, version) = Service::create(service_id(number), spec(name, labels));
        commit(&mut cluster.0, vec![create(service), create(version)]).0.unwrap();
    }
    assert_eq!(cluster.serving("shop.test"), "blue_web green_web");
    cluster.deploy(By::Admin, "blue_web", &format!("{GUARDED_SHOP}\ntraefik.enable=true"));
    cluster.deploy(By::Deployer, "api_web", "swarm.route=shop.test/api shop.test/v2");
    cluster.deploy(By::Admin, "a_web", GUARDED_SHOP);
    let serving = ["shop.test", "shop.test/v2"].map(|it| cluster.serving(it));
    assert_eq!(serving, ["blue_web green_web", "api_web"]);
    cluster.deploy(By::Admin, "a_web", &format!("{GUARDED_SHOP}\nswarm.route.share=blue,green"));
    assert_eq!(cluster.serving("shop.test"), "a_web blue_web green_web");
}

#[test]
fn traefik_names_resolve_inside_the_stack() {
    let mut cluster = TestCluster::at(Format::NEWEST);
    cluster.deploy(By::Admin, "shop_web", GUARDED_SHOP);
    let before = cluster.route("shop.test");
    let same_names = GUARDED_SHOP.replace("shop.test", "own.test").replace("10.0", "11.0");
    cluster.deploy(By::Deployer, "evil_web", &same_names);
    assert_eq!(cluster.route("shop.test"), before);
    cluster.deploy(By::Admin, "test_web", &GUARDED_SHOP.replace("shop.test", "test.test"));
    let serving = ["shop.test", "own.test", "test.test"].map(|it| cluster.serving(it));
    assert_eq!(serving, ["shop_web", "evil_web", "test_web"]);
    cluster.deploy(By::Admin, "test_web", "");
    let router = "t.routers.x.rule=Host(`x.test`)\nt.routers.x";
    for (reference, by_admin) in [("service=web", "shop_web"), ("middlewares=guard", "x_web")] {
        cluster.deploy(By::Deployer, "x_web", &format!("{router}.{reference}"));
        assert_eq!(cluster.serving("x.test"), "", "{reference}");
        cluster.deploy(By::Admin, "x_web", &format!("{router}.{reference}\nswarm.route.share=y"));
        assert_eq!(cluster.serving("x.test"), "", "{reference}");
        cluster.deploy(By::Admin, "x_web", &format!("{router}.{reference}\ntraefik.enable=1"));
        assert_eq!(cluster.serving("x.test"), by_admin);
        // The deployer can update the service, but cannot change labels that need the admin's reach.
        cluster.deploy(
            By::Deployer,
            "x_web",
            &format!("{router}.{reference}\ntraefik.enable=1\na=b"),
        );
        assert_eq!(cluster.serving("x.test"), by_admin);
        let text = cluster.refusal("x_web", &format!("{router}.{reference}"));
        assert!(text.contains("ask an admin"), "{text}");
        cluster.deploy(By::Deployer, "x_web", "");
    }
    let errors = "t.middlewares.e.errors.status=404\nt.middlewares.e.errors.service=web";
    cluster.deploy(By::Deployer, "x_web", &format!("{router}.middlewares=e\n{errors}"));
    assert_eq!(cluster.route("x.test").unwrap().middlewares, []);
}

#[test]
fn a_deployer_uses_only_shared_middlewares_and_auth_services() {
    let mut cluster = TestCluster::at(Format::NEWEST);
    let sso = "swarm.route.port=9091\nt.middlewares.sso.forwardauth.address=http://login:9091/";
    cluster.deploy(By::Admin, "sso_login", sso);
    cluster.deploy(
        By::Admin,
        "shop_web",
        "swarm.route=shop.test\nswarm.route.auth=http://login:9091",
    );
    cluster.deploy(By::Deployer, "a_login", "swarm.route.port=9091");
    cluster.deploy(By::Deployer, "b_web", "swarm.route=b.test\nswarm.route.auth=http://login:9091");
    cluster.deploy(
        By::Deployer,
        "c_web",
        "t.routers.c.rule=Host(`c.test`)\nt.routers.c.middlewares=sso",
    );
    let auth = |cluster: &TestCluster| {
        ["shop.test", "b.test", "c.test"].map(|host| match &*cluster.route(host)?.middlewares {
            [Middleware::ForwardAuth(auth)] => auth.service.clone(),
            other => panic!("{other:?}"),
        })
    };
    let login = || Some("sso_login".to_owned());
    assert_eq!(auth(&cluster), [login(), None, None]);
    cluster.deploy(By::Admin, "sso_login", &format!("{sso}\n{SHARED}=true"));
    assert_eq!(auth(&cluster), [login(), login(), login()]);
}

#[test]
fn a_label_scoped_role_does_not_reach_other_services_outside_stacks() {
    let mut cluster = TestCluster::at(Format::NEWEST);
    cluster.deploy(By::Admin, "shop", GUARDED_SHOP);
    let taken = cluster.deploy_spec(By::Label, spec("a", "team=a\nswarm.route=shop.test/a"));
    assert!(taken.unwrap_err().contains("belongs to the service shop"));
    cluster.deploy(By::Label, "a", "team=a\nt.services.web.loadbalancer.server.port=80");
    assert_eq!(cluster.serving("shop.test"), "shop");
}

#[test]
fn a_limited_stack_serves_only_its_domains() {
    let mut cluster = TestCluster::at(Format::NEWEST);
    cluster.deploy(By::Deployer, "shop_web", "swarm.route=shop.test blog.test");
    cluster.deploy(By::Admin, "blog_web", "swarm.route=blog.test *.shop.test");
    let domains = vec!["shop.test".to_owned()];
    let limits = StackLimits { name: "shop".to_owned(), domains, ..StackLimits::default() };
    cluster.edit(|it| it.spec.stacks = Some(vec![limits]));
    assert_eq!(["shop.test", "blog.test"].map(|it| cluster.serving(it)), ["shop_web", "blog_web"]);
    for host in ["myshop.test", "*.test"] {
        let text = cluster.refusal("shop_new", &format!("swarm.route={host}"));
        assert!(text.contains("outside the domains of the stack shop (shop.test)"), "{text}");
    }
    cluster.deploy(By::Deployer, "shop_eu", "swarm.route=eu.shop.test");
    cluster.deploy(By::Admin, "blog_web", "");
    cluster.deploy(By::Deployer, "shop_any", "t.routers.any.rule=PathPrefix(`/`)");
    let serving = ["eu.shop.test", "a.b.shop.test", "myshop.test"].map(|it| cluster.serving(it));
    assert_eq!(serving, ["shop_eu", "shop_any", ""]);
}

#[test]
fn only_an_admins_traefik_with_replicas_takes_over_the_labels() {
    let mut cluster = TestCluster::at(Format::NEWEST);
    cluster.deploy(By::Admin, "shop_web", GUARDED_SHOP);
    let traefik = |name: &str, replicas: u64| {
        let mut spec = spec(name, "");
        spec.task_template.container_spec.args = vec!["--providers.swarm".to_owned()];
        ServiceSpec { mode: Mode::Replicated { replicas: Some(replicas) }, ..spec }
    };
    cluster.deploy_spec(By::Deployer, traefik("evil_proxy", 1)).unwrap();
    cluster.deploy_spec(By::Admin, traefik("evil_proxy", 2)).unwrap();
    cluster.deploy_spec(By::Admin, traefik("edge_proxy", 0)).unwrap();
    assert_eq!(cluster.serving("shop.test"), "shop_web");
    cluster.deploy_spec(By::Admin, traefik("edge_proxy", 1)).unwrap();
    assert_eq!(cluster.serving("shop.test"), "");
    // Traefik knows no stacks, so a deployer's labels are checked before it reads them.
    let router = "t.routers.x.rule=Host(`x.test`)";
    for (labels, expected) in [
        ("t.routers.x.rule=Host(`shop.test`)".to_owned(), "the host name shop.test belongs"),
        ("t.routers.x.rule=PathPrefix(`/`)".to_owned(), "name the host"),
        (format!("{router}\nt.routers.x.service=web@swarm"), "Traefik service web belongs"),
        (format!("{router}\nt.middlewares.guard.compress=true"), "middleware guard belongs"),
    ] {
        let text = cluster.refusal("evil_web", &labels);
        assert!(text.contains(expected), "{text}");
    }
    cluster.deploy(By::Deployer, "evil_web", &format!("{router}\nt.routers.x.middlewares=a@file"));
}

#[test]
fn a_removed_service_gives_up_its_host_names_before_its_tasks_have_stopped() {
    let mut cluster = TestCluster::at(Format::NEWEST);
    cluster.deploy(By::Admin, "old_web", "swarm.route=shop.test");
    let old =
        Service { removing: true, ..Service::clone(cluster.0.service_named("old_web").unwrap()) };
    commit(&mut cluster.0, vec![put(old, Precondition::Any)]).0.unwrap();
    cluster.deploy(By::Deployer, "shop_web", "swarm.route=shop.test");
    let index = endpoints::all(&View::new(cluster.0), None);
    let sets = index.sets.values().map(|it| (it.name.as_str(), &it.routes, Vec::new()));
    let routes = RouteTable::of(sets, true).routes;
    assert_eq!(routes.iter().map(|it| &*it.service).collect::<Vec<_>>(), ["shop_web"]);
}
