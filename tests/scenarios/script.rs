//! The language of the scenarios: one command per line, expected output after `>`.

use std::fmt::Write as _;
use std::time::Duration;

use swarm_domain::container::resources::{Reservations, ResourceRequirements};
use swarm_domain::container::{PullOptions, RegistryAuth};
use swarm_domain::node::{Membership, Reachability};
use swarm_domain::service::autoscale::Autoscale;
use swarm_domain::service::once::LABEL_ONCE;
use swarm_domain::service::placement::{Placement, Preference, SpreadOver};
use swarm_domain::service::policy::{
    FailureAction, RestartCondition, RestartPolicy, UpdateOrder, UpdatePolicy,
};
use swarm_domain::service::{EndpointSpec, Mode, PortConfig, PublishMode};
use swarm_domain::task::Slot;
use swarm_domain::{Format, Nanos, NodeId, RaftId, ServiceSpec, Task, TaskId, TaskState};
use swarm_planner::RaftMembershipOrLeaderChange;
use swarm_state::ObjectKey;

use super::world::{Behaviour, World};

/// Runs a scenario and returns its text with the current output.
pub(crate) fn run(text: &str) -> String {
    let mut world = World::new(5, 16, Format::NEWEST);
    let mut out = String::new();
    for line in text.lines().filter(|line| !line.starts_with('>')) {
        writeln!(out, "{line}").unwrap();
        let command = line.split('#').next().unwrap();
        let words: Vec<&str> = command.split_whitespace().collect();
        if !words.is_empty() {
            for output in step(&mut world, &words) {
                writeln!(out, "> {output}").unwrap();
            }
        }
    }
    out
}

pub(crate) fn step(world: &mut World, words: &[&str]) -> Vec<String> {
    match *words {
        ["cluster", ref options @ ..] => *world = cluster(options),
        ["node", ref rest @ ..] => super::nodes::step(world, rest),
        ["manager", "join", name] => return joined(world, name),
        ["manager", "moves", name, addr] => world.relocate(name, addr.parse().unwrap()),
        ["raft", "silent", name] => {
            let id = world.raft_id(name);
            world.raft.silent.insert(id);
        }
        ["raft", "joint"] => world.raft.is_joint = true,
        ["raft", "behind", name, entries] => {
            let id = world.raft_id(name);
            world.raft.learners.insert(id, entries.parse().unwrap());
        }
        ["elect"] => world.elect(),
        ["clock", ref rest @ ..] => super::clock::step(world, rest),
        ["leader", "unreachable"] => world.cut_leader_off(),
        ["leader", "reachable"] => world.bring_leader_back(),
        ["leader", "moved"] => world.move_leader(),
        ["root", ref rest @ ..] => return super::roots::step(world, rest),
        ["service", "create", name, ref options @ ..] => {
            let mut spec = ServiceSpec { name: name.to_owned(), ..ServiceSpec::default() };
            options.iter().for_each(|it| set_service(&mut spec, it));
            if let Err(rejection) = world.try_create_service(spec) {
                return vec![format!("error: {rejection}")];
            }
        }
        ["rebalance"] => return world.rebalance(),
        ["network", ref rest @ ..] => return super::networks::step(world, rest),
        ["volume", ref rest @ ..] => return super::volumes::step(world, rest),
        ["service", "update", name, ref options @ ..] => {
            let mut spec = world.spec(name);
            options.iter().for_each(|it| set_service(&mut spec, it));
            world.update_service(spec);
        }
        ["service", "rollback", name] => world.roll_back(name),
        ["service", "autoscale", name, "off"] => world.autoscale(name, None),
        ["service", "autoscale", name, ref options @ ..] => {
            world.autoscale(name, Some(autoscale(options)));
        }
        ["load", name, percent] => {
            let id = world.state.service_named(name).unwrap().id;
            let percent = percent.trim_end_matches('%').parse().unwrap();
            world.loads.entry(id).or_default().0 = percent;
        }
        ["service", "rm", name] => world.remove_service(name),
        ["image", name, ref rest @ ..] => image(world, name, rest),
        ["task", ref rest @ ..] => super::tasks::step(world, rest),
        ["settle"] => world.settle(),
        ["plan"] => {
            world.pass();
        }
        ["advance", time] => world.advance(duration(time)),
        ["show", ref rest @ ..] => return show(world, rest),
        ref other => panic!("what is {other:?}?"),
    }
    Vec::new()
}

fn show(world: &mut World, words: &[&str]) -> Vec<String> {
    match *words {
        ["nodes"] => nodes(world),
        ["service", name] => service(world, name),
        ["tasks", name] => tasks(world, name, |_| true),
        ["retained", name] => retained(world, name),
        ["restarts", name] => super::tasks::restarts(world, name),
        ["live", name] => tasks(world, name, Task::is_live),
        ["evictions", name] => super::tasks::evictions(world, name),
        ["traffic", name] => super::nodes::traffic(world, name),
        ["staying"] => super::tasks::staying(world),
        ["runs", name] => super::clock::runs(world, name),
        ["spread", name] => spread(world, name),
        ["addresses"] => addresses(world),
        ["managers"] => managers(world),
        ["format"] => format(world),
        ["versions", name] => versions(world, name),
        ref other => panic!("what is {other:?}?"),
    }
}

fn autoscale(options: &[&str]) -> Autoscale {
    let mut policy = Autoscale::up_to(1);
    for option in options {
        match option.split_once('=').unwrap() {
            ("min", value) => policy.min = value.parse().unwrap(),
            ("max", value) => policy.max = value.parse().unwrap(),
            ("cpu", value) => policy.cpu = Some(value.parse().unwrap()),
            other => panic!("what is {other:?}?"),
        }
    }
    policy
}

/// Sets the behaviour of the tasks that run an image.
fn image(world: &mut World, name: &str, words: &[&str]) {
    let behaviour = match *words {
        ["fails", "after", time] => Behaviour::Fails(duration(time)),
        ["stuck"] => Behaviour::Stuck,
        ["missing"] => Behaviour::Missing,
        ["unready"] => Behaviour::Unready,
        ["overdue"] => Behaviour::Overdue,
        ["works"] => {
            world.behaviours.remove(name);
            return;
        }
        ref other => panic!("what is {other:?} of an image?"),
    };
    world.behaviours.insert(name.to_owned(), behaviour);
}

fn cluster(options: &[&str]) -> World {
    let (mut history, mut prefix, mut format) = (5, 16, Format::NEWEST);
    for option in options {
        match option.split_once('=').unwrap() {
            ("history", value) => history = value.parse().unwrap(),
            ("prefix", value) => prefix = value.parse().unwrap(),
            ("format", value) => format = Format(value.parse().unwrap()),
            other => panic!("what is {other:?}?"),
        }
    }
    World::new(history, prefix, format)
}

pub(super) fn duration(text: &str) -> Duration {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap());
    let number: u64 = number.parse().unwrap();
    match unit {
        "ms" => Duration::from_millis(number),
        "s" => Duration::from_secs(number),
        "m" => Duration::from_secs(number * 60),
        "h" => Duration::from_secs(number * 3600),
        other => panic!("what is {other}?"),
    }
}

fn nanos(text: &str) -> Nanos {
    Nanos(u64::try_from(duration(text).as_nanos()).unwrap())
}

pub(super) fn nano_cpus(text: &str) -> i64 {
    let (whole, part) = text.split_once('.').unwrap_or((text, "0"));
    let part: i64 = format!("{part:0<9}").parse().unwrap();
    whole.parse::<i64>().unwrap() * 1_000_000_000 + part
}

pub(super) fn bytes(text: &str) -> i64 {
    let (number, unit) = text.split_at(text.len() - 1);
    let number: i64 = number.parse().unwrap();
    number
        << match unit {
            "M" => 20,
            "G" => 30,
            other => panic!("what is {other}?"),
        }
}

fn set_service(spec: &mut ServiceSpec, option: &str) {
    let (key, value) = option.split_once('=').unwrap();
    let template = &mut spec.task_template;
    match key {
        "image" => value.clone_into(&mut template.container_spec.image),
        "auth" => {
            let registry_auth = RegistryAuth::new(value.to_owned());
            template.container_spec.pull_options = Some(PullOptions { registry_auth });
        }
        "replicas" => spec.mode = Mode::Replicated { replicas: Some(value.parse().unwrap()) },
        "mode" if value == "global-job" => spec.mode = Mode::GlobalJob {},
        "mode" => spec.mode = Mode::Global {},
        "job" => {
            let (total, at_once) = value.split_once('/').unwrap();
            spec.mode = Mode::ReplicatedJob {
                max_concurrent: Some(at_once.parse().unwrap()),
                total_completions: Some(total.parse().unwrap()),
            };
        }
        "volume" => super::volumes::mount(&mut template.container_spec, value),
        "gpus" => super::devices::request(template, value),
        "force" => template.force_update = value.parse().unwrap(),
        "canary" => {
            spec.labels.insert("swarm.route.canary".to_owned(), value.replace('_', " "));
        }
        "label" => drop(spec.labels.insert("label".to_owned(), value.to_owned())),
        _ if key.starts_with("swarm.") || key == swarm_domain::service::DEPENDS_ON => {
            spec.labels.insert(key.to_owned(), value.to_owned());
        }
        "once" => {
            spec.labels.insert(LABEL_ONCE.to_owned(), value.to_owned());
        }
        "schedule" | "timezone" | "overlap" | "deadline" | "suspended" => {
            super::clock::set(spec, key, value);
        }
        "network" => {
            let named = value.split(',').map(|name| swarm_domain::network::NetworkAttachmentSpec {
                target: name.to_owned(),
                ..Default::default()
            });
            template.networks = named.collect();
        }
        "cpu" | "mem" => {
            let resources = template.resources.get_or_insert_with(ResourceRequirements::default);
            let reserved = resources.reservations.get_or_insert_with(Reservations::default);
            match key {
                "cpu" => reserved.nano_cpus = nano_cpus(value),
                _ => reserved.memory_bytes = bytes(value),
            }
        }
        "publish" => {
            let endpoint = spec.endpoint_spec.get_or_insert_with(EndpointSpec::default);
            endpoint.ports = super::networks::ports(value);
        }
        "port" => {
            let port = value.parse().unwrap();
            let port = PortConfig {
                target_port: port,
                published_port: port,
                publish_mode: PublishMode::Host,
                ..PortConfig::default()
            };
            spec.endpoint_spec.get_or_insert_with(EndpointSpec::default).ports.push(port);
        }
        "constraint" | "spread" | "max_per_node" | "arch" => {
            set_placement(template.placement.get_or_insert_with(Placement::default), key, value);
        }
        _ => set_policy(spec, key, value),
    }
}

fn set_placement(placement: &mut Placement, key: &str, value: &str) {
    match key {
        "constraint" if value == "none" => placement.constraints.clear(),
        "constraint" => placement.constraints.push(value.to_owned()),
        "spread" => placement
            .preferences
            .push(Preference { spread: Some(SpreadOver { spread_descriptor: value.to_owned() }) }),
        "arch" => placement.platforms.push(swarm_domain::node::Platform {
            architecture: value.to_owned(),
            os: "linux".to_owned(),
        }),
        _ => placement.max_replicas = value.parse().unwrap(),
    }
}

fn set_policy(spec: &mut ServiceSpec, key: &str, value: &str) {
    let (group, key) = key.split_once('.').unwrap_or_else(|| panic!("what is {key}?"));
    let update = || UpdatePolicy { parallelism: 1, ..UpdatePolicy::default() };
    match group {
        "restart" => {
            let template = &mut spec.task_template;
            let policy = template.restart_policy.get_or_insert_with(RestartPolicy::default);
            match key {
                "condition" => {
                    policy.condition = Some(match value {
                        "none" => RestartCondition::None,
                        "on-failure" => RestartCondition::OnFailure,
                        _ => RestartCondition::Any,
                    });
                }
                "delay" => policy.delay = Some(nanos(value)),
                "max_attempts" => policy.max_attempts = Some(value.parse().unwrap()),
                "window" => policy.window = Some(nanos(value)),
                other => panic!("what is {other}?"),
            }
        }
        "update" => set_update(spec.update_config.get_or_insert_with(update), key, value),
        "rollback" => set_update(spec.rollback_config.get_or_insert_with(update), key, value),
        other => panic!("what is {other}?"),
    }
}

fn set_update(policy: &mut UpdatePolicy, key: &str, value: &str) {
    match key {
        "parallelism" => policy.parallelism = value.parse().unwrap(),
        "delay" => policy.delay = Some(nanos(value)),
        "monitor" => policy.monitor = Some(nanos(value)),
        "max_failure_ratio" => policy.max_failure_ratio = value.parse().unwrap(),
        "on_failure" => {
            policy.failure_action = Some(match value {
                "continue" => FailureAction::Continue,
                "rollback" => FailureAction::Rollback,
                _ => FailureAction::Pause,
            });
        }
        "order" => {
            policy.order = Some(match value {
                "start-first" => UpdateOrder::StartFirst,
                _ => UpdateOrder::StopFirst,
            });
        }
        other => panic!("what is {other}?"),
    }
}

fn joined(world: &mut World, name: &str) -> Vec<String> {
    match world.join(name) {
        Ok(()) => Vec::new(),
        Err(rejection) => vec![format!("error: {rejection}")],
    }
}

pub(super) fn slot_name(world: &World, task: &Task) -> String {
    slot_text(world, task.slot)
}

pub(super) fn slot_text(world: &World, slot: Slot) -> String {
    match slot {
        Slot::Number(number) => number.to_string(),
        Slot::Node(node) => world.name_of(node),
    }
}

fn nodes(world: &World) -> Vec<String> {
    let line = |node: &swarm_domain::Node| {
        let status = &node.status;
        let state = match status.reachability {
            Reachability::Unreachable => format!("{} ({})", "down", status.message),
            other => other.as_str().to_owned(),
        };
        let live = world.state.tasks_on(node.id).filter(|task| task.is_live()).count();
        let availability = node.spec.availability.as_str();
        format!("{} {availability} {state}, {live} tasks", world.name_of(node.id))
    };
    world.state.nodes.values().map(|node| line(node)).collect()
}

fn service(world: &World, name: &str) -> Vec<String> {
    let Some(service) = world.state.service_named(name) else {
        return vec!["no such service".to_owned()];
    };
    let spec = world.state.current_spec(service).unwrap();
    let tasks = world.state.tasks_of(service.id);
    let running = tasks.filter(|it| it.is_live() && it.status.state == TaskState::Running).count();
    let wanted = service.replicas(spec);
    let wanted = wanted.map_or_else(|| "global".to_owned(), |count| count.to_string());
    let image = &spec.task_template.container_spec.image;
    let mut line = format!("{name} {running}/{wanted} {image}");
    if let Some(scaled) = service.scaled.as_ref().filter(|it| !it.message.is_empty()) {
        write!(line, " ({})", scaled.message).unwrap();
    }
    if let Some(update) = &service.update {
        let message = mask(world, &update.message);
        write!(line, ", {}: {message}", update.state.as_str()).unwrap();
    }
    vec![line]
}

/// Replaces task ids in messages by names, because expected output must not depend on ids.
fn mask(world: &World, text: &str) -> String {
    let word = |word: &str| {
        let task = word.parse::<TaskId>().ok();
        task.map_or_else(
            || word.to_owned(),
            |id| {
                world.state.task(id).map_or_else(|| "(gone)".to_owned(), |it| full_name(world, it))
            },
        )
    };
    text.split(' ').map(word).collect::<Vec<_>>().join(" ")
}

fn full_name(world: &World, task: &Task) -> String {
    let service = world.state.service(task.service).unwrap();
    format!("{}.{}", service.name, slot_name(world, task))
}

fn tasks(world: &World, name: &str, shown: impl Fn(&Task) -> bool) -> Vec<String> {
    let Some(service) = world.state.service_named(name) else {
        return vec!["no such service".to_owned()];
    };
    let mut tasks: Vec<&Task> =
        world.state.tasks_of(service.id).map(|task| &**task).filter(|task| shown(task)).collect();
    tasks.sort_by_key(|task| (task.slot, task.meta.created_at, task.is_live(), task.id));
    tasks.into_iter().map(|task| task_line(world, task)).collect()
}

fn retained(world: &World, name: &str) -> Vec<String> {
    let service = world.state.service_named(name).unwrap();
    let mut tasks: Vec<_> =
        world.state.all_tasks_of(service.id).filter(|it| it.is_retained).collect();
    tasks.sort_by_key(|task| (task.status_time(), task.slot));
    tasks
        .iter()
        .map(|it| format!("{} after {} restarts", task_line(world, it), it.restarts.count))
        .collect()
}

fn task_line(world: &World, task: &Task) -> String {
    let spec = &world.state.spec(task.service, task.spec).unwrap().spec;
    let image = &spec.task_template.container_spec.image;
    let node = task.node.map_or_else(|| "-".to_owned(), |id| world.name_of(id));
    let mut line = format!(
        "{} {image} on {node}: {} (wanted {})",
        full_name(world, task),
        task.status.state,
        task.desired
    );
    for assigned in &task.devices {
        write!(line, " with {}", assigned.device.name).unwrap();
    }
    if !task.status.error.is_empty() {
        write!(line, " \"{}\"", task.status.error).unwrap();
    }
    line
}

fn spread(world: &World, name: &str) -> Vec<String> {
    let service = world.state.service_named(name).unwrap();
    let count = |node| {
        let live = world.state.tasks_on(node).filter(|it| it.is_live() && it.service == service.id);
        live.count()
    };
    let counts: Vec<String> = world
        .state
        .nodes
        .values()
        .map(|node| format!("{} {}", world.name_of(node.id), count(node.id)))
        .collect();
    vec![counts.join(", ")]
}

fn addresses(world: &World) -> Vec<String> {
    let parts = world.state.network_nodes.values();
    let gateways = parts.map(|it| format!("{} gateway {}", world.name_of(it.node), it.gateway));
    let mut tasks: Vec<&Task> = world.state.tasks.values().map(|it| &**it).collect();
    tasks.sort_by_key(|it| (it.service, it.slot, it.meta.created_at));
    let tasks = tasks.into_iter().map(|it| {
        let list: Vec<_> = it.addresses.iter().map(|it| it.addr.to_string()).collect();
        format!("{} {} [{}]", full_name(world, it), it.status.state, list.join(" "))
    });
    gateways.chain(tasks).collect()
}

fn managers(world: &mut World) -> Vec<String> {
    let name = |raft_id: RaftId| {
        let owner = |node: &&std::sync::Arc<swarm_domain::Node>| {
            node.manager.is_some_and(|it| it.raft_id == raft_id)
        };
        let node = world.state.nodes.values().find(owner);
        node.map_or_else(|| format!("raft {raft_id}"), |it| world.name_of(it.id))
    };
    let mut lines = Vec::new();
    for node in world.state.nodes.values() {
        let Some(manager) = node.manager else { continue };
        let part = match manager.membership {
            Membership::None => "joined",
            Membership::Learner => "learner",
            Membership::Voter => "voter",
            Membership::Removed => "removed",
        };
        let leads = if world.raft.me == Some(manager.raft_id) { ", leads" } else { "" };
        let silent = if manager.silent { ", silent" } else { "" };
        lines.push(format!("{} {part}{leads}{silent}", world.name_of(node.id)));
    }
    let effects: Vec<String> = world
        .effects
        .iter()
        .map(|effect| match *effect {
            RaftMembershipOrLeaderChange::AddLearner { raft_id, addr, .. }
                if addr.port() != 2377 =>
            {
                format!("look for {} at {addr}", name(raft_id))
            }
            RaftMembershipOrLeaderChange::AddLearner { raft_id, .. } => {
                format!("add {}", name(raft_id))
            }
            RaftMembershipOrLeaderChange::Promote { raft_id } => {
                format!("promote {}", name(raft_id))
            }
            RaftMembershipOrLeaderChange::Remove { raft_id } => format!("remove {}", name(raft_id)),
            RaftMembershipOrLeaderChange::TransferLeader { to } => {
                format!("transfer to {}", name(to))
            }
            RaftMembershipOrLeaderChange::LeaveJoint => "leave joint".to_owned(),
        })
        .collect();
    if !effects.is_empty() {
        lines.push(format!("effects: {}", effects.join(", ")));
    }
    lines.append(&mut notes(world));
    world.effects.clear();
    lines
}

fn format(world: &mut World) -> Vec<String> {
    let mut lines = vec![format!("format {}", world.state.format())];
    lines.append(&mut notes(world));
    lines
}

/// The messages of the passes since the last call, with the names of nodes in place of their ids.
fn notes(world: &mut World) -> Vec<String> {
    let named = |text: &str| {
        let name = |word: &str| match word.parse::<NodeId>() {
            Ok(id) if world.state.node(id).is_some() => world.name_of(id),
            Ok(_) | Err(_) => word.to_owned(),
        };
        text.split(' ').map(name).collect::<Vec<_>>().join(" ")
    };
    let said = world.notes.iter().map(|(key, text)| match key {
        ObjectKey::Node(id) => format!("{}: {text}", world.name_of(*id)),
        ObjectKey::Cluster => named(text),
        other => format!("{other:?}: {text}"),
    });
    let lines = said.collect();
    world.notes.clear();
    lines
}

fn versions(world: &World, name: &str) -> Vec<String> {
    let service = world.state.service_named(name).unwrap();
    let rows = world.state.specs.range((service.id, 0)..=(service.id, u64::MAX));
    let numbers: Vec<String> = rows.map(|((_, number), _)| number.to_string()).collect();
    let previous = service.previous.map_or_else(|| "none".to_owned(), |it| it.to_string());
    vec![format!("{}; current {}, previous {previous}", numbers.join(" "), service.current)]
}
