//! Tests of who responds to a service's calls, and whom a node's reverse proxy serves.

use std::sync::Arc;

use serde_json::{Value, json};
use swarm_domain::access::STACK;
use swarm_domain::labels::{BALANCE, NETWORK_RULES, PORTS, TRAFFIC_HTTP, TRAFFIC_SPLIT};
use swarm_domain::network::endpoint::{BalanceAlgorithm, EndpointSet};
use swarm_domain::network::rule::{ProtectedDestinations, RulePeer};
use swarm_domain::node::assignment::AssignmentItem;
use swarm_domain::service::Protocol;
use swarm_domain::{AssignmentSet, TaskState};
use swarm_wire::types;

use super::*;
use crate::fixtures::{commit, create, network_id, placed, put, service_id, small, version};
use crate::network::endpoints::{self, EndpointIndex};
use crate::{Precondition, View};

const API: u8 = 10;
const CANARY: u8 = 11;

fn spec(name: &str, mut labels: Value) -> ServiceSpec {
    labels[STACK] = name.split('_').next().into();
    let template = json!({"Networks": [{"Target": "net1"}]});
    serde_json::from_value(json!({"Name": name, "Labels": labels, "TaskTemplate": template}))
        .unwrap()
}

fn add(state: &mut State, number: u8, spec: ServiceSpec) {
    let service = Service::new(service_id(number), &spec.name, 1);
    commit(state, vec![create(service), create(version(number, 1, spec))]).0.unwrap();
}

fn index(state: &State, previous: Option<&EndpointIndex>) -> EndpointIndex {
    endpoints::all(&View::new(state.clone()), previous)
}

fn endpoint_set(index: &EndpointIndex, number: u8) -> &EndpointSet {
    index.sets.get(&(network_id(1), service_id(number))).unwrap()
}

/// The shares of the calls to `API`, by service number and in percent.
fn shares(index: &EndpointIndex) -> Vec<(u8, u32)> {
    let shares = &endpoint_set(index, API).traffic.as_ref().unwrap().shares;
    let of = |number| Some((number, shares.get(&service_id(number))? / 10_000));
    (0..=u8::MAX).filter_map(of).collect()
}

/// The assignments of a node that has a task of each of the callers. `API` has a virtual IP.
fn assignments(state: &State, callers: &[u8]) -> AssignmentSet {
    let mut set = AssignmentSet::default();
    for endpoints in index(state, None).sets.values() {
        let vip = (endpoints.service == service_id(API)).then(|| [10, 0, 0, 200].into());
        let endpoints = EndpointSet { vip, ..EndpointSet::clone(endpoints) };
        set.insert(AssignmentItem::Endpoints(Arc::new(endpoints)));
    }
    for caller in callers {
        set.insert(AssignmentItem::Task(Arc::new(placed(*caller, *caller, 1, TaskState::Running))));
        let version = state.spec(service_id(*caller), 1).unwrap();
        set.insert(AssignmentItem::SpecVersion(Arc::clone(version)));
    }
    set
}

#[test]
fn shares_follow_a_canary_whose_percentage_changes() {
    let (mut state, api) = (small(), spec("shop_api", json!({TRAFFIC_HTTP: "80"})));
    add(&mut state, API, api.clone());
    let first = index(&state, None);
    assert_eq!(shares(&first), [(API, 100)]);
    add(&mut state, CANARY, api.clone().into_managed_canary(10, 1));
    let second = index(&state, Some(&first));
    assert_eq!(shares(&second), [(API, 90), (CANARY, 10)]);
    assert!(endpoint_set(&second, CANARY).routes.is_empty(), "it must not open ports 80 and 443");
    let canary =
        Service { current: 2, ..Service::clone(state.service(service_id(CANARY)).unwrap()) };
    let next = version(CANARY, 2, api.into_managed_canary(60, 1));
    commit(&mut state, vec![create(next), put(canary, Precondition::Present)]).0.unwrap();
    assert_eq!(shares(&index(&state, Some(&second))), [(API, 40), (CANARY, 60)]);
}

#[test]
fn a_split_counts_only_existing_services_of_its_own_stack() {
    let mut state = small();
    let split = "shop_api=1 next=3 blog_api=4 idle=0";
    add(&mut state, API, spec("shop_api", json!({TRAFFIC_HTTP: "80", TRAFFIC_SPLIT: split})));
    add(&mut state, 20, spec("blog_api", json!({})));
    add(&mut state, 21, spec("shop_idle", json!({})));
    let first = index(&state, None);
    assert_eq!(shares(&first), [(API, 100)]);
    assert_eq!(endpoint_set(&first, 20).traffic, None);
    add(&mut state, 22, spec("shop_next", json!({})));
    assert_eq!(shares(&index(&state, Some(&first))), [(API, 25), (22, 75)]);
}

#[test]
fn older_agents_can_read_a_service_that_balances_by_least_connections() {
    let mut state = small();
    add(
        &mut state,
        API,
        spec("shop_db", json!({BALANCE: "least-connections", TRAFFIC_HTTP: "81"})),
    );
    let index = index(&state, None);
    let set = endpoint_set(&index, API);
    assert_eq!(set.balance, BalanceAlgorithm::RoundRobin);
    assert!(set.traffic.as_ref().unwrap().settings.uses_least_connections);
    assert_eq!(EndpointSet::try_from(types::EndpointSet::from(set)).as_ref(), Ok(set));
}

/// Tries every combination of some rules, and compares with the answers of `swarm network test`.
#[test]
fn the_proxy_serves_exactly_the_callers_that_may_reach_every_version() {
    let rules = [
        "allow shop_a --to shop_api:8080",
        "allow shop_b --to shop_api:80",
        "deny shop_b --to shop_api",
        "deny any --to shop_api:5432",
        "deny shop_a --to shop_api-canary",
    ];
    let callers = [(API, "shop_api"), (20, "shop_a"), (21, "shop_b"), (22, "shop_c")];
    let mut outcomes = [0, 0];
    for subset in 0..1 << rules.len() {
        let chosen = rules.iter().enumerate().filter(|(bit, _)| subset >> bit & 1 == 1);
        let (of_canary, own): (Vec<&str>, Vec<&str>) =
            chosen.map(|(_, rule)| *rule).partition(|rule| rule.ends_with("canary"));
        let labels = json!({TRAFFIC_HTTP: "80", PORTS: "80:8080", BALANCE: "least-connections", NETWORK_RULES: own.join(",")});
        let (mut state, api) = (small(), spec("shop_api", labels));
        let mut canary = api.clone().into_managed_canary(10, 1);
        canary.labels.insert(NETWORK_RULES.to_owned(), of_canary.join(","));
        add(&mut state, API, api);
        add(&mut state, CANARY, canary);
        callers[1..]
            .iter()
            .for_each(|(number, name)| add(&mut state, *number, spec(name, json!({}))));
        let set = assignments(&state, &callers.map(|(number, _)| number));
        let ports = set.proxied_vip_ports();
        for (vip_port, container_port) in [(80, 8080), (8080, 8080), (5432, 5432), (7, 7)] {
            let exact = ports.iter().find(|it| it.port == Some(vip_port));
            let port = exact.or_else(|| ports.iter().find(|it| it.port.is_none())).unwrap();
            for (_, caller) in callers {
                let may_reach = |to: &str| {
                    let [from, to] = [caller, to].map(|it| RulePeer::Service(it.to_owned()));
                    let (port, guarded) =
                        ((Protocol::Tcp, container_port), ProtectedDestinations::default());
                    state.check_connection(&from, &to, Some(port), &guarded).unwrap().is_permitted
                };
                let is_served = port.callers.values().any(|it| it.name == caller);
                let is_allowed = may_reach("shop_api") && may_reach("shop_api-canary");
                assert_eq!(
                    is_served, is_allowed,
                    "{caller} to {vip_port} with {own:?} {of_canary:?}"
                );
                outcomes[usize::from(is_served)] += 1;
            }
        }
    }
    assert!(outcomes.iter().all(|count| *count > 50), "{outcomes:?}");
}
