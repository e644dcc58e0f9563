//! Tests of what a one-off task inherits from its service, and of what it forbids.

use serde_json::{Value, json};
use swarm_domain::access::{AccessRole, Account, RoleGrant, STACK};
use swarm_domain::labels::{NETWORK_RULES, ONCE};
use swarm_domain::network::rule::{ProtectedDestinations, parse_destination};
use swarm_domain::service::one_off::{OneOffCommand, OneOffTaskNodeAffinity};
use swarm_domain::task::Slot;
use swarm_domain::{Service, ServiceSpec};

use crate::fixtures::{commit, create, node_id, put, service_id, small, version};
use crate::{Change, Precondition, State};

const FIRST: Slot = Slot::Number(1);
const WEB: u8 = 10;
const ONE_OFF: u8 = 20;

fn spec(name: &str, more: &Value) -> ServiceSpec {
    let mut spec = json!({"Name": name, "Labels": {}});
    spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    spec["Labels"][STACK] = "shop".into();
    serde_json::from_value(spec).unwrap()
}

fn add(state: &mut State, number: u8, spec: ServiceSpec) {
    let service = Service::new(service_id(number), &spec.name, 1);
    commit(state, vec![create(service), create(version(number, 1, spec))]).0.unwrap();
}

/// Adds a one-off task like the service [`WEB`], and returns its name.
fn add_one_off(state: &mut State) -> String {
    let web = &state.spec(service_id(WEB), 1).unwrap().spec;
    let spec =
        web.with_one_off_command(FIRST, &OneOffCommand::default(), OneOffTaskNodeAffinity::Any);
    add(state, ONE_OFF, spec.into_one_off(FIRST, service_id(ONE_OFF), node_id(1)));
    state.service(service_id(ONE_OFF)).unwrap().name.clone()
}

fn deployer(stack: &str) -> RoleGrant {
    RoleGrant { stack: Some(stack.to_owned()), ..RoleGrant::of(AccessRole::Deployer) }
}

fn account(grant: RoleGrant) -> Account {
    Account { name: "anna".to_owned(), grants: vec![grant], ..Account::default() }
}

#[test]
fn every_connection_of_a_one_off_task_is_decided_like_that_of_its_service() {
    let rules = |text: &str| json!({"Labels": {NETWORK_RULES: text}});
    for own in [
        "",
        "allow shop_db --to shop_web:80",
        "deny any --to shop_web",
        "allow shop_web --to 192.0.2.0/24:443",
    ] {
        let mut state = small();
        add(&mut state, WEB, spec("shop_web", &rules(own)));
        add(&mut state, 11, spec("shop_db", &rules("allow shop_web --to shop_db:5432")));
        add(&mut state, 12, spec("shop_cache", &rules("deny shop_web --to shop_cache")));
        let before = state.clone();
        let one_off = add_one_off(&mut state);
        let permits = |state: &State, from: &str, to: &str| {
            let ((to, port), guarded) =
                (parse_destination(to).unwrap(), ProtectedDestinations::default());
            state
                .check_connection(&from.parse().unwrap(), &to, port, &guarded)
                .unwrap()
                .is_permitted
        };
        for to in [
            "shop_web:80",
            "shop_web:81",
            "shop_db:5432",
            "shop_db:22",
            "shop_cache:1",
            "192.0.2.1:443",
            "192.0.2.1:80",
        ] {
            assert_eq!(
                permits(&state, &one_off, to),
                permits(&before, "shop_web", to),
                "{to} with {own}"
            );
            for from in ["shop_web", "shop_db", "shop_cache"] {
                assert_eq!(
                    permits(&state, from, to),
                    permits(&before, from, to),
                    "{from} to {to} with {own}"
                );
            }
        }
    }
}

#[test]
fn a_one_off_task_needs_the_exec_grant_and_a_service_without_host_access() {
    let mut state = small();
    add(&mut state, WEB, spec("shop_web", &json!({})));
    let mounts = json!([{"Type": "bind", "Source": "/", "Target": "/host"}]);
    add(
        &mut state,
        11,
        spec("shop_agent", &json!({"TaskTemplate": {"ContainerSpec": {"Mounts": mounts}}})),
    );
    let judge = |grant, number| {
        state.authorize_one_off(&account(grant), state.spec(service_id(number), 1).unwrap(), FIRST)
    };
    let with_exec = |stack| RoleGrant { exec: true, ..deployer(stack) };
    assert_eq!(judge(with_exec("shop"), WEB), Ok(()));
    assert!(judge(deployer("shop"), WEB).unwrap_err().contains("--exec"));
    assert!(judge(with_exec("blog"), WEB).unwrap_err().contains("--stack shop --exec"));
    assert!(judge(with_exec("shop"), 11).unwrap_err().contains("access to their host"));
}

#[test]
fn a_one_off_task_can_be_removed_but_not_changed_and_keeps_an_at_most_once_service_stopped() {
    let mut state = small();
    let stopped = json!({"Labels": {ONCE: "true"}, "Mode": {"Replicated": {"Replicas": 0}}});
    add(&mut state, WEB, spec("shop_web", &stopped));
    let web = Service::clone(state.service(service_id(WEB)).unwrap());
    let (stopped, started) =
        (spec("shop_web", &stopped), spec("shop_web", &json!({"Labels": {ONCE: "true"}})));
    assert_eq!(state.check_replica_is_idle(&web, &stopped, FIRST, ""), Ok(()));
    assert!(
        state.check_replica_is_idle(&web, &started, FIRST, "").unwrap_err().contains("swarm exec")
    );
    let name = add_one_off(&mut state);
    assert_eq!(state.user_services().filter(|it| it.name == name).count(), 0);
    assert!(state.check_replica_is_idle(&web, &stopped, FIRST, "").unwrap_err().contains(&name));
    let update = |spec| {
        let service = put(Service { current: 2, ..web.clone() }, Precondition::Present);
        state.check_one_off_conflicts(&[service, create(version(WEB, 2, spec))])
    };
    assert_eq!(update(stopped), Ok(()));
    assert!(update(started).unwrap_err().contains(&format!("swarm service rm {name}")));

    let own = Service::clone(state.service(service_id(ONE_OFF)).unwrap());
    let write = |service: Service| -> [Change; 1] { [put(service, Precondition::Present)] };
    let removal = write(Service { removing: true, ..own.clone() });
    assert!(state.check_one_off_conflicts(&write(own)).unwrap_err().contains("cannot be changed"));
    assert_eq!(state.check_one_off_conflicts(&removal), Ok(()));
    assert_eq!(state.authorize(&account(deployer("shop")), &removal), Ok(()));
    assert!(state.authorize(&account(deployer("blog")), &removal).is_err());
}
