//! Tests of what a canary inherits from its primary service.

use serde_json::json;
use swarm_domain::Cluster;
use swarm_domain::access::{AccessRole, Account, RoleGrant, STACK};
use swarm_domain::cluster::stack_limits::StackLimits;
use swarm_domain::labels::{API, NETWORK_RULES, PRIORITY};
use swarm_domain::network::endpoint::EndpointSet;
use swarm_domain::network::rule::{ProtectedDestinations, parse_destination};
use swarm_domain::route::canary::Canary;
use swarm_domain::service::Mode;

use super::*;
use crate::fixtures::{commit, create, network_id, put, service_id, small, version};
use crate::network::endpoints::{self, EndpointIndex};
use crate::scheduling::affinity::ServiceAffinity;
use crate::{Change, Precondition, View};

const WEB: u8 = 10;
const CANARY: u8 = 11;
const DB: u8 = 12;

/// The spec that a stack file gives the service `key`.
fn declared(stack: &str, key: &str, rules: &str) -> ServiceSpec {
    serde_json::from_value(json!({
        "Name": format!("{stack}_{key}"),
        "Labels": {STACK: stack, NETWORK_RULES: rules},
        "TaskTemplate": {"Networks": [{"Target": "net1", "Aliases": [key]}]},
        "Mode": {"Replicated": {"Replicas": 4}},
    }))
    .unwrap()
}

fn canary_by_label(mut spec: ServiceSpec, of: &str) -> ServiceSpec {
    Canary { of: of.to_owned(), percent: 10 }.write(&mut spec.labels);
    spec
}

fn creation(number: u8, spec: ServiceSpec) -> Vec<Change> {
    vec![create(Service::new(service_id(number), &spec.name, 1)), create(version(number, 1, spec))]
}

fn add(state: &mut State, number: u8, spec: ServiceSpec) {
    commit(state, creation(number, spec)).0.unwrap();
}

fn edit(state: &mut State, number: u8, change: impl FnOnce(&mut Service)) {
    let mut service = Service::clone(state.service(service_id(number)).unwrap());
    change(&mut service);
    commit(state, vec![put(service, Precondition::Present)]).0.unwrap();
}

/// The stack `shop` without a canary. `shop_db` admits only `shop_web`, which has the given rules.
fn shop_without_canary(rules: &str) -> State {
    let mut state = small();
    add(&mut state, WEB, declared("shop", "web", rules));
    add(&mut state, DB, declared("shop", "db", "allow shop_web --to shop_db:5432"));
    add(&mut state, 13, declared("shop", "cache", "deny shop_web --to shop_cache"));
    state
}

fn shop(rules: &str) -> State {
    let mut state = shop_without_canary(rules);
    add(&mut state, CANARY, declared("shop", "web", rules).into_managed_canary(50, 4));
    state
}

fn check(state: &State, from: &str, to: &str) -> (bool, String) {
    let ((to, port), guarded) = (parse_destination(to).unwrap(), ProtectedDestinations::default());
    let result = state.check_connection(&from.parse().unwrap(), &to, port, &guarded).unwrap();
    (result.is_permitted, result.reason)
}

fn deployer() -> Account {
    let mut account = Account { name: "ci".to_owned(), ..Account::default() };
    let stack = Some("shop".to_owned());
    account.grant(RoleGrant { stack, ..RoleGrant::of(AccessRole::Deployer) }).unwrap();
    account
}

fn endpoint_set(index: &EndpointIndex, number: u8) -> &EndpointSet {
    index.sets.get(&(network_id(1), service_id(number))).unwrap()
}

#[test]
fn every_connection_of_a_canary_is_decided_like_that_of_its_service() {
    let rules = [
        "allow shop_db --to shop_web:80",
        "deny shop_cache --to shop_web",
        "deny any --to shop_web:22",
        "allow any --to shop_web:80",
        "deny shop_web --to shop_web:81",
        "deny shop_web --to outside",
        "allow shop_web --to 192.0.2.0/24:443",
    ];
    let names = ["shop_web", "shop_db", "shop_cache", "192.0.2.1"];
    let variants = |name: &'static str| {
        if name == "shop_web" { vec![name, "shop_web-canary"] } else { vec![name] }
    };
    for subset in 0..1 << rules.len() {
        let chosen = rules.iter().enumerate().filter(|(bit, _)| subset >> bit & 1 == 1);
        let text = chosen.map(|(_, rule)| *rule).collect::<Vec<_>>().join(", ");
        let (without, with) = (shop_without_canary(&text), shop(&text));
        for (from, to) in names[..3].iter().flat_map(|from| names.map(|to| (*from, to))) {
            for port in ["", ":22", ":80", ":81", ":443", ":5432"] {
                let expected = check(&without, from, &format!("{to}{port}"));
                for (from, to) in variants(from).into_iter().flat_map(|from| {
                    variants(to).into_iter().map(move |to| (from, format!("{to}{port}")))
                }) {
                    assert_eq!(check(&with, from, &to), expected, "{from} to {to} with {text}");
                }
            }
        }
    }
}

#[test]
fn a_managed_canary_keeps_only_those_own_rules_that_deny() {
    let mut state = shop("deny shop_web --to outside");
    let own = ["allow shop_web-canary --to outside:443", "deny shop_web-canary --to hosts"];
    edit(&mut state, CANARY, |it| it.rules = own.map(|it| it.parse().unwrap()).into());
    assert!(!check(&state, "shop_web-canary", "outside:443").0);
    assert_eq!(check(&state, "shop_web-canary", "hosts:80"), (false, own[1].to_owned()));
    assert!(check(&state, "shop_web", "hosts:80").0);
}

#[test]
fn endpoint_sets_follow_a_new_canary_and_new_rules_of_its_service() {
    let mut state = shop_without_canary("");
    let rules = |index: &EndpointIndex, number| -> Vec<String> {
        endpoint_set(index, number).rules.iter().map(ToString::to_string).collect()
    };
    let index = endpoints::all(&View::new(state.clone()), None);
    add(&mut state, CANARY, declared("shop", "web", "").into_managed_canary(1, 4));
    let index = endpoints::all(&View::new(state.clone()), Some(&index));
    let allowed = ["allow shop_web --to shop_db:5432", "allow shop_web-canary --to shop_db:5432"];
    assert_eq!(rules(&index, DB), allowed);
    assert_eq!(endpoint_set(&index, WEB).aliases, ["web"]);
    assert!(endpoint_set(&index, CANARY).aliases.is_empty());
    edit(&mut state, WEB, |it| it.rules = vec!["deny shop_web --to outside".parse().unwrap()]);
    let index = endpoints::all(&View::new(state.clone()), Some(&index));
    assert_eq!(rules(&index, CANARY), ["deny shop_web-canary --to outside"]);

    let restored = State::restore(state.position, state.clock, state.objects());
    assert_eq!(endpoints::all(&View::new(restored), None).sets, index.sets);
}

#[test]
fn a_canary_in_a_stack_file_shares_the_rules_but_is_not_managed() {
    let mut state = shop_without_canary("");
    add(&mut state, CANARY, canary_by_label(declared("shop", "web-canary", ""), "shop_web"));
    assert!(check(&state, "shop_web-canary", "shop_db:5432").0);
    assert!(state.managed_canary("shop_web").is_none());
    let index = endpoints::all(&View::new(state), None);
    assert_eq!(endpoint_set(&index, CANARY).aliases, ["web-canary"]);
}

#[test]
fn a_stored_canary_of_a_stack_with_a_longer_name_gets_neither_rights_nor_traffic() {
    let mut state = small();
    add(&mut state, CANARY, canary_by_label(declared("shop", "next", ""), "shop_eu_web"));
    let index = endpoints::all(&View::new(state.clone()), None);
    add(&mut state, WEB, declared("shop_eu", "web", ""));
    add(&mut state, DB, declared("shop_eu", "db", "allow shop_eu_web --to shop_eu_db"));
    assert!(!check(&state, "shop_next", "shop_eu_db").0);
    let index = endpoints::all(&View::new(state), Some(&index));
    assert!(endpoint_set(&index, CANARY).routes.is_empty());
}

#[test]
fn a_deployer_needs_the_permission_to_change_the_primary_service() {
    let mut state = shop_without_canary("");
    let mut operator = declared("shop", "tool", "");
    operator.labels.insert(API.to_owned(), "operator".to_owned());
    add(&mut state, 14, operator);
    add(&mut state, 15, declared("shop_eu", "web", ""));
    let account = deployer();
    let judged = |number, key, of| {
        let spec = canary_by_label(declared("shop", key, ""), of);
        state.authorize(&account, &creation(number, spec))
    };
    assert_eq!(judged(CANARY, "next", "shop_web"), Ok(()));
    for (refused, reason) in [
        (judged(CANARY, "next", "blog_web"), "another stack"),
        (judged(CANARY, "next", "shop_eu_web"), "not in the same stack"),
        (judged(CANARY, "next", "shop_eu_api"), "does not belong to the stack shop"),
        (judged(CANARY, "next", "shop_tool"), "permission to change shop_tool"),
        (judged(DB, "db", "shop_web"), "create the canary as a new service"),
    ] {
        let text = refused.unwrap_err();
        assert!(text.contains(reason), "{reason}: {text}");
    }
}

#[test]
fn affinity_constraints_about_a_service_count_its_canary() {
    let mut state = shop("");
    let mut batch = declared("shop", "batch", "");
    let placement = json!({"Constraints": ["service!=web"]});
    batch.task_template.placement = Some(serde_json::from_value(placement).unwrap());
    assert_eq!(state.affinity_targets(&batch, "web"), [service_id(WEB), service_id(CANARY)]);
    add(&mut state, 14, batch);
    assert_eq!(ServiceAffinity::of(&state).anti_affine_to(service_id(CANARY)), [service_id(14)]);
}

#[test]
fn a_managed_canary_inherits_autoscaling_unless_it_was_scaled_to_zero() {
    let mut state = shop("");
    let policy = Autoscale { min: 3, cpu: Some(70), ..Autoscale::up_to(8) };
    edit(&mut state, WEB, |it| it.autoscale = Some(policy.clone()));
    let canary = state.service(service_id(CANARY)).unwrap();
    assert_eq!(state.autoscaling_policy(canary), Some(Autoscale { min: 2, ..policy }));
    let mode = Mode::Replicated { replicas: Some(0) };
    let stopped = ServiceSpec { mode, ..ServiceSpec::clone(state.current_spec(canary).unwrap()) };
    assert_eq!(state.replica_source(canary, &stopped), ReplicaCountSource::Spec);
}

#[test]
fn a_deployers_canary_may_have_the_labels_that_an_admin_gave_its_service() {
    let with_priority = |priority: &str| {
        let mut spec = declared("shop", "web", "");
        spec.labels.insert(PRIORITY.to_owned(), priority.to_owned());
        spec
    };
    let mut state = small();
    add(&mut state, WEB, with_priority("5"));
    let judged = |priority| {
        let canary = with_priority(priority).into_managed_canary(10, 4);
        state.authorize(&deployer(), &creation(CANARY, canary))
    };
    assert_eq!(judged("5"), Ok(()));
    assert!(judged("6").unwrap_err().contains(PRIORITY));
}

#[test]
fn a_quota_counts_the_replicas_that_a_canary_inherits() {
    let mut state = shop("");
    let mut cluster = Cluster::clone(state.cluster.as_ref().unwrap());
    let limits = StackLimits { name: "shop".to_owned(), tasks: Some(20), ..StackLimits::default() };
    cluster.spec.stacks = Some(vec![limits]);
    state.cluster = Some(Arc::new(cluster));
    let autoscaled = |max| {
        let autoscale = Some(Autoscale { cpu: Some(70), ..Autoscale::up_to(max) });
        let web = Service { autoscale, ..Service::clone(state.service(service_id(WEB)).unwrap()) };
        state.check_quotas(&[put(web, Precondition::Present)])
    };
    assert_eq!(autoscaled(6), Ok(()));
    assert!(autoscaled(7).unwrap_err().contains("up to 22 tasks"));
}
