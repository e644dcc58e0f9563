//! The commands of the scenarios for nodes.

use swarm_domain::Format;
use swarm_domain::cluster::FormerManager;
use swarm_domain::network::endpoint::Endpoint;
use swarm_domain::node::degradation::DegradationKind;
use swarm_domain::node::outage::SilentNodeProbe;
use swarm_domain::node::{Availability, Description, NodeSpec, Role};
use swarm_state::Change;
use swarm_state::network::endpoints;

use super::script::{bytes, nano_cpus};
use super::world::World;

/// Runs the command `node …`.
pub(crate) fn step(world: &mut World, words: &[&str]) {
    match *words {
        ["add", ref rest @ ..] => add(world, rest),
        ["set", name, ref options @ ..] => {
            world.edit_node(name, |node| options.iter().for_each(|it| set(&mut node.spec, it)));
        }
        ["probes", name, result] => report_probe(world, name, result),
        ["rm", name] => world.remove_node(name),
        ["silent", name] => world.silence(name, None),
        ["closed", name] => world.silence(name, Some(world.now)),
        ["leaving", name] => world.begin_to_leave(name),
        ["leaves", name] => world.leave(name),
        ["back", name] => world.resume_heartbeats(name),
        ["short", name] => degrade(world, name, Some(DegradationKind::Shortage)),
        ["no-engine", name] => degrade(world, name, Some(DegradationKind::NoEngine)),
        ["repaired", name] => degrade(world, name, None),
        ["former", hostname, ref options @ ..] => {
            let mut spec = NodeSpec { role: Role::Manager, ..NodeSpec::default() };
            options.iter().for_each(|it| set(&mut spec, it));
            let removed_at = world.now.0 / super::world::SECOND;
            world.remember(FormerManager { hostname: hostname.to_owned(), spec, removed_at });
        }
        ["release", name, format] => world.release(name, Format(format.parse().unwrap())),
        ref other => panic!("what is {other:?} of a node?"),
    }
}

/// Lets a node report a fault, or that it has none.
pub(crate) fn degrade(world: &mut World, name: &str, kind: Option<DegradationKind>) {
    let node = world.node(name);
    let mut description = Box::new(node.description.clone().unwrap());
    description.degraded = kind.map(|it| format!("{it:?}")).unwrap_or_default();
    description.degraded_kind = kind;
    let addr = node.status.addr.unwrap();
    world.commit(vec![Change::ReportNode { node: node.id, description, addr }]).unwrap();
}

/// Reports a node's probe of a silent node in the default network: `NODE=responds` or `NODE=fails`.
fn report_probe(world: &mut World, name: &str, result: &str) {
    let (silent, outcome) = result.split_once('=').unwrap();
    let probe = SilentNodeProbe {
        node: world.node(silent).id,
        network: world.state.cluster.as_ref().unwrap().default_network,
        responds: outcome == "responds",
    };
    let node = world.node(name);
    let mut description = Box::new(node.description.clone().unwrap());
    description.connectivity.silent_nodes = vec![probe];
    let addr = node.status.addr.unwrap();
    world
        .commit(vec![swarm_state::Change::ReportNode { node: node.id, description, addr }])
        .unwrap();
}

/// Lists the endpoints of a service, each with the traffic that the nodes are to send it.
pub(crate) fn traffic(world: &World, name: &str) -> Vec<String> {
    let line = |it: &Endpoint| {
        let role = match (it.serving, it.unconfirmed, it.suspect) {
            (false, false, _) => "open connections",
            (_, _, true) => "serves whoever reaches it",
            (true, _, false) => "serves",
            (false, true, false) => "last resort",
        };
        format!("{name}.{} on {}: {role}", it.slot, world.name_of(it.node))
    };
    let index = endpoints::all(&world.view(), None);
    let set = index.sets.values().find(|it| it.name == name).unwrap();
    let mut lines: Vec<_> = set.endpoints.iter().map(line).collect();
    lines.sort();
    lines
}

fn add(world: &mut World, words: &[&str]) {
    let names = words.iter().filter(|word| !word.contains('='));
    for name in names {
        let mut spec = NodeSpec::default();
        let mut last = None;
        let mut description =
            Description { hostname: (*name).to_owned(), ..Description::default() };
        description.platform.os = "linux".to_owned();
        description.platform.architecture = "x86_64".to_owned();
        description.resources.nano_cpus = nano_cpus("2");
        description.resources.memory_bytes = bytes("4G");
        for option in words.iter().filter(|word| word.contains('=')) {
            match option.split_once('=').unwrap() {
                ("cpu", value) => description.resources.nano_cpus = nano_cpus(value),
                ("mem", value) => description.resources.memory_bytes = bytes(value),
                ("gpus", value) => {
                    super::devices::install(&mut description, value.parse().unwrap())
                }
                ("engine", value) => value.clone_into(&mut description.engine.id),
                ("format", value) => description.agent_format = Some(value.parse().unwrap()),
                ("addr", value) => last = Some(value.parse().unwrap()),
                ("arch", value) => value.clone_into(&mut description.platform.architecture),
                _ => set(&mut spec, option),
            }
        }
        world.add_node(description, spec, last);
    }
}

fn set(spec: &mut NodeSpec, option: &str) {
    match option.split_once('=').unwrap() {
        ("availability", "active") => spec.availability = Availability::Active,
        ("availability", "pause") => spec.availability = Availability::Pause,
        ("availability", "drain") => spec.availability = Availability::Drain,
        ("role", "manager") => spec.role = Role::Manager,
        ("role", "worker") => spec.role = Role::Worker,
        (key, value) => {
            let label = key.strip_prefix("label.").unwrap_or_else(|| panic!("what is {key}?"));
            spec.labels.insert(label.to_owned(), value.to_owned());
        }
    }
}
