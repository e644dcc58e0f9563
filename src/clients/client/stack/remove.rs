//! Removes or stops a stack, dependent services before their dependencies.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use swarm_domain::ServiceSpec;
use swarm_domain::service::DEPENDS_ON;

use super::history::is_history_unavailable;
use super::plan::{ObjectKind, PlanAction, PlanStep, StackPlan};
use super::{list_with_canaries, stack_filter};
use crate::filters::FilterArgs;
use crate::observer::{ClientWithOutputObserver, note_if_slow};
use crate::os::{self, MonotonicInstant};
use crate::{Client, is_not_found, reply};

/// The stop grace period of a container whose service sets none.
const DEFAULT_STOP_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// The time that the client waits for a task to stop beyond its stop grace period. It allows for the stop request to
/// reach the node and for the task's final status to come back.
const STOP_TIMEOUT_MARGIN: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceRemovalOrder {
    /// A service is removed after the services that depend on it have stopped.
    DependentsFirst,
    AllAtOnce,
}

/// Removes all objects of a stack, and returns the errors for those that could not be removed. Returns `None` if the
/// stack does not exist.
pub async fn remove_stack(
    session: &mut ClientWithOutputObserver<'_>,
    stack: &str,
    removal: ServiceRemovalOrder,
) -> anyhow::Result<Option<Vec<String>>> {
    let mut failures = Vec::new();
    // The git source goes first, or its next commit would deploy the stack again.
    let mut is_there = session.client.has_git_source(stack).await?;
    if is_there {
        session.client.remove_git_source(stack).await?;
        session.out.line(format_args!("Removing the git source of stack {stack}"))?;
    }
    is_there |= remove_services(session, stack, removal, &mut failures).await?;
    for (kind, id, name) in other_objects(session.client, stack).await? {
        is_there = true;
        remove(session, kind, &id, &name, &mut failures).await?;
    }
    if failures.is_empty() {
        match session.client.remove_stack_history(stack).await {
            Ok(()) => is_there = true,
            Err(error) if is_history_unavailable(&error) => {}
            Err(error) => failures.push(format!("{error:#}")),
        }
    }
    Ok(is_there.then_some(failures))
}

pub(super) async fn plan_removal(client: &Client, stack: &str) -> anyhow::Result<StackPlan> {
    let services = names(&list_with_canaries(client, stack).await?).into_iter();
    let others =
        other_objects(client, stack).await?.into_iter().map(|(kind, _, name)| (kind, name));
    let objects = services.map(|name| (ObjectKind::Service, name)).chain(others);
    let steps = objects.map(|(kind, name)| PlanStep::new(kind, &name, PlanAction::Remove));
    Ok(StackPlan { steps: steps.collect(), ..StackPlan::default() })
}

/// Lists the secrets, configs and networks of a stack, each with its ID and name.
async fn other_objects(
    client: &Client,
    stack: &str,
) -> anyhow::Result<Vec<(ObjectKind, String, String)>> {
    let mut objects = Vec::new();
    for kind in [ObjectKind::Secret, ObjectKind::Config, ObjectKind::Network] {
        let mine = stack_filter(stack);
        // Each engine has a local copy of a network with the same labels; the managers remove the copies.
        let mine = if kind == ObjectKind::Network { mine.with("scope", "swarm") } else { mine };
        let found: Vec<Value> = client.list_objects(kind, &mine).await?;
        let found = found.iter().filter_map(id_and_name);
        objects.extend(found.map(|(id, name)| (kind, id.to_owned(), name.to_owned())));
    }
    Ok(objects)
}

/// Removes the services of a stack, and returns whether the stack had any.
async fn remove_services(
    session: &mut ClientWithOutputObserver<'_>,
    stack: &str,
    removal: ServiceRemovalOrder,
    failures: &mut Vec<String>,
) -> anyhow::Result<bool> {
    let mut left = list_with_canaries(session.client, stack).await?;
    let is_there = !left.is_empty();
    while !left.is_empty() {
        let next = if removal == ServiceRemovalOrder::AllAtOnce {
            names(&left)
        } else {
            without_dependents(&left)
        };
        let (going, rest): (Vec<_>, Vec<_>) =
            left.into_iter().partition(|it| next.contains(&it.spec.name));
        for service in &going {
            let name = &service.spec.name;
            remove(session, ObjectKind::Service, &service.id, name, failures).await?;
        }
        left = rest;
        for service in going.iter().filter(|_| !left.is_empty()) {
            let name = &service.spec.name;
            let note =
                || session.out.note(format_args!("Waiting for the tasks of {name} to stop..."));
            note_if_slow(wait_until_stopped(session.client, service), note).await?;
        }
    }
    Ok(is_there)
}

/// Stops the containers of a stack, dependent services first, and returns whether the stack has services. The services
/// themselves are kept.
pub(crate) async fn stop_stack(client: &Client, stack: &str) -> anyhow::Result<bool> {
    let mut left = client.list_services(&stack_filter(stack)).await?;
    let is_there = !left.is_empty();
    while !left.is_empty() {
        let next = without_dependents(&left);
        let (going, rest): (Vec<_>, Vec<_>) =
            left.into_iter().partition(|it| next.contains(&it.spec.name));
        for service in &going {
            client.apply_lifecycle_action(&service.id, "stop").await?;
        }
        left = rest;
        for service in going.iter().filter(|_| !left.is_empty()) {
            wait_until_stopped(client, service).await?;
        }
    }
    Ok(is_there)
}

/// Returns the full names of the services that a service depends on.
fn dependencies(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    spec.labels.get(DEPENDS_ON).into_iter().flat_map(|names| names.split(' '))
}

fn names(services: &[reply::ApiService]) -> BTreeSet<String> {
    services.iter().map(|service| service.spec.name.clone()).collect()
}

/// Returns the services that no other service depends on, or all services if the dependencies form a cycle.
fn without_dependents(services: &[reply::ApiService]) -> BTreeSet<String> {
    let needed = |name: &String| {
        let mut others = services.iter().filter(|service| service.spec.name != *name);
        others.any(|service| dependencies(&service.spec).any(|needed| needed == name))
    };
    let all = names(services);
    let free: BTreeSet<String> = all.iter().filter(|name| !needed(name)).cloned().collect();
    if free.is_empty() { all } else { free }
}

/// Waits until the tasks of a removed one of `services` have stopped, so that another service may write to its data.
pub(super) async fn ensure_stopped(
    client: &Client,
    services: &[reply::ApiService],
    name: &str,
) -> anyhow::Result<()> {
    let Some(service) = services.iter().find(|it| it.spec.name == name) else { return Ok(()) };
    anyhow::ensure!(
        wait_until_stopped(client, service).await?,
        "a task of the removed service {name} may still write to its data, so its successor was not started: \
         deploy again when the task's node is back, or is switched off"
    );
    Ok(())
}

/// Waits until the tasks of a removed service have stopped, and returns whether they have. The wait has a timeout, since a task's
/// node may be down.
async fn wait_until_stopped(client: &Client, service: &reply::ApiService) -> anyhow::Result<bool> {
    let grace = service.spec.task_template.container_spec.stop_grace_period;
    let limit = grace
        .map_or(DEFAULT_STOP_GRACE_PERIOD, |grace| grace.duration())
        .saturating_add(STOP_TIMEOUT_MARGIN);
    let filters = FilterArgs::default().with("service", &service.id);
    let began = MonotonicInstant::now();
    while began.elapsed() < limit {
        let tasks = match client.list_tasks(&filters).await {
            Err(error) if is_not_found(&error) => return Ok(true),
            tasks => tasks?,
        };
        if tasks.iter().all(|task| has_ended(&task.status.state)) {
            return Ok(true);
        }
        os::sleep(POLL_INTERVAL).await;
    }
    Ok(false)
}

fn has_ended(state: &str) -> bool {
    matches!(state, "complete" | "shutdown" | "failed" | "rejected" | "remove" | "orphaned")
}

async fn remove(
    session: &mut ClientWithOutputObserver<'_>,
    kind: ObjectKind,
    id: &str,
    name: &str,
    failures: &mut Vec<String>,
) -> anyhow::Result<()> {
    match session.client.remove_object(kind, id).await {
        Ok(()) => session.out.line(format_args!("Removing {} {name}", kind.as_str()))?,
        // Another client has removed the object meanwhile.
        Err(error) if is_not_found(&error) => {}
        Err(error) => failures.push(format!("{error:#}")),
    }
    Ok(())
}

fn id_and_name(object: &Value) -> Option<(&str, &str)> {
    let id = object.get("ID").or_else(|| object.get("Id"))?.as_str()?;
    let name = object.pointer("/Spec/Name").or_else(|| object.get("Name"))?.as_str()?;
    Some((id, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_are_removed_before_their_dependencies() {
        let service = |name: &str, dependencies: &str| reply::ApiService {
            spec: ServiceSpec {
                name: name.to_owned(),
                labels: [(DEPENDS_ON.to_owned(), dependencies.to_owned())].into(),
                ..ServiceSpec::default()
            },
            ..reply::ApiService::default()
        };
        let mut left = vec![
            service("db", ""),
            service("web", "api gone"),
            service("api", "db"),
            service("x", ""),
        ];
        let mut order = Vec::new();
        while !left.is_empty() {
            let next = without_dependents(&left);
            left.retain(|service| !next.contains(&service.spec.name));
            order.push(next.into_iter().collect::<Vec<_>>().join(" "));
        }
        assert_eq!(order, ["web x", "api", "db"]);
        let circle = [service("a", "b"), service("b", "a"), service("c", "a")];
        assert_eq!(without_dependents(&circle).into_iter().collect::<String>(), "c");
        assert_eq!(without_dependents(&circle[..2]).len(), 2);
    }
}
