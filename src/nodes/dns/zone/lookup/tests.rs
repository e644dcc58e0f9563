//! Tests of names that several stacks have, and of services in several networks.

use std::sync::Arc;

use swarm_domain::access::STACK;
use swarm_domain::network::names::hostname_pattern;
use swarm_domain::node::assignment::AssignmentItem;
use swarm_domain::{AssignmentSet, NetworkId, Service, ServiceId, ServiceSpec, Task, TaskState};

use super::super::Zone;
use super::super::fixtures::{ME, ip, set, task};
use super::super::replica::{ZoneReplica, ZoneUpdate};
use super::*;

const NAMES: [&str; 8] = [
    "cache",
    "redis",
    "tasks.cache",
    "cache.net1",
    "cache.default.svc",
    "cache-0.redis",
    "_http._tcp.cache",
    "mq-1",
];

/// The service `cache` of a stack with one task. Their addresses are 10.NETWORK.NUMBER.1 and 2.
fn cache(stack: &str, number: u8, network: u8) -> EndpointSet {
    let web = EndpointSet::clone(set().endpoints.values().next().unwrap());
    let (addr, hostname) = ([10, network, number, 2].into(), Some("mq-1".into()));
    let mut spec = ServiceSpec::default();
    "MQ-{{ .Task.Slot }}".clone_into(&mut spec.task_template.container_spec.hostname);
    EndpointSet {
        network: NetworkId::from_bytes([network; 16]),
        service: ServiceId::from_bytes([number; 16]),
        name: format!("{stack}_cache"),
        stack: Some(stack.to_owned()),
        hostname_pattern: hostname_pattern(&spec).map(Into::into),
        aliases: ["redis", "cache", "cache.default.svc"].map(str::to_owned).into(),
        vip: Some([10, network, number, 1].into()),
        endpoints: vec![Endpoint {
            task: task(number),
            addr,
            hostname,
            ..web.endpoints[0].clone()
        }],
        ..web
    }
}

/// Assignments whose local tasks belong to `stack`.
fn assignments(stack: &str, services: &[&EndpointSet]) -> AssignmentSet {
    let mut set = set();
    let spec = ServiceSpec {
        labels: [(STACK.to_owned(), stack.to_owned())].into(),
        ..ServiceSpec::default()
    };
    let (_, version) = Service::create(ServiceId::from_bytes([7; 16]), spec);
    set.insert(AssignmentItem::SpecVersion(Arc::new(version)));
    for service in services {
        set.insert(AssignmentItem::Endpoints(Arc::new((*service).clone())));
    }
    set
}

fn look_up(stack: &str, services: &[&EndpointSet], name: &str) -> Option<NameRecords> {
    records(Zone::of(&assignments(stack, services), ME), name)
}

/// The records that a task in both networks gets, from the daemon and from the fallback process alike.
fn records(zone: Zone, name: &str) -> Option<NameRecords> {
    let mut replica = ZoneReplica::default();
    let update = serde_json::to_string(&ZoneUpdate::between(&Zone::default(), &zone)).unwrap();
    replica.apply(serde_json::from_str(&update).unwrap());
    let [found, of_fallback] =
        [zone, replica.zone()].map(|it| it.view(ip("10.2.0.22")).unwrap().entry(name));
    assert_eq!(found, of_fallback);
    found
}

#[test]
fn another_stack_never_changes_what_an_own_name_resolves_to() {
    let edits: [fn(&mut EndpointSet, &mut EndpointSet); 8] = [
        |own, other| (own.vip, other.vip) = (None, None),
        |own, _| own.endpoints[0].serving = false,
        |own, _| own.endpoints.clear(),
        |own, _| own.ports.clear(),
        |own, other| (own.stack, other.stack) = (None, None),
        |_, other| other.network = NetworkId::from_bytes([2; 16]),
        |_, other| other.aliases.push("mq-1".to_owned()),
        |_, other| (other.name, other.stack) = ("cache".to_owned(), Some(String::new())),
    ];
    for subset in 0..1 << edits.len() {
        let (mut own, mut other) = (cache("shop", 40, 1), cache("shop_eu", 30, 1));
        for (_, edit) in edits.iter().enumerate().filter(|(bit, _)| subset >> bit & 1 == 1) {
            edit(&mut own, &mut other);
        }
        let zones = [&[&own][..], &[&own, &other]].map(|it| Zone::of(&assignments("shop", it), ME));
        for name in NAMES {
            let [alone, together] =
                zones.each_ref().map(|it| it.view(ip("10.2.0.22")).unwrap().entry(name));
            let alone = alone.unwrap_or_default();
            assert!(subset != 0 || alone != NameRecords::default(), "{name}");
            assert_eq!(together, Some(alone), "{name} with {subset:b}");
        }
    }
}

#[test]
fn other_clients_get_all_stacks_unless_they_use_a_full_name() {
    let (shop, mut blog) = (cache("shop", 40, 1), cache("blog", 30, 1));
    blog.aliases.push("shop_cache".to_owned());
    for stack in ["wiki", ""] {
        let addresses = |name| look_up(stack, &[&shop, &blog], name).unwrap().addresses;
        assert_eq!(addresses("cache"), [ip("10.1.30.1"), ip("10.1.40.1")].into());
        assert_eq!(addresses("shop_cache"), [ip("10.1.40.1")].into());
    }
}

#[test]
fn service_answers_from_its_primary_network_unless_that_lacks_tasks() {
    let secondary = EndpointSet { is_secondary: true, ..cache("shop", 40, 1) };
    let primary = cache("shop", 40, 2);
    let empty = EndpointSet { endpoints: Vec::new(), ..primary.clone() };
    for name in NAMES {
        let [first, second] = [&primary, &secondary].map(|it| look_up("shop", &[it], name));
        assert_eq!(look_up("shop", &[&secondary, &empty], name), second, "{name}");
        assert_eq!(look_up("shop", &[&secondary, &primary], name), first.or(second), "{name}");
    }
}

#[test]
fn removed_service_keeps_its_names_while_a_task_of_its_stack_stops() {
    let (shop, blog) = (cache("shop", 40, 1), cache("blog", 30, 1));
    let running = assignments("shop", &[&blog]);
    let mut stopping = running.clone();
    let client =
        Task { desired: TaskState::Remove, ..Task::clone(running.task(task(22)).unwrap()) };
    stopping.insert(AssignmentItem::Task(Arc::new(client)));
    let zone =
        Zone::of(&assignments("shop", &[&shop, &blog]), ME).next(&stopping, ME, &BTreeMap::new());
    for name in NAMES {
        assert_eq!(records(zone.clone(), name), Some(NameRecords::default()), "{name}");
        assert_eq!(
            records(zone.next(&running, ME, &BTreeMap::new()), name),
            look_up("blog", &[&blog], name)
        );
    }
}
