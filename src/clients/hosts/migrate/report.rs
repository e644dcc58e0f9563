//! The plan of a migration as text: first what will break, and the harmless in a few lines.

use std::borrow::Borrow;
use std::collections::BTreeSet;

use swarm_domain::access::stack_of;
use swarm_domain::collections::DynSort as _;

use super::differences::Impact;
use super::docker_swarm::DockerSwarm;
use super::plan::{ClusterDefinition, MigrationPlan};
use crate::session::printable;

/// The number of names that stand for a longer list.
const FOLDED_NAMES: usize = 3;
/// The number of services that get a line each, unless all are asked for.
const FOLDED_SERVICES: usize = 10;
/// The number of columns after which a line is wrapped.
const WIDTH: usize = 120;

/// Whether long lists are shortened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Detail {
    Folded,
    Complete,
}

impl Detail {
    fn list(self, names: impl IntoIterator<Item = impl Borrow<str>>) -> String {
        match self {
            Self::Folded => fold(names),
            Self::Complete => Vec::from_iter(names).join(", "),
        }
    }
}

/// Lists a few names, and counts the others.
pub(super) fn fold(names: impl IntoIterator<Item = impl Borrow<str>>) -> String {
    let names = Vec::from_iter(names);
    match names.len().saturating_sub(FOLDED_NAMES) {
        0 | 1 => names.join(", "),
        more => format!("{} and {more} more", names[..FOLDED_NAMES].join(", ")),
    }
}

/// Returns an item of a list, indented and wrapped. A command in backticks stays on one line, so that it can be pasted.
fn item(text: &str) -> String {
    let (mut wrapped, mut column) = (" ".to_owned(), 1);
    let mut is_command = false;
    let is_break = |it| {
        is_command ^= it == '`';
        it == ' ' && !is_command
    };
    for word in printable(text).split(is_break) {
        let length = word.chars().count() + 1;
        if column + length > WIDTH {
            wrapped.push_str("\n     ");
            column = 5;
        }
        wrapped.extend([" ", word]);
        column += length;
    }
    wrapped + "\n"
}

fn differences(plan: &MigrationPlan, impact: Impact, detail: Detail) -> String {
    let line = |(text, names): (&str, &BTreeSet<String>)| {
        item(&format!("{}: {text}", detail.list(names.iter().map(String::as_str))))
    };
    plan.differences.with(impact).map(line).collect()
}

/// Describes what will break or needs the user to act.
pub(super) fn risks(plan: &MigrationPlan) -> String {
    match differences(plan, Impact::High, Detail::Complete) {
        lines if !lines.is_empty() => format!("What may break, or needs you:\n{lines}\n"),
        _ if plan.obstacles.is_empty() => "Nothing is known that will break.\n\n".to_owned(),
        _ => String::new(),
    }
}

/// Describes what is taken over, what differs without harm, and the downtime.
pub(super) fn overview(docker: &DockerSwarm, plan: &MigrationPlan, detail: Detail) -> String {
    let ClusterDefinition { networks, secrets, configs, cluster_volumes, services, .. } =
        &plan.definition;
    let stacks: BTreeSet<_> =
        services.iter().map(|it| stack_of(&it.labels)).filter(|it| !it.is_empty()).collect();
    let mut text = "\nTaken over:\n".to_owned();
    for (kind, names) in [
        ("stacks", stacks.into_iter().collect::<Vec<_>>()),
        ("networks", networks.iter().filter_map(|it| it["Name"].as_str()).collect()),
        ("secrets", secrets.iter().map(|it| it.name.as_str()).collect()),
        ("configs", configs.iter().map(|it| it.name.as_str()).collect()),
        ("cluster volumes", cluster_volumes.iter().map(|it| it.spec.name.as_str()).collect()),
    ] {
        if !names.is_empty() {
            text += &item(&format!("{kind}: {}", detail.list(names)));
        }
    }
    let mut services: Vec<_> = plan.services.iter().collect();
    services.dyn_sort_by_key(|it| !it.has_data());
    let shown =
        if detail == Detail::Folded { FOLDED_SERVICES.min(services.len()) } else { services.len() };
    for service in &services[..shown] {
        let hosts: BTreeSet<_> =
            service.live_replicas().map(|it| docker.hostname(&it.node)).collect();
        let volumes: BTreeSet<_> = service.volume_names().collect();
        let part = |words: &str, names: BTreeSet<&str>| {
            if names.is_empty() { String::new() } else { format!("{words}{}", detail.list(names)) }
        };
        let (hosts, volumes) = (part(" on ", hosts), part(", with the data in ", volumes));
        text += &item(&format!(
            "service {}: {} running{hosts}{volumes}",
            service.name, service.running
        ));
    }
    if shown < services.len() {
        text += &item(&format!("{} more services, which --verbose lists", services.len() - shown));
    }
    let (expected, stop) = plan.downtime();
    format!(
        "{text}\nWhat differs, usually without effect:\n{}\nAll tasks restart. Expected downtime: {} s plus the programs' own start.\n\
         Tasks that need their whole grace periods to stop add up to {} s.\n\n",
        differences(plan, Impact::Low, detail),
        expected.as_secs(),
        stop.as_secs()
    )
}
