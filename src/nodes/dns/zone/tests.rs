//! Tests of the names that a set of assignments gives, and of the clients that see them.

use std::sync::Arc;

use swarm_domain::node::assignment::AssignmentItem;
use swarm_domain::{Network, ServiceId, Task};

use super::fixtures::*;
use super::*;

fn zone() -> Zone {
    Zone::default().next(&set(), ME, &BTreeMap::new())
}

/// The answer that a client gets for a name: addresses, or the reason for none.
fn ask(zone: &Zone, client: &str, name: &str) -> String {
    let Some(view) = zone.view(ip(client)) else { return "refused".to_owned() };
    match view.entry(name) {
        None => "not ours".to_owned(),
        Some(entry) => {
            let texts: Vec<String> = entry.addresses.iter().map(IpAddr::to_string).collect();
            texts.join(" ")
        }
    }
}

#[test]
fn names_of_services_slots_and_tasks() {
    let zone = zone();
    let both = "10.1.0.11 10.1.0.12";
    for name in ["web", "tasks.web", "www", "tasks.www", "web.net1", "tasks.web.net1", "www.net1"] {
        assert_eq!(ask(&zone, "127.0.0.1", name), both, "{name}");
    }
    let (first, third) = (format!("web.1.{}", task(11)), format!("web.3.{}", task(13)));
    assert_eq!(ask(&zone, "127.0.0.1", "web.1"), "10.1.0.11");
    assert_eq!(ask(&zone, "127.0.0.1", &first), "10.1.0.11");
    assert_eq!(ask(&zone, "127.0.0.1", &format!("{first}.net1")), "10.1.0.11");
    assert_eq!(ask(&zone, "127.0.0.1", &format!("db.{ME}")), "10.2.0.15");
    assert_eq!(ask(&zone, "127.0.0.1", "web-1.www.net1"), "10.1.0.12", "as in Kubernetes");
    // These names exist, but their tasks do not serve.
    for name in ["idle", "tasks.idle", "web.3", "web-2.www", third.as_str()] {
        assert_eq!(ask(&zone, "127.0.0.1", name), "", "{name}");
    }
    for name in ["", "webx", "web.net2", "net1", "web.4", "web-3.www", "b-0.www", "www.1"] {
        assert_eq!(ask(&zone, "127.0.0.1", name), "not ours", "{name}");
    }
}

#[test]
fn task_whose_daemon_is_down_keeps_only_its_own_names() {
    let mut set = set();
    let mut web = EndpointSet::clone(set.endpoints.values().find(|it| it.name == "Web").unwrap());
    web.endpoints[2].unconfirmed = true;
    set.insert(AssignmentItem::Endpoints(Arc::new(web)));
    let zone = Zone::default().next(&set, ME, &BTreeMap::new());
    assert_eq!(ask(&zone, "127.0.0.1", "tasks.web"), "10.1.0.11 10.1.0.12");
    for name in ["web.3", "web-2.www"] {
        assert_eq!(ask(&zone, "127.0.0.1", name), "10.1.0.13", "{name}");
    }
}

#[test]
fn host_names_resolve_to_serving_tasks_unless_a_service_has_the_name() {
    let mut set = set();
    let before = Zone::default().next(&set, ME, &BTreeMap::new());
    let mut web = EndpointSet::clone(set.endpoints.values().find(|it| it.name == "Web").unwrap());
    for (endpoint, name) in web.endpoints.iter_mut().zip(["mq-1", "www", "mq-3"]) {
        endpoint.hostname = Some(name.into());
    }
    set.insert(AssignmentItem::Endpoints(Arc::new(web)));
    let zone = before.next(&set, ME, &BTreeMap::new());
    for (client, name, expected) in [
        ("10.1.0.20", "mq-1", "10.1.0.11"),
        ("10.1.0.20", "mq-3", ""),
        ("10.1.0.20", "www", "10.1.0.11 10.1.0.12"),
        ("10.2.0.21", "mq-1", "not ours"),
    ] {
        assert_eq!(ask(&zone, client, name), expected, "{name}");
    }
}

#[test]
fn only_the_listed_names_resolve_to_tasks_that_are_not_ready() {
    let mut set = set();
    let mut web = EndpointSet::clone(set.endpoints.values().find(|it| it.name == "Web").unwrap());
    web.aliases.push("Peers.default.svc".to_owned());
    web.not_ready_names = vec!["peers.default.svc".to_owned()];
    web.vip = Some("10.1.0.99".parse().unwrap());
    web.endpoints.iter_mut().for_each(|it| it.started = true);
    // The predecessor of the third task is still stopping.
    let stopping = Endpoint { task: task(9), addr: ip("10.1.0.9"), ..web.endpoints[2].clone() };
    web.endpoints.push(Endpoint { started: false, ..stopping });
    set.insert(AssignmentItem::Endpoints(Arc::new(web)));
    let zone = Zone::default().next(&set, ME, &[(task(11), false)].into());
    for (name, addresses) in [
        ("peers.default.svc", "10.1.0.11 10.1.0.12 10.1.0.13"),
        ("web-0.peers.default.svc", "10.1.0.11"),
        ("web-2.peers.default.svc", "10.1.0.13"),
        ("www", "10.1.0.99"),
        ("tasks.www", "10.1.0.12"),
        ("web-2.www", ""),
        ("web.3", ""),
    ] {
        assert_eq!(ask(&zone, "127.0.0.1", name), addresses, "{name}");
    }
}

#[test]
fn incremental_zone_equals_a_full_rebuild() {
    let first = set();
    let change = |name: &str, edit: &dyn Fn(&mut EndpointSet)| {
        let mut set = first.clone();
        let known = set.endpoints.values().find(|set| set.name == name).unwrap();
        let mut endpoints = EndpointSet::clone(known);
        edit(&mut endpoints);
        set.insert(AssignmentItem::Endpoints(Arc::new(endpoints)));
        set
    };
    let mut without = first.clone();
    let key = (first.networks().next().unwrap().id, ServiceId::from_bytes([1; 16]));
    without.endpoints.remove(&key);
    let sets = [
        change("Web", &|web| web.endpoints.truncate(2)),
        change("Web", &|web| web.endpoints[0].serving = false),
        change("Web", &|web| web.name = "shop".to_owned()),
        change("Web", &|web| web.aliases = vec!["front".to_owned()]),
        change("idle", &|idle| idle.name = "WEB".to_owned()),
        change("idle", &|idle| idle.service = ServiceId::from_bytes([5; 16])),
        without,
        AssignmentSet::default(),
        first.clone(),
    ];
    let mut zone = Zone::default();
    for set in sets.iter().flat_map(|one| sets.iter().flat_map(move |other| [one, other])) {
        zone = zone.next(set, ME, &BTreeMap::new());
        assert!(zone == Zone::default().next(set, ME, &BTreeMap::new()));
    }
}

#[test]
fn a_client_sees_its_networks_only() {
    let zone = zone();
    let sees = |client: &str| {
        (ask(&zone, client, "web") != "not ours", ask(&zone, client, "db") != "not ours")
    };
    assert_eq!(sees("10.1.0.20"), (true, false));
    assert_eq!(sees("10.2.0.21"), (false, true));
    assert_eq!(sees("10.1.0.22"), (true, true), "a task in both, by its address in one");
    assert_eq!(sees("10.1.0.99"), (true, false), "an unknown task of net1");
    for host in ["127.0.0.1", "10.1.255.1", "10.2.255.1", "192.0.2.1"] {
        assert_eq!(sees(host), (true, true), "{host}");
    }
    for stranger in ["192.0.2.2", "172.17.0.2", "fd00::1"] {
        assert_eq!(ask(&zone, stranger, "web"), "refused", "{stranger}");
    }
}

#[test]
fn another_name_server_on_this_host_is_not_ours() {
    let zone = zone();
    let own = |server: &str, port| zone.is_own(server.parse().unwrap(), port);
    for server in ["192.0.2.1:53", "127.0.0.1:53", "192.0.2.2:10053"] {
        assert!(!own(server, 10053), "{server}");
    }
    for server in ["10.1.255.1:53", "10.2.255.1:53", "192.0.2.1:10053", "127.0.0.1:10053"] {
        assert!(own(server, 10053), "{server}");
    }
    assert!(own("192.0.2.1:53", 53));
}

#[test]
fn local_health_can_remove_a_task_but_not_add_one() {
    let local = |task, good| Zone::default().next(&set(), ME, &BTreeMap::from([(task, good)]));
    let without = local(task(11), false);
    assert_eq!(ask(&without, "127.0.0.1", "web"), "10.1.0.12");
    assert_eq!(ask(&without, "127.0.0.1", "web.1"), "");
    assert!(
        without.view(ip("127.0.0.1")).unwrap().entry("_9000._tcp.web").unwrap().services.len() == 1
    );
    assert_eq!(local(task(13), true), zone());
}

#[test]
fn srv_records_list_port_and_tasks() {
    let zone = zone();
    let view = zone.view(ip("127.0.0.1")).unwrap();
    let wanted = |port| {
        let name = |slot, number| format!("web.{slot}.{}", task(number));
        BTreeSet::from([(port, name(1, 11)), (port, name(2, 12))])
    };
    for (name, port) in
        [("_http._tcp.web", 8080), ("_8080._tcp.web", 8080), ("_9000._tcp.web.net1", 9000)]
    {
        assert_eq!(view.entry(name).unwrap().services, wanted(port), "{name}");
    }
    assert_eq!(view.entry("_http._udp.web"), None);
}

#[test]
fn reverse_lookups_return_names() {
    let zone = zone();
    let ask = |client: &str, addr: &str| zone.reverse(&zone.view(ip(client)).unwrap(), ip(addr));
    let name = format!("web.3.{}.net1", task(13));
    assert_eq!(
        ask("10.1.0.20", "10.1.0.13"),
        ReverseLookup::Name(name),
        "also one that does not serve"
    );
    assert_eq!(ask("10.1.0.20", "10.1.0.99"), ReverseLookup::NotFound);
    assert_eq!(
        ask("10.1.0.20", "10.2.0.15"),
        ReverseLookup::NotFound,
        "of a network it does not see"
    );
    assert_eq!(ask("10.1.0.20", "192.0.2.77"), ReverseLookup::External);
}

#[test]
fn virtual_ip_resolves_whether_or_not_tasks_serve() {
    let mut set = set();
    let vip: Ipv4Addr = [10, 1, 0, 77].into();
    for endpoints in set.endpoints.values().cloned().collect::<Vec<_>>() {
        if endpoints.name != "db" {
            let last = u8::from(endpoints.name == "idle");
            let vip = Some([10, 1, 0, 77 + last].into());
            set.insert(AssignmentItem::Endpoints(Arc::new(EndpointSet {
                vip,
                ..(*endpoints).clone()
            })));
        }
    }
    let zone = Zone::default().next(&set, ME, &BTreeMap::new());
    for name in ["web", "WWW.net1", "web.net1"] {
        assert_eq!(ask(&zone, "10.1.0.20", &name.to_lowercase()), vip.to_string(), "{name}");
    }
    assert_eq!(ask(&zone, "10.1.0.20", "tasks.web"), "10.1.0.11 10.1.0.12");
    assert_eq!(ask(&zone, "10.1.0.20", "idle"), "10.1.0.78");
    let view = zone.view(ip("10.1.0.20")).unwrap();
    assert_eq!(zone.reverse(&view, vip.into()), ReverseLookup::Name("web.net1".to_owned()));
}

#[test]
fn dual_stack_names_have_both_addresses() {
    let mut set = set();
    let one = set.networks().find(|network| network.name == "Net1").unwrap();
    let dual = Network { ipv6: "fd00:1::/64".parse().ok(), ..(**one).clone() };
    set.insert(AssignmentItem::Network(Arc::new(dual)));
    let web = set.endpoints.values().find(|it| it.name == "Web").unwrap();
    let vip = Some([10, 1, 0, 77].into());
    set.insert(AssignmentItem::Endpoints(Arc::new(EndpointSet { vip, ..(**web).clone() })));
    let zone = Zone::default().next(&set, ME, &BTreeMap::new());
    assert_eq!(ask(&zone, "10.1.0.20", "web"), "10.1.0.77 fd00:1::4d");
    assert_eq!(ask(&zone, "10.1.0.20", "web.1"), "10.1.0.11 fd00:1::b");
    let both = "10.1.0.11 10.1.0.12 fd00:1::b fd00:1::c";
    assert_eq!(ask(&zone, "10.1.0.20", "tasks.web"), both);
    assert_eq!(ask(&zone, "10.2.0.21", "db"), "10.2.0.15", "the other network has one family");
    let view = zone.view(ip("10.1.0.20")).unwrap();
    let name = |addr| zone.reverse(&view, ip(addr));
    assert_eq!(name("fd00:1::4d"), ReverseLookup::Name("web.net1".to_owned()));
    assert_eq!(
        (name("fd00:1::99"), name("fd00:2::b")),
        (ReverseLookup::NotFound, ReverseLookup::External)
    );
    let web = set.endpoints.values().find(|it| it.name == "Web").unwrap();
    let external_addrs = vec!["192.0.2.7:80".parse().unwrap()];
    set.insert(AssignmentItem::Endpoints(Arc::new(EndpointSet {
        external_addrs,
        ..(**web).clone()
    })));
    let zone = Zone::default().next(&set, ME, &BTreeMap::new());
    assert_eq!(ask(&zone, "10.1.0.20", "web"), "10.1.0.77");
}

#[test]
fn internal_only_client_cannot_resolve_external_names() {
    let mut set = set();
    let one = set.networks().find(|network| network.name == "Net1").unwrap();
    let closed = Network { internal: true, ..(**one).clone() };
    set.insert(AssignmentItem::Network(Arc::new(closed)));
    let zone = Zone::default().next(&set, ME, &BTreeMap::new());
    let confined = |client: &str| zone.view(ip(client)).unwrap().is_internal_only;
    assert!(confined("10.1.0.20") && !confined("10.2.0.21") && !confined("10.1.0.22"));
    assert!(!confined("127.0.0.1"));
}

#[test]
fn standalone_container_resolves_all_its_networks_from_each_address() {
    let mut set = set();
    let networks: Vec<_> = set.networks().map(|network| network.id).collect();
    // One task for each network of a container; the third task belongs to another container.
    for (number, container) in [(30, "c"), (31, "c"), (32, "other")] {
        let service = ServiceId::from_bytes([number; 16]);
        let network = networks[usize::from(number % 2)];
        let addr = format!("10.{}.0.{number}", 1 + number % 2);
        local_task(&mut set, number, &[(network, addr.as_str())]);
        let task = Task { service, ..(**set.task(task(number)).unwrap()).clone() };
        set.insert(AssignmentItem::Task(Arc::new(task)));
        let joins = swarm_domain::network::NetworkAttachmentSpec::default();
        let spec = Arc::new(swarm_domain::ServiceSpec::attachment(service, ME, container, joins));
        let (number, mount_scope) = (1, swarm_domain::admission::AllowedMountPaths::default());
        let version = swarm_domain::SpecVersion {
            service,
            number,
            spec,
            mount_scope,
            volume_limits: swarm_domain::admission::VolumeLimits::new(),
            restricted_images: [].into(),
            route_claims: swarm_domain::route::RouteHostOwnership::default(),
            unmounted: Vec::new(),
        };
        set.insert(AssignmentItem::SpecVersion(Arc::new(version)));
    }
    let zone = Zone::default().next(&set, ME, &BTreeMap::new());
    for client in ["10.1.0.30", "10.2.0.31"] {
        assert_eq!(ask(&zone, client, "tasks.web"), "10.1.0.11 10.1.0.12", "{client}");
        assert_eq!(ask(&zone, client, "db"), "10.2.0.15", "{client}");
    }
    assert_eq!(ask(&zone, "10.1.0.32", "db"), "not ours");
}
