//! The commands of the scenarios for nodes.

use swarm_domain::Format;
use swarm_domain::cluster::FormerManager;
use swarm_domain::node::{Availability, Description, NodeSpec, Role};

use super::script::{bytes, nano_cpus};
use super::world::World;

/// Runs the command `node …`.
pub(crate) fn step(world: &mut World, words: &[&str]) {
    match *words {
        ["add", ref rest @ ..] => add(world, rest),
        ["set", name, ref options @ ..] => {
            world.edit_node(name, |node| options.iter().for_each(|it| set(&mut node.spec, it)));
        }
        ["rm", name] => world.remove_node(name),
        ["silent", name] => world.silence(name, None),
        ["closed", name] => world.silence(name, Some(world.now)),
        ["leaving", name] => world.begin_to_leave(name),
        ["leaves", name] => world.leave(name),
        ["back", name] => world.resume_heartbeats(name),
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
