//! Resolves a user's reference to an object: by ID, by name, or by ID prefix, in this order.

use std::str::FromStr;
use std::sync::Arc;

use swarm_domain::task::Slot;
use swarm_domain::{Config, NetworkId, Node, NodeId, Secret, Service, Task, Timestamp};
use swarm_state::{State, Table};

use super::error::Error;

/// The maximum number of matching objects that are listed in the error message for an ambiguous name or ID prefix.
const MAX_LISTED_MATCHES: usize = 10;

/// Finds the one object that a name, ID or ID prefix refers to. If several objects match, the error uses the closure
/// `describe` to summarise each in a word or two.
fn find<'a, K, V>(
    kind: &str,
    text: &str,
    table: &'a Table<K, V>,
    names: impl Fn(&V) -> Vec<&str>,
    describe: impl Fn(&V) -> String,
) -> Result<&'a Arc<V>, Error>
where
    K: Ord + Clone + FromStr + ToString,
{
    let named = table.iter().filter(|(_, it)| names(it).contains(&text));
    find_among(kind, text, table, named, describe)
}

/// Finds an object as [`find`] does, given the objects that have the name.
fn find_among<'a, K, V>(
    kind: &str,
    text: &str,
    table: &'a Table<K, V>,
    named: impl IntoIterator<Item = (&'a K, &'a Arc<V>)>,
    describe: impl Fn(&V) -> String,
) -> Result<&'a Arc<V>, Error>
where
    K: Ord + Clone + FromStr + ToString,
{
    if text.is_empty() {
        return Err(Error::not_found(kind, text));
    }
    if let Some(found) = text.parse::<K>().ok().and_then(|id| table.get(&id)) {
        return Ok(found);
    }
    let named: Vec<_> = named.into_iter().collect();
    let fitting = if named.is_empty() && text.bytes().all(|it| it.is_ascii_alphanumeric()) {
        table.iter().filter(|(id, _)| id.to_string().starts_with(text)).collect()
    } else {
        named
    };
    match fitting.as_slice() {
        [] => Err(Error::not_found(kind, text)),
        [(_, one)] => Ok(one),
        several => {
            let matches = several.iter().take(MAX_LISTED_MATCHES);
            let list: Vec<String> =
                matches.map(|(id, it)| format!("{} ({})", id.to_string(), describe(it))).collect();
            let (count, list) = (several.len(), list.join(", "));
            let more = if count > MAX_LISTED_MATCHES { ", …" } else { "" };
            let text = format!(
                "{kind} {text} is ambiguous ({count} matches found): give the id of one: {list}{more}"
            );
            Err(Error::invalid(text))
        }
    }
}

/// Finds a node by its id, name or host name.
pub fn node<'a>(state: &'a State, text: &str) -> Result<&'a Arc<Node>, Error> {
    find(
        "node",
        text,
        &state.nodes,
        |node| {
            let host = node.description.as_ref().map(|description| description.hostname.as_str());
            host.into_iter().chain([node.spec.name.as_str()]).collect()
        },
        |node| {
            let since = node.status.since;
            let state = node.status.reachability.as_str();
            if since == Timestamp(0) {
                state.to_owned()
            } else {
                format!("{state} since {}", since.brief())
            }
        },
    )
}

/// Returns the node that `text` refers to, or all nodes if it is `None`.
pub(super) fn node_or_all(state: &State, text: Option<&str>) -> Result<Vec<NodeId>, Error> {
    match text {
        Some(text) => Ok(vec![node(state, text)?.id]),
        None => Ok(state.nodes.values().map(|node| node.id).collect()),
    }
}

/// Finds a service; a service that is being removed counts as absent.
pub fn service<'a>(state: &'a State, text: &str) -> Result<&'a Arc<Service>, Error> {
    let named = state.service_named(text).filter(|it| it.name == text && !it.removing);
    let found = find_among("service", text, &state.services, named.map(|it| (&it.id, it)), |it| {
        it.name.clone()
    })?;
    if found.removing {
        return Err(Error::not_found("service", text));
    }
    Ok(found)
}

/// Finds a task by its ID, or by its name as shown in task lists and on its host.
pub fn task<'a>(state: &'a State, text: &str) -> Result<&'a Arc<Task>, Error> {
    if let Some(found) = named_task(state, text) {
        return Ok(found);
    }
    find("task", text, &state.tasks, |_| Vec::new(), |task| task.status.state.to_string())
}

/// Finds a task by a name such as `web.1`, `web.<node>` or `web.1.<task id>`. The first two forms may match several
/// successive tasks: the newest one that was assigned to a node is returned.
fn named_task<'a>(state: &'a State, text: &str) -> Option<&'a Arc<Task>> {
    let (name, suffix) = text.split_once('.')?;
    let is_it = |service: &&Arc<Service>| service.name == name && !service.removing;
    let service = state.services.values().find(is_it)?;
    let has_name = |task: &&Arc<Task>| {
        let is_there = match task.slot {
            // Docker's clients count the tasks of a job from 0.
            Slot::Number(slot) => suffix == (slot - u32::from(service.job.is_some())).to_string(),
            Slot::Node(id) => {
                let node = state.node(id).and_then(|node| node.description.as_ref());
                suffix == id.to_string() || node.is_some_and(|it| it.hostname == suffix)
            }
        };
        is_there || task.name(name) == text
    };
    let named = state.all_tasks_of(service.id).filter(has_name);
    named.max_by_key(|task| (task.node.is_some(), task.meta.created_at, task.id))
}

pub fn secret<'a>(state: &'a State, text: &str) -> Result<&'a Arc<Secret>, Error> {
    find(
        "secret",
        text,
        &state.secrets,
        |secret| vec![secret.spec.name.as_str()],
        |secret| secret.spec.name.clone(),
    )
}

pub fn config<'a>(state: &'a State, text: &str) -> Result<&'a Arc<Config>, Error> {
    find(
        "config",
        text,
        &state.configs,
        |config| vec![config.spec.name.as_str()],
        |config| config.spec.name.clone(),
    )
}

/// Finds a cluster network; a network that is being removed counts as absent.
pub fn network(state: &State, text: &str) -> Result<NetworkId, Error> {
    let named = state.networks_named(text).filter(|it| it.name == text);
    let found = find_among("network", text, &state.networks, named.map(|it| (&it.id, it)), |it| {
        it.name.clone()
    })?;
    if found.removing { Err(Error::not_found("network", text)) } else { Ok(found.id) }
}
