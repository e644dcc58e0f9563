//! Random scenarios: whatever happens, in any order, the invariants hold after every change of
//! every plan, a second plan changes nothing, and the dirty set omits nothing (`World::pass` checks
//! these).

use std::time::Duration;

use proptest::prelude::*;
use swarm_domain::container::resources::{Reservations, ResourceRequirements};
use swarm_domain::labels::{DISRUPTION_MAX_UNAVAILABLE, SPREAD, STATEFUL};
use swarm_domain::network::NetworkAttachmentSpec;
use swarm_domain::node::degradation::DegradationKind;
use swarm_domain::node::{Availability, Description, NodeSpec};
use swarm_domain::service::once::LABEL_ONCE;
use swarm_domain::service::placement::Placement;
use swarm_domain::service::policy::{FailureAction, RestartPolicy, UpdateOrder, UpdatePolicy};
use swarm_domain::service::slot_command::ReplicaCommandKind;
use swarm_domain::service::{EndpointSpec, Mode, PortConfig, PublishMode};
use swarm_domain::{Nanos, ServiceSpec, Task, TaskState};

use super::world::{Behaviour, World};

#[derive(Clone, Debug)]
enum Step {
    AddNode,
    RemoveNode(usize),
    Availability(usize, u8),
    Zone(usize, bool),
    Silence(usize, bool),
    Hear(usize),
    Create(ServiceOptions),
    Update(usize, ServiceOptions),
    RollBack(usize),
    Network(bool),
    Remove(usize),
    EndTask(usize, u8),
    SlotCommand(usize, u8),
    Image(u8, u8),
    Advance(u32),
    Agents,
    Pass,
    Elect,
}

#[derive(Clone, Debug)]
struct ServiceOptions {
    image: u8,
    replicas: Option<u8>,
    parallelism: u8,
    flags: [bool; 6],
    action: u8,
    attempts: u8,
    /// Selects the [`NETWORKS`] that the tasks join, as far as they exist; without any, the tasks
    /// join the default network.
    networks: [bool; 2],
    publishes: bool,
    mounts: bool,
}

/// Networks with room for all tasks. On a full network the planner needs a second pass, once
/// addresses are free (`network_is_full.txt`).
const NETWORKS: [(&str, &str); 2] =
    [("back", "subnet=10.9.0.0/24"), ("front", "subnet=10.9.1.0/24")];

fn options() -> impl Strategy<Value = ServiceOptions> {
    let replicas = prop::option::weighted(0.8, 0..6u8);
    let ways = any::<([bool; 2], bool, bool)>();
    (0..3u8, replicas, 0..3u8, any::<[bool; 6]>(), 0..3u8, 0..3u8, ways).prop_map(
        |(image, replicas, parallelism, flags, action, attempts, (networks, publishes, mounts))| {
            ServiceOptions {
                image,
                replicas,
                parallelism,
                flags,
                action,
                attempts,
                networks,
                publishes,
                mounts,
            }
        },
    )
}

fn step() -> impl Strategy<Value = Step> {
    let which = 0..8usize;
    prop_oneof![
        2 => Just(Step::AddNode),
        1 => which.clone().prop_map(Step::RemoveNode),
        2 => (which.clone(), 0..3u8).prop_map(|(a, b)| Step::Availability(a, b)),
        1 => (which.clone(), any::<bool>()).prop_map(|(a, b)| Step::Zone(a, b)),
        2 => (which.clone(), any::<bool>()).prop_map(|(a, b)| Step::Silence(a, b)),
        2 => which.clone().prop_map(Step::Hear),
        2 => options().prop_map(Step::Create),
        4 => (which.clone(), options()).prop_map(|(a, b)| Step::Update(a, b)),
        1 => which.clone().prop_map(Step::RollBack),
        1 => any::<bool>().prop_map(Step::Network),
        1 => which.clone().prop_map(Step::Remove),
        4 => (0..40usize, 0..3u8).prop_map(|(a, b)| Step::EndTask(a, b)),
        3 => (0..40usize, 0..4u8).prop_map(|(a, b)| Step::SlotCommand(a, b)),
        1 => (0..3u8, 0..4u8).prop_map(|(a, b)| Step::Image(a, b)),
        6 => (1..20_000u32).prop_map(Step::Advance),
        6 => Just(Step::Agents),
        6 => Just(Step::Pass),
        1 => Just(Step::Elect),
    ]
}

/// The spec for the options; a service keeps its mode.
fn spec(name: &str, options: &ServiceOptions, mode: Option<Mode>) -> ServiceSpec {
    let [start_first, constrained, port, heavy, bounded, slow] = options.flags;
    let mut spec = ServiceSpec { name: name.to_owned(), ..ServiceSpec::default() };
    let template = &mut spec.task_template;
    template.container_spec.image = format!("image{}", options.image);
    let mut placement = Placement::default();
    if constrained {
        placement.constraints.push("node.labels.zone==a".to_owned());
    }
    placement.max_replicas = if bounded { 2 } else { 0 };
    template.placement = Some(placement);
    template.restart_policy = Some(RestartPolicy {
        delay: Some(Nanos::from_secs(2)),
        max_attempts: Some(options.attempts.into()),
        ..RestartPolicy::default()
    });
    if heavy {
        let reservations = Reservations { nano_cpus: 700_000_000, ..Reservations::default() };
        template.resources = Some(ResourceRequirements {
            reservations: Some(reservations),
            ..ResourceRequirements::default()
        });
        super::devices::request(template, ["0", "1", "@0"][usize::from(options.image)]);
    }
    if port {
        let port = PortConfig {
            published_port: 80,
            target_port: 80,
            publish_mode: PublishMode::Host,
            ..PortConfig::default()
        };
        spec.endpoint_spec = Some(EndpointSpec { ports: vec![port], ..EndpointSpec::default() });
    }
    if options.publishes {
        let ports = &mut spec.endpoint_spec.get_or_insert_with(EndpointSpec::default).ports;
        ports.extend(super::networks::ports("80,80/udp,81"));
    }
    if options.mounts {
        super::volumes::mount(&mut spec.task_template.container_spec, "data");
    }
    spec.update_config = Some(UpdatePolicy {
        parallelism: options.parallelism.into(),
        delay: slow.then_some(Nanos::from_secs(3)),
        failure_action: Some(match options.action {
            0 => FailureAction::Pause,
            1 => FailureAction::Continue,
            _ => FailureAction::Rollback,
        }),
        order: start_first.then_some(UpdateOrder::StartFirst),
        ..UpdatePolicy::default()
    });
    spec.mode = match (mode, options.replicas) {
        (Some(Mode::Global {}), _) | (None, None) => Mode::Global {},
        (_, replicas) => Mode::Replicated { replicas: Some(replicas.unwrap_or(2).into()) },
    };
    // Every second replicated service runs at most once, for good.
    if spec.replicas().is_some() && name.ends_with(['0', '2', '4', '6', '8']) {
        spec.labels.insert(LABEL_ONCE.to_owned(), "true".to_owned());
    }
    // Every third service has a priority that preempts the others.
    if name.ends_with(['0', '3', '6', '9']) {
        spec.labels.insert("swarm.priority".to_owned(), "1".to_owned());
    }
    add_limits(&mut spec, options);
    spec
}

/// Gives some replicated services a disruption budget, spread constraints or ordered replicas. These follow from other
/// options, so that the stored seeds of earlier failures keep their steps.
fn add_limits(spec: &mut ServiceSpec, options: &ServiceOptions) {
    let (image, attempts) = (usize::from(options.image), usize::from(options.attempts));
    let spreads =
        ["node.labels.zone:max-skew=1", "node.hostname:max-skew=1,node.labels.zone:max-replicas=3"];
    let labels = [
        (DISRUPTION_MAX_UNAVAILABLE, ["1", "0"].get(attempts).copied()),
        (SPREAD, spreads.get(image).copied().filter(|_| options.parallelism != 1)),
        (STATEFUL, options.publishes.then_some("ordered")),
    ];
    if spec.replicas().is_some() {
        let set = labels.into_iter().filter_map(|(key, value)| Some((key.into(), value?.into())));
        spec.labels.extend(set);
    }
}

/// Adds the networks in the options to a spec, except those that do not exist.
fn joining(world: &World, mut spec: ServiceSpec, options: &ServiceOptions) -> ServiceSpec {
    let named = NETWORKS.iter().zip(options.networks).filter(|(_, joins)| *joins);
    let there = named.filter(|((name, _), _)| world.state.networks_named(name).is_some());
    let attachment = |target: &str| NetworkAttachmentSpec {
        target: target.to_owned(),
        ..NetworkAttachmentSpec::default()
    };
    spec.task_template.networks = there.map(|((name, _), _)| attachment(name)).collect();
    spec
}

fn pick<T>(mut all: Vec<T>, which: usize) -> Option<T> {
    if all.is_empty() {
        return None;
    }
    let index = which % all.len();
    Some(all.swap_remove(index))
}

fn node(world: &World, which: usize) -> Option<String> {
    pick(world.state.nodes.values().map(|node| world.name_of(node.id)).collect(), which)
}

fn service(world: &World, which: usize) -> Option<String> {
    let wanted = world.state.services.values().filter(|it| !it.removing);
    pick(wanted.map(|it| it.name.clone()).collect(), which)
}

fn change_nodes(world: &mut World, step: &Step, count: usize) -> Option<()> {
    match *step {
        Step::AddNode if world.state.nodes.len() < 6 => {
            let hostname = format!("n{count}");
            let mut description = Description { hostname, ..Description::default() };
            description.resources.nano_cpus = 2_000_000_000;
            super::devices::install(&mut description, 2);
            let mut spec = NodeSpec::default();
            spec.labels.insert("zone".to_owned(), "a".to_owned());
            world.add_node(description, spec, None);
        }
        Step::RemoveNode(which) => world.remove_node(&node(world, which)?),
        Step::Availability(which, value) => {
            let name = node(world, which)?;
            world.edit_node(&name, |node| {
                node.spec.availability = match value {
                    0 => Availability::Pause,
                    1 => Availability::Drain,
                    _ => Availability::Active,
                };
            });
        }
        Step::Zone(which, in_a) => {
            let name = node(world, which)?;
            let zone = if in_a { "a" } else { "b" };
            world.edit_node(&name, |node| {
                node.spec.labels.insert("zone".to_owned(), zone.to_owned());
            });
        }
        Step::Silence(which, closed) => {
            let closed_at = closed.then_some(world.now);
            world.silence(&node(world, which)?, closed_at);
        }
        Step::Hear(which) => world.resume_heartbeats(&node(world, which)?),
        _ => {}
    }
    Some(())
}

fn change_services(world: &mut World, step: &Step, count: usize) -> Option<()> {
    match step {
        Step::Create(options) if world.state.services.len() < 4 => {
            let spec = spec(&format!("s{count}"), options, None);
            world.create_service(joining(world, spec, options));
        }
        Step::Update(which, options) => {
            let name = service(world, *which)?;
            let mode = world.spec(&name).mode;
            let spec = joining(world, spec(&name, options, Some(mode)), options);
            world.update_service(spec);
        }
        Step::RollBack(which) => {
            let name = service(world, *which)?;
            let service = world.state.service_named(&name)?;
            let previous = world.state.spec(service.id, service.previous?)?;
            let has = |network: &str| world.state.has_network(network);
            if !previous.spec.cluster_networks().all(has) {
                return None;
            }
            world.roll_back(&name);
        }
        Step::Remove(which) => world.remove_service(&service(world, *which)?),
        // Creates one of the two networks, or removes it if it exists and is unused.
        Step::Network(second) => {
            let (name, subnet) = NETWORKS[usize::from(*second)];
            let _refused = match world.state.networks_named(name) {
                Some(_) => super::networks::remove(world, name),
                None => super::networks::create(world, name, &[subnet]),
            };
        }
        Step::EndTask(which, how) => {
            // A silent node reports nothing.
            let is_heard =
                |task: &Task| !task.node.is_some_and(|id| world.silent.contains_key(&id));
            let placed = world.state.tasks.values().filter(|it| it.may_run() && is_heard(it));
            let id = pick(placed.map(|task| task.id).collect(), *which)?;
            let how = [TaskState::Failed, TaskState::Complete, TaskState::Rejected][*how as usize];
            world.end_task(id, how);
        }
        Step::SlotCommand(which, how) => slot_command(world, *which, *how)?,
        Step::Image(image, how) => {
            let name = format!("image{image}");
            match how {
                0 => world.behaviours.insert(name, Behaviour::Stuck),
                1 => world.behaviours.insert(name, Behaviour::Fails(Duration::from_secs(3))),
                _ => world.behaviours.remove(&name),
            };
        }
        _ => {}
    }
    Some(())
}

/// Issues a command for the slot of a task.
fn slot_command(world: &mut World, which: usize, how: u8) -> Option<()> {
    let task = pick(world.state.tasks.values().cloned().collect(), which)?;
    let service = world.state.service(task.service).filter(|service| !service.removing)?;
    let has_places = world.state.current_spec(service)?.replicas().is_some_and(|count| count > 0);
    let options = match how {
        0 => ReplicaCommandKind::Stopped,
        1 => ReplicaCommandKind::Start,
        2 if has_places => ReplicaCommandKind::Remove,
        _ => ReplicaCommandKind::Restart,
    };
    let name = service.name.clone();
    world.slot_command(&name, task.slot, options);
    Some(())
}

fn perform(world: &mut World, step: &Step, count: usize) {
    let _nothing_to_pick_from = change_nodes(world, step, count);
    let _nothing_to_pick_from = change_services(world, step, count);
    match step {
        Step::Advance(millis) => world.advance(Duration::from_millis((*millis).into())),
        Step::Agents => {
            world.agents();
        }
        Step::Pass => {
            world.pass();
        }
        Step::Elect if count.is_multiple_of(2) => {
            world.set_clock_back(Duration::from_secs(if count.is_multiple_of(4) {
                7
            } else {
                864_000
            }));
        }
        Step::Elect => world.elect(),
        // The ingress settings follow from other steps, so that the stored seeds of earlier failures keep their steps.
        Step::Zone(which, _) => {
            let constraints: &[&str] = if *which < 6 { &["node.labels.zone==b"] } else { &[] };
            let known = &world.state.cluster.as_ref().unwrap().spec;
            if known.ingress_nodes().is_restricted() == constraints.is_empty() {
                super::networks::choose_ingress_nodes(world, constraints).unwrap();
            }
        }
        // So do the faults of nodes.
        Step::SlotCommand(which, how) => {
            let kinds = [DegradationKind::Shortage, DegradationKind::NoEngine];
            if let Some(name) = node(world, *which) {
                super::nodes::degrade(world, &name, kinds.get(usize::from(*how)).copied());
            }
        }
        Step::Hear(which) => {
            if let Some(name) = service(world, *which) {
                super::networks::toggle_rule(world, &name).unwrap();
            }
        }
        _ => {}
    }
}

/// After all faults have ended, exactly the desired tasks run.
fn assert_converges(world: &mut World) {
    world.behaviours.clear();
    let names: Vec<String> =
        world.state.nodes.values().map(|node| world.name_of(node.id)).collect();
    for name in names {
        world.resume_heartbeats(&name);
        super::nodes::degrade(world, &name, None);
        world.edit_node(&name, |node| {
            node.spec.availability = Availability::Active;
            node.spec.labels.insert("zone".to_owned(), "a".to_owned());
        });
    }
    let services: Vec<String> = (0..4).filter_map(|which| service(world, which)).collect();
    let plain = ServiceOptions {
        image: 9,
        replicas: Some(2),
        parallelism: 0,
        flags: [false; 6],
        action: 1,
        attempts: 0,
        networks: [false; 2],
        publishes: false,
        mounts: false,
    };
    for name in services {
        let stopped: Vec<_> = world.state.service_named(&name).unwrap().stopped_slots().collect();
        stopped
            .into_iter()
            .for_each(|slot| world.slot_command(&name, slot, ReplicaCommandKind::Start));
        let mode = world.spec(&name).mode;
        world.update_service(spec(&name, &plain, Some(mode)));
    }
    world.advance(Duration::from_secs(200));
    // The networks are no longer in use.
    let named: Vec<_> =
        NETWORKS.iter().filter(|it| world.state.networks_named(it.0).is_some()).collect();
    named.iter().for_each(|(name, _)| super::networks::remove(world, name).unwrap());
    world.settle();
    assert_eq!(world.state.networks.len(), 1, "a removed network is still there");
    for service in world.state.services.values() {
        assert!(!service.removing, "a removed service is still there");
        let tasks = world.state.tasks_of(service.id);
        let running = tasks.filter(|it| it.is_live() && it.status.state == TaskState::Running);
        let spec = world.state.current_spec(service).unwrap();
        let nodes = world.state.nodes.len();
        let wanted = spec.replicas().map_or(nodes, |it| usize::try_from(it).unwrap());
        let wanted = if nodes == 0 { 0 } else { wanted };
        assert_eq!(running.count(), wanted, "{service:?}");
    }
}

/// 96 scenarios, or the number in `PROPTEST_CASES`.
fn config() -> ProptestConfig {
    let given = ProptestConfig::default();
    let cases = if std::env::var_os("PROPTEST_CASES").is_some() { given.cases } else { 96 };
    ProptestConfig { cases, ..given }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn whatever_happens_the_invariants_hold(
        steps in prop::collection::vec(step(), 1..60),
        history in 0..4i64,
    ) {
        let mut world = World::new(history, 24, swarm_domain::Format::NEWEST);
        for (count, step) in steps.iter().enumerate() {
            perform(&mut world, step, count);
        }
        assert_converges(&mut world);
    }
}
