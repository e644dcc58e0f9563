//! Authorizes access to containers, ports and engines on other nodes, and resolves container names to tasks.

use std::sync::Arc;

use swarm_dispatcher::PortForwardAddressScope;
use swarm_domain::access::Account;
use swarm_domain::validate::ENGINE_NETWORKS;
use swarm_domain::{NodeId, Task, TaskState};
use swarm_state::{State, View};

use crate::services::admit::policy;
use crate::{Caller, Error, lookup};

/// Resolves the node whose Docker Engine the caller wants to access, if the caller's permissions and the cluster's
/// security policy allow that access.
pub fn authorize_engine(view: &View, caller: &Caller, node: &str) -> Result<NodeId, Error> {
    caller.authorize_engine_access()?;
    let node = lookup::node(view, node)?.id;
    if !policy(view).docker_socket {
        let text = "the policy of the swarm forbids access to the engines of other nodes; to allow it: \
             `swarm policy allow docker-socket`";
        return Err(Error::forbidden(text));
    }
    Ok(node)
}

/// Checks that the cluster's security policy allows privileged exec commands in containers on other nodes.
pub fn check_privileged_exec(view: &View) -> Result<(), Error> {
    if !policy(view).docker_socket {
        let text = "the policy of the swarm permits no privileged commands on other nodes; to permit them: `swarm policy allow docker-socket`";
        return Err(Error::forbidden(text));
    }
    Ok(())
}

/// Checks that the caller may run commands in the containers of a task.
pub fn authorize_exec(view: &State, caller: &Caller, task: &Task) -> Result<(), Error> {
    caller.authorize_account(|account| view.authorize_exec(account, task))
}

/// Resolves a container name to its task. The error explains how to name a task.
pub fn task_with_container<'a>(view: &'a State, name: &str) -> Result<&'a Arc<Task>, Error> {
    task(view, name).ok_or_else(|| {
        Error::missing(format!(
            "No such container: {name}; name a task as SERVICE.SLOT, as `swarm service ps` lists it"
        ))
    })
}

/// Resolves a name to a task, if the caller may connect to the task's ports.
pub fn authorize_port_forward<'a>(
    view: &'a View,
    caller: &Caller,
    text: &str,
) -> Result<&'a Arc<Task>, Error> {
    let task = running_task(view, text)?;
    caller.authorize_deploy(view, task.service)?;
    let spec = view.spec(task.service, task.spec);
    let host = ENGINE_NETWORKS[0];
    let mut networks = spec.iter().flat_map(|it| &it.spec.task_template.networks);
    if networks.any(|network| network.target == host) {
        // The task shares the host's network, including everything that listens only on the host's loopback address.
        caller.authorize_engine_access()?;
    }
    Ok(task)
}

/// Returns which of a task's addresses the caller may reach by port forwarding: only its network addresses, or also its
/// loopback interface. A listener on loopback may give control over the container, so if the container has host access,
/// only admins may reach its loopback interface.
pub fn reachable_addresses(view: &State, caller: &Caller, task: &Task) -> PortForwardAddressScope {
    let is_permitted = view.spec(task.service, task.spec).is_some_and(|version| {
        let check = |it: &Account| view.check_no_host_access(it, version, task.slot, task.node);
        caller.is_admin() || caller.authorize_account(check).is_ok()
    });
    if is_permitted {
        PortForwardAddressScope::NetworkAndLoopback
    } else {
        PortForwardAddressScope::Network
    }
}

/// Resolves a container name to its running task, or a service name to one of its running tasks, a ready one if possible.
/// A task whose startup probe or first health check has not passed counts as running.
fn running_task<'a>(view: &'a View, name: &str) -> Result<&'a Arc<Task>, Error> {
    let runs =
        |task: &&Arc<Task>| [TaskState::Starting, TaskState::Running].contains(&task.status.state);
    let rank = |task: &&Arc<Task>| {
        let is_lost = view.is_on_unreachable_node(task);
        (is_lost, !task.is_live(), task.paused, !task.status.serves(), task.slot)
    };
    let of_service =
        || view.tasks_of(lookup::service(view, name).ok()?.id).filter(runs).min_by_key(rank);
    task(view, name).filter(runs).or_else(of_service).ok_or_else(|| {
        let text =
            format!("no task of {name} is running: `swarm service ps SERVICE` lists the tasks");
        Error::missing(text)
    })
}

/// Resolves a container name to its task. The name is `SERVICE.SLOT`, `SERVICE.SLOT.TASK_ID`, or at least 12 characters of
/// the ID of a task or container.
pub fn task<'a>(view: &'a State, name: &str) -> Option<&'a Arc<Task>> {
    let has_container = |task: &&Arc<Task>| {
        task.status.container.as_ref().is_some_and(|container| !container.id.is_empty())
    };
    // Among several tasks of a slot, prefer the running one, then the newest.
    let rank = |task: &&Arc<Task>| {
        let state = task.status.state;
        (state == TaskState::Running, state == TaskState::Starting, task.meta.created_at)
    };
    let by_slot = || {
        let of = |service: &str, slot: &str| {
            let service = view.service_named(service)?;
            let tasks = view.tasks_of(service.id).filter(|task| task.slot.to_string() == slot);
            tasks.filter(has_container).max_by_key(rank)
        };
        let (head, last) = name.rsplit_once('.')?;
        of(head, last).or_else(|| {
            let (service, slot) = head.rsplit_once('.')?;
            let task = view.task(last.parse().ok()?)?;
            let is_of = view.service_named(service)?.id == task.service;
            (is_of && task.slot.to_string() == slot).then_some(task)
        })
    };
    let by_container = || {
        let is_id = name.len() >= 12 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_of = |task: &&Arc<Task>| {
            task.status.container.as_ref().is_some_and(|container| container.id.starts_with(name))
        };
        view.tasks.values().filter(|_| is_id).find(is_of)
    };
    let by_id = || view.task(name.parse().ok()?).filter(has_container);
    let by_id_prefix = || {
        let may_be_id = name.len() >= 12 && name.bytes().all(|byte| byte.is_ascii_alphanumeric());
        may_be_id.then(|| lookup::task(view, name).ok()).flatten().filter(has_container)
    };
    by_slot().or_else(by_container).or_else(by_id).or_else(by_id_prefix)
}
