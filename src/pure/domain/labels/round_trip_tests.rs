//! Tests that each reader of labels returns what its writer was given, and that the writers' texts
//! stay the same.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::collection::{btree_map, btree_set, vec};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use crate::cluster::ClusterSpec;
use crate::container::hook::{HookAction, HookActionSpec, HookCommand, HookKind, Hooks};
use crate::container::probe::{
    Probe, ProbeHandler, ProbeHandlerSpec, ProbeKind, ProbeLabelSetting, Probes,
};
use crate::network::endpoint::{
    BalanceAlgorithm, VipPortMapping, add_vip_port_mappings, vip_port_mappings,
};
use crate::network::rule::{
    NetworkRule, RulePeer, RuleVerdict, add_rules_to_labels, rules_from_labels,
};
use crate::node::NodeSpec;
use crate::route::canary::Canary;
use crate::route::writer::{
    RouteSettingValue, RouteSettings, append_route, edit_routes, has_route, write_route_port,
};
use crate::route::{BackendScheme, Middleware, RouteAddress, RouteTable};
use crate::service::Protocol;
use crate::service::job::{JobLabelSetting, JobSchedule, OverlapPolicy, remove_schedule};
use crate::service::mode::Mode;
use crate::task::{format_secret_variables, parse_secret_variables};
use crate::volume::mount::VolumeAffinity;
use crate::{Labels, Nanos, ServiceSpec};

/// The pattern of names of services, volumes and hosts. It matches no keyword of a network rule.
const NAME: &str = "s[a-z0-9]{1,8}";

fn port() -> impl Strategy<Value = u16> {
    1..=u16::MAX
}

fn protocol() -> impl Strategy<Value = Protocol> {
    select(vec![Protocol::Tcp, Protocol::Udp, Protocol::Sctp])
}

fn command() -> impl Strategy<Value = Vec<String>> {
    vec("[ -~]{1,8}", 1..4)
}

/// Generates a probe handler to write to a label, together with the value that parsing the label must return.
fn probe_handler() -> impl Strategy<Value = (ProbeHandlerSpec, ProbeHandler)> {
    prop_oneof![
        (any::<bool>(), port(), "[a-z?=,]{0,8}").prop_map(|(tls, port, path)| {
            let read = ProbeHandler::Http { tls, port, path: format!("/{path}") };
            (ProbeHandlerSpec::Http { tls, port, path }, read)
        }),
        port().prop_map(|port| (ProbeHandlerSpec::Tcp(port), ProbeHandler::Tcp(port))),
        (port(), proptest::option::of("[a-z.]{0,8}")).prop_map(|(port, service)| {
            let read = ProbeHandler::Grpc { port, service: service.clone().unwrap_or_default() };
            (ProbeHandlerSpec::Grpc { port, service }, read)
        }),
        command().prop_map(|it| (ProbeHandlerSpec::Command(it.clone()), ProbeHandler::Command(it))),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 32,
        rng_seed: RngSeed::Fixed(43),
        ..ProptestConfig::default()
    })]

    #[test]
    fn probes_round_trip(
        (written, handler) in probe_handler(),
        seconds in vec(1..=3600_u64, 4),
        (failures, successes) in (1..100_u32, 1..100_u32),
        mut headers in btree_map(NAME, "[ -~]{0,8}", 0..3),
    ) {
        if !matches!(handler, ProbeHandler::Http { .. }) {
            headers.clear();
        }
        let (kind, mut spec) = (ProbeKind::Readiness, ServiceSpec::default());
        kind.write_handler(&mut spec.labels, &written);
        let settings = [
            ProbeLabelSetting::DelaySeconds(seconds[0]),
            ProbeLabelSetting::IntervalSeconds(seconds[1]),
            ProbeLabelSetting::TimeoutSeconds(seconds[2]),
            ProbeLabelSetting::DeadlineSeconds(seconds[3]),
            ProbeLabelSetting::Failures(failures),
            ProbeLabelSetting::Successes(successes),
        ];
        let header_settings =
            headers.clone().into_iter().map(|(name, value)| ProbeLabelSetting::Header { name, value });
        for setting in settings.into_iter().chain(header_settings) {
            kind.write_setting(&mut spec.labels, setting);
        }
        let [delay, interval, timeout, deadline] =
            [0, 1, 2, 3].map(|index| Duration::from_secs(seconds[index]));
        let expected =
            Probe { handler, interval, timeout, failures, successes, delay, deadline, headers };
        assert_eq!(Probes::of(&spec).unwrap().readiness, Some(expected));
        kind.remove_labels(&mut spec.labels);
        assert!(spec.labels.is_empty());
    }

    #[test]
    fn hooks_round_trip(argv in command(), user in "[a-z]{0,2}", sleep in 0..=3600_u64) {
        let run = HookActionSpec { command: argv.clone(), user: user.clone(), ..Default::default() };
        let wait = HookActionSpec { sleep: Some(sleep), ..Default::default() };
        let mut spec = ServiceSpec::default();
        HookKind::PostStart.write(&mut spec.labels, std::slice::from_ref(&run));
        HookKind::PreStop.write(&mut spec.labels, &[wait, run]);
        let run = HookAction::Command(HookCommand { argv, user, ..Default::default() });
        let wait = HookAction::Sleep(Duration::from_secs(sleep));
        let expected = Hooks { post_start: vec![run.clone()], pre_stop: vec![wait, run] };
        assert_eq!(Hooks::of(&spec), Ok(expected));
    }

    #[test]
    fn job_settings_round_trip(
        minute in 0..60_u8,
        overlap in select(vec![OverlapPolicy::Skip, OverlapPolicy::Queue, OverlapPolicy::Allow]),
        (deadline, limit) in (1..100_000_u64, 1..100_000_u64),
        suspended in any::<bool>(),
    ) {
        let mut spec = ServiceSpec { mode: Mode::GlobalJob {}, ..ServiceSpec::default() };
        for setting in [
            JobLabelSetting::Schedule(format!("{minute} 3 * * *")),
            JobLabelSetting::Timezone("Europe/Berlin".to_owned()),
            JobLabelSetting::Overlap(overlap),
            JobLabelSetting::DeadlineSeconds(deadline),
            JobLabelSetting::Suspended(!suspended),
            JobLabelSetting::Suspended(suspended),
            JobLabelSetting::TimeLimitSeconds(limit),
        ] {
            setting.write(&mut spec.labels);
        }
        let read = JobSchedule::of(&spec).unwrap().unwrap();
        assert_eq!(read.text, format!("{minute} 3 * * * Europe/Berlin"));
        assert_eq!((read.overlap, read.suspended), (overlap, suspended));
        assert_eq!(read.deadline, Some(Nanos::from_secs(deadline)));
        remove_schedule(&mut spec.labels);
        assert_eq!(JobSchedule::of(&spec), Ok(None));
        assert_eq!(spec.time_limit(), Ok(Some(Nanos::from_secs(limit))));
    }

    #[test]
    fn routes_round_trip(
        (host, path, https) in (NAME, "(/[a-z]{1,4}){1,2}", any::<bool>()),
        port in port(),
        scheme in select(vec![BackendScheme::Http, BackendScheme::Https, BackendScheme::H2c]),
        sticky in any::<bool>(),
    ) {
        let address = RouteAddress { host: format!("{host}.test"), path, https };
        let ranges = vec!["10.0.0.0/8".to_owned(), "192.0.2.1".to_owned()];
        let settings = RouteSettings {
            allow: Some(ranges.clone()),
            scheme: Some(RouteSettingValue::Typed(scheme)),
            sticky: Some(RouteSettingValue::Typed(sticky)),
            ..RouteSettings::default()
        };
        let mut labels = Labels::new();
        append_route(&mut labels, &address);
        write_route_port(&mut labels, port);
        settings.write_missing(&mut labels);
        assert!(has_route(&labels, &address) && settings.fits(&labels, port));
        assert!(!RouteSettings::default().fits(&labels, port));

        let table = RouteTable::of([("web", &labels, Vec::new())], false);
        assert!(table.notes.is_empty(), "{:?}", table.notes);
        let (route, pool) = (&table.routes[0], &table.pools["web"]);
        assert_eq!((&route.rule, route.https), (&address.rule(), https));
        assert_eq!(pool.members[0].port, Some(port));
        assert_eq!((pool.scheme, pool.sticky.is_some()), (scheme, sticky));
        assert_eq!(route.middlewares, [Middleware::IpAllowList(ranges)]);

        edit_routes(&mut labels, &[], std::slice::from_ref(&address));
        assert!(!has_route(&labels, &address));
        edit_routes(&mut labels, std::slice::from_ref(&address), &[]);
        assert!(has_route(&labels, &address));
    }

    #[test]
    fn canaries_round_trip(of in NAME, percent in 1..100_u32) {
        let (canary, mut labels) = (Canary { of, percent }, Labels::new());
        canary.write(&mut labels);
        assert_eq!(Canary::from_labels(&labels), Some(canary));
    }

    #[test]
    fn port_mappings_round_trip(ports in btree_map(port(), (protocol(), port()), 0..5)) {
        let (mut labels, mut expected) = (Labels::new(), BTreeMap::new());
        for (port, (protocol, target_port)) in ports {
            let mapping = VipPortMapping { protocol, port, target_port };
            let other = VipPortMapping { target_port: target_port ^ 1, ..mapping };
            let conflicts = add_vip_port_mappings(&mut labels, &[mapping, mapping, other]);
            assert_eq!(conflicts, [(other, mapping.to_string())]);
            expected.insert((protocol, port), target_port);
        }
        assert_eq!(vip_port_mappings(&labels), Ok(expected));
    }

    #[test]
    fn network_rules_round_trip(
        parts in btree_set((any::<bool>(), NAME, proptest::option::of((protocol(), port()))), 1..5),
    ) {
        let rules = parts.into_iter().map(|(allows, from, port)| {
            let verdict = if allows { RuleVerdict::Allow } else { RuleVerdict::Deny };
            let to = RulePeer::Service("db".to_owned());
            NetworkRule::new(verdict, RulePeer::Service(from), to, port).unwrap()
        });
        let (rules, mut labels) = (rules.collect::<Vec<_>>(), Labels::new());
        add_rules_to_labels(&mut labels, &[rules.clone(), rules.clone()].concat());
        assert_eq!(rules_from_labels(&labels), Ok(rules));
    }

    #[test]
    fn lists_of_names_round_trip(names in btree_set(NAME, 1..5)) {
        let expected: Vec<&str> = names.iter().map(String::as_str).collect();
        let mut spec = ServiceSpec::default();
        spec.set_default_volume_group(&names);
        spec.set_default_volume_group(&BTreeSet::new());
        assert_eq!(spec.volume_group().collect::<Vec<_>>(), expected);
        let mut node = NodeSpec::default();
        node.change_taints(&names.iter().cloned().collect::<Vec<_>>(), &[]);
        assert_eq!(node.taints().collect::<Vec<_>>(), expected);
        let variables = format_secret_variables(&expected);
        assert_eq!(parse_secret_variables(&variables).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn enumerations_and_switches_round_trip() {
    let mode = Mode::Replicated { replicas: Some(1) };
    let mut spec = ServiceSpec { mode, ..ServiceSpec::default() };
    for algorithm in [
        BalanceAlgorithm::SourceAddress,
        BalanceAlgorithm::LeastConnections,
        BalanceAlgorithm::RoundRobin,
    ] {
        algorithm.write(&mut spec.labels);
        assert_eq!(BalanceAlgorithm::validate(&spec.labels), Ok(()));
        assert_eq!(BalanceAlgorithm::of(&spec.labels), algorithm);
    }
    for affinity in [
        VolumeAffinity::Binds,
        VolumeAffinity::Prefers,
        VolumeAffinity::Free,
        VolumeAffinity::Shared,
    ] {
        assert_eq!(affinity.label_value().and_then(VolumeAffinity::named), Some(affinity));
    }
    spec.set_once().unwrap();
    assert!(spec.is_once());
    spec.unset_once();
    assert!(!spec.is_once());
    let mut cluster = ClusterSpec::default();
    for is_enabled in [true, false] {
        cluster.set_rebalance(is_enabled);
        assert_eq!(cluster.rebalances(), is_enabled);
    }
}

/// Label values must keep their exact spelling. Otherwise, redeploying an unchanged stack file would update the service.
#[test]
fn texts_with_several_valid_spellings_stay_the_same() {
    let mut labels = Labels::new();
    let grpc = ProbeHandlerSpec::Grpc { port: 9, service: Some(String::new()) };
    ProbeKind::Liveness.write_handler(&mut labels, &grpc);
    ProbeKind::Liveness.write_setting(&mut labels, ProbeLabelSetting::DelaySeconds(120));
    let shell = ProbeHandlerSpec::Command(["sh", "-c", "true"].map(str::to_owned).to_vec());
    ProbeKind::Startup.write_handler(&mut labels, &shell);
    JobLabelSetting::TimeLimitSeconds(3600).write(&mut labels);
    let mapping = |protocol| VipPortMapping { protocol, port: 53, target_port: 5353 };
    add_vip_port_mappings(&mut labels, &[mapping(Protocol::Udp), mapping(Protocol::Tcp)]);
    for rule in ["deny any --to db", "allow web --to db:5432"] {
        add_rules_to_labels(&mut labels, &[rule.parse().unwrap()]);
    }
    for route in ["http://b.test", "a.test/api"] {
        append_route(&mut labels, &RouteAddress::parse(route).unwrap());
    }
    let lines: Vec<_> = labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let expected = [
        "swarm.network.rules=allow web --to db:5432, deny any --to db",
        "swarm.ports=53:5353/udp 53:5353",
        "swarm.probe.liveness=grpc://:9/",
        "swarm.probe.liveness.delay=120s",
        r#"swarm.probe.startup=["sh","-c","true"]"#,
        "swarm.route=http://b.test a.test/api",
        "swarm.timeout=3600s",
    ];
    assert_eq!(lines, expected);
}
